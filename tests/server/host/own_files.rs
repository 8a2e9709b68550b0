//! The commit journals and the reserve on a small disk.

use std::fs;

use crate::support::batch::{consume, large};
use crate::support::mount::Mount;
use crate::support::process::Launch;
use crate::support::wait;

const MIB: u64 = 1 << 20;
const ADVICE: &str = "a restart with a lower journal.bytes or fewer shards frees space";

fn launch(mount: &Mount) -> Launch {
    let launch = Launch::at("auto", &mount.path().join("data")).wrapped(mount.wrapper());
    launch.shards(4).journal(true).with_default_journals()
}

fn own_bytes(mount: &Mount) -> u64 {
    let entries = fs::read_dir(mount.outside("data")).expect("it is there").flatten();
    let is_own = |name: &str| name.ends_with(".journal") || name == "uringlog-reserve";
    let own = entries.filter(|entry| is_own(&entry.file_name().to_string_lossy()));
    own.map(|entry| entry.metadata().expect("it is there").len()).sum()
}

pub fn doctor(launch: &Launch) -> String {
    let mut command = launch.command(&["doctor", "--dir"]);
    let output = command.arg(launch.place()).output().expect("it runs");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn journals_that_fill_the_disk_are_named_and_the_next_start_shrinks_them() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(100);
    let broker = launch(&mount).set("journal.bytes=16MiB").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    assert!(64 * MIB <= own_bytes(&mount), "a given size is obeyed");
    for seed in 0..10 {
        client.accepted("topic", 0, large(seed, 1_000));
    }
    mount.fill("filler");
    let refusal = client.produce("topic", 0, large(0, 900_000)).error_message.expect("no space");
    assert!(refusal.contains(ADVICE), "{refusal}");
    assert!(doctor(&launch(&mount)).contains(ADVICE));
    broker.kill();

    let broker = launch(&mount).start();
    let mut client = broker.connect();
    assert_eq!(consume(&mut client, "topic", 0, 0).len(), 10);
    wait::until("writes resume", || client.produce("topic", 0, large(0, 900_000)).error_code == 0);
    assert!((4 * MIB..=25 * MIB).contains(&own_bytes(&mount)), "{}", own_bytes(&mount));
    let output = broker.output();
    assert!(!output.contains("no journal") && !output.contains(ADVICE), "{output}");
    assert!(!doctor(&launch(&mount)).contains(ADVICE));
}
