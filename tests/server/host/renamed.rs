//! The data directory loses its name under a running server, and another directory takes it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use kafka_protocol::messages::DescribeLogDirsRequest;

use crate::support::batch::{self, consume, keyed, large};
use crate::support::files::{contents, names};
use crate::support::load::Load;
use crate::support::mount::Mount;
use crate::support::process::{Broker, Launch};
use crate::support::wait;

/// Everything that works on files in the background does so at once and often.
const BUSY: [&str; 12] = [
    "log.cleaner.backoff.ms=20",
    "log.flush.offset.checkpoint.interval.ms=50",
    "log.index.size.max.bytes=4096",
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=50",
    "log.segment.delete.delay.ms=0",
    "uringlog.plain.writes=direct",
    "uringlog.reserve.bytes=1048576",
    "uringlog.ring.files.max=64",
    "uringlog.scrub.bytes.per.second=10000000",
    "uringlog.scrub.interval.ms=50",
    "uringlog.sync.interval.ms=50",
];

fn launch(engine: &str, mount: &Mount) -> Launch {
    Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper()).journal(true)
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs");
    assert!(copied.success());
}

/// Rolls, retention, compaction, direct writes, reopened files, and a topic that comes and goes.
fn work(broker: &Broker, load: &mut Load, own: &Path) {
    let mut client = broker.connect();
    let small = ("internal.segment.bytes", "1024");
    let rounds = broker.count("cleaner_rounds");
    client.create("short", 1, &[small, ("retention.bytes", "1024")]);
    client.create("keyed", 1, &[small, ("cleanup.policy", "compact")]);
    client.create("passing", 1, &[]);
    for seed in 0..8 {
        client.accepted("short", 0, large(seed, 600));
        client.accepted("keyed", 0, keyed(b"key", &[7; 600]));
        client.accepted("large", 0, large(seed, 200_000));
    }
    load.produce(broker, 2);
    client.delete("passing");
    let passes = broker.count("scrub_passes");
    let scrubbed = broker.count("scrub_bytes");
    wait::until("retention, the cleaner, the scrubber and the deletion have run", || {
        !own.join("short-0/00000000000000000000.log").exists()
            && rounds < broker.count("cleaner_rounds")
            && passes + 2 <= broker.count("scrub_passes")
            && names(own, |name| name.starts_with("passing")).is_empty()
    });
    assert!(scrubbed + 1_000_000 < broker.count("scrub_bytes"));
    assert!(1_000_000 < broker.count("direct_bytes"));
    load.check(broker);
}

#[test]
fn a_server_stays_in_its_directory_whatever_takes_the_name() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    for (engine, is_link, is_copy) in
        [("uring", false, true), ("plain-file", true, true), ("uring", true, false)]
    {
        let mount = Mount::ext4(200);
        let [data, own, other] = ["data", "own", "other"].map(|name| mount.outside(name));
        let launch = BUSY.into_iter().fold(launch(engine, &mount), Launch::set);
        if is_link {
            fs::create_dir(&own).and_then(|()| symlink("own", &data)).expect("it is ours");
        }
        let first = launch.start();
        first.connect().create("large", 1, &[]);
        let mut load = Load::create(&first, "wide", 40, 100);
        load.produce(&first, 1);
        first.stop();
        match is_copy {
            true => copy(&data.join("."), &other),
            false => fs::create_dir(&other).expect("it is ours"),
        }
        let before = contents(&other);
        let broker = launch.start();
        let unnamed = if is_link { fs::remove_file(&data) } else { fs::rename(&data, &own) };
        let named = if is_link { symlink("other", &data) } else { fs::rename(&other, &data) };
        unnamed.and(named).expect("it is ours");

        work(&broker, &mut load, &own);
        let told = broker.connect().call(&DescribeLogDirsRequest::default().with_topics(None), 4);
        assert_eq!(Path::new(told.results[0].log_dir.as_str()), launch.place());
        let paths = ["own", "backup"].map(|name| mount.path().join(name));
        let backup = launch.command(&["backup"]).args(&paths).output().expect("it runs");
        assert!(backup.status.success(), "{backup:?}");
        let (stopped, _) = broker.stop();
        assert!(
            stopped.status.success() && !stopped.output.contains("ERROR"),
            "{}",
            stopped.output
        );
        assert!(contents(&data) == before, "{engine}: the other directory was written to");
        assert!(own.join(".kafka_cleanshutdown").exists());
        let restored = mount.path().join("restored");
        let restore = launch.command(&["restore"]).args([&paths[1], &restored]).output();
        assert!(restore.expect("it runs").status.success());
        for path in [&paths[0], &restored] {
            let broker = launch.clone().in_directory(path).start();
            load.check(&broker);
            assert_eq!(consume(&mut broker.connect(), "large", 0, 0).len(), 8);
        }
    }
}

#[test]
fn direct_writes_stay_with_their_segment_when_a_copy_takes_the_name_of_its_folder() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    for engine in ["uring", "plain-file"] {
        let mount = Mount::ext4(200);
        let launch = launch(engine, &mount).set("uringlog.plain.writes=direct");
        let broker = launch.clone().set("log.index.size.max.bytes=4096").start();
        let mut client = broker.connect();
        client.create("topic", 1, &[]);
        client.accepted("topic", 0, batch::of(&["first"]));
        let [folder, own] = ["data/topic-0", "own"].map(|name| mount.outside(name));
        fs::rename(&folder, &own).expect("it is ours");
        copy(&own, &folder);
        let log = |folder: &Path| fs::read(folder.join("00000000000000000000.log")).expect("a log");
        let before = log(&folder);
        for seed in 0..4 {
            client.accepted("topic", 0, large(seed, 200_000));
        }
        broker.kill();
        assert!(log(&folder) == before, "{engine}: the copy was written to");
        fs::remove_dir_all(&folder).and_then(|()| fs::rename(&own, &folder)).expect("it is ours");
        assert_eq!(consume(&mut launch.start().connect(), "topic", 0, 0).len(), 5);
    }
}
