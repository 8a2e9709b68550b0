//! A limit on the size of files, as `ulimit -f` sets it.

use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::support::ENGINES;
use crate::support::batch::{consume, large};
use crate::support::mount::Mount;
use crate::support::process::Launch;

const STORAGE_ERROR: i16 = 56;

/// The kernel runs the rest of a chain if it has written the bytes below the limit without a
/// worker. On XFS with `lazytime`, that is how it makes buffered writes.
#[test]
fn a_write_past_the_limit_stops_only_its_partition() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    for engine in ENGINES {
        let mount = Mount::image(320, "mkfs.xfs -qf", "lazytime");
        let launch = Launch::at(engine, &mount.path().join("data"))
            .wrapped(mount.wrapper())
            .wrapped(["env", "--ignore-signal=XFSZ"])
            .journal(false);
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("topic", 2, &[]);
        client.accepted("topic", 0, large(1, 600_000));
        client.accepted("topic", 1, large(1, 10));

        // The limit comes only now, because it would not admit the preallocated indexes.
        let pid = Pid::from_raw(broker.pid().cast_signed());
        let limit = Rlimit { current: Some(1_000_000), maximum: None };
        prlimit(pid, Resource::Fsize, limit).expect("it is ours");
        let refused = client.produce("topic", 0, large(2, 600_000));
        assert_eq!(refused.error_code, STORAGE_ERROR, "{engine}");
        client.accepted("topic", 1, large(3, 600_000));
        let output = broker.stop().0.output;
        assert!(output.contains("file too large"), "{engine}: {output}");

        let broker = launch.start();
        let mut client = broker.connect();
        let counts = [0, 1].map(|partition| consume(&mut client, "topic", partition, 0).len());
        assert_eq!(counts, [1, 2], "{engine}");
    }
}
