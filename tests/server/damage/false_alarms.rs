//! Faults that pass, and crashes that lose nothing: no loss is reported, and the first start
//! serves. A real loss that looks much the same is still reported.

use std::fs;
use std::os::unix::fs::FileExt;

use crate::damage::losses::{BATCH_BYTES, epoch, filled, folder, reported, segment};
use crate::support::batch::{self, consume, large};
use crate::support::faulty_disk::{FaultyDisk, MARK};
use crate::support::files::{names, reboot};
use crate::support::mount::Mount;
use crate::support::process::Launch;
use crate::support::{ENGINES, wait};

const FAILING_WRITES: &str = "EIO marked-write . 0";

fn page_cache(launch: Launch) -> Launch {
    launch.with(&["--durability", "page-cache"]).set("uringlog.sync.interval.ms=0")
}

fn marked(repeats: usize) -> Vec<u8> {
    batch::of(&[MARK.repeat(repeats)])
}

#[test]
fn the_first_start_succeeds_after_a_failed_writeback_that_nobody_has_seen() {
    for mode in ["device", "page-cache"] {
        let Some(mut disk) = FaultyDisk::with_ext4() else { return };
        let launch = disk.launch("auto", "data").journal(true).with(&["--durability", mode]);
        let broker = launch.clone().set("uringlog.sync.interval.ms=0").start();
        let mut client = broker.connect();
        client.create("topic", 2, &[]);
        for partition in [0, 1].repeat(5) {
            client.accepted("topic", partition, marked(100));
        }
        broker.await_written();
        let mut write_back = disk.write_back();
        let mut fault = disk.fail(FAILING_WRITES);
        write_back.output().expect("sync runs");
        assert!(0 < fault.strikes());
        drop((broker.kill(), fault));

        let broker = launch.set("uringlog.sync.interval.ms=20").start();
        for partition in 0..2 {
            assert_eq!(broker.connect().accepted("topic", partition, marked(1)), 5, "{mode}");
        }
        assert_eq!(broker.count("losses"), 0, "{mode}");
        let (stopped, launch) = broker.stop();
        assert!(stopped.status.success(), "{mode}: {}", stopped.output);
        disk.remount();
        assert_eq!(consume(&mut launch.start().connect(), "topic", 1, 0).len(), 6, "{mode}");
    }
}

#[test]
fn a_restart_brings_back_a_partition_whose_write_has_failed() {
    for (engine, segment_bytes) in ENGINES.into_iter().zip(["14000", "1000000"]) {
        let Some(mut disk) = FaultyDisk::with_ext4() else { return };
        let launch = disk.launch(engine, "data").journal(engine == "uring");
        let broker = launch.start();
        let mut client = broker.connect();
        client.create("topic", 1, &[("internal.segment.bytes", segment_bytes)]);
        client.accepted("topic", 0, large(0, 6_000));
        let fault = disk.fail(FAILING_WRITES);
        assert_ne!(client.produce("topic", 0, marked(12_000 / MARK.len())).error_code, 0);
        drop(fault);
        let broker = broker.stop().1.start();
        let next = broker.connect().accepted("topic", 0, large(1, 6_000));
        assert_eq!(broker.count("losses"), 0, "{engine}");
        assert!(broker.stop().0.status.success(), "{engine}");
        disk.remount();
        let found = consume(&mut launch.start().connect(), "topic", 0, 0);
        assert_eq!(Vec::from_iter(found.iter().map(|record| record.0)), Vec::from_iter(0..=next));
    }
}

#[test]
fn a_batch_that_a_full_disk_has_cut_short_is_no_loss() {
    if !crate::mounting::can_mount() {
        return;
    }
    for (engine, preallocate) in ENGINES.into_iter().zip(["false", "true"]) {
        let mount = Mount::tmpfs("size=16m");
        let launch = Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper());
        let broker = page_cache(launch).set("uringlog.reserve.bytes=0").start();
        let mut client = broker.connect();
        client.create("topic", 1, &[("preallocate", preallocate), ("segment.bytes", "1048576")]);
        client.accepted("topic", 0, large(0, 1_000));
        mount.fill("filler");
        assert_ne!(client.produce("topic", 0, large(1, 20_000)).error_code, 0);
        let launch = broker.kill();
        fs::remove_file(mount.outside("filler")).expect("it is ours");
        let broker = launch.start();
        assert_eq!(reported(&mount.outside("data/topic-0")), ["torn 1 null"], "{engine}");
        assert_eq!((broker.connect().end("topic", 0), broker.count("losses")), (1, 0));
    }
}

#[test]
fn an_acknowledged_batch_that_is_cut_short_is_a_loss() {
    let cut_short = |launch: &Launch, batches: u64| {
        segment(launch, 40).set_len(batches * BATCH_BYTES + 1_000).expect("it is ours");
    };
    let killed = || filled(&page_cache(Launch::new("auto"))).kill();
    let launch = killed();
    cut_short(&launch, 4);
    // The page cache took the index entry with it.
    fs::write(folder(&launch).join("00000000000000000040.index"), "").expect("it is ours");
    reboot(&launch);
    // A start that can't open the partition must leave the power cut known to the next one.
    let stranger = folder(&launch).join("00000000000000000099.LOG");
    fs::write(&stranger, "").expect("it is ours");
    let broker = launch.start();
    wait::until("the partition is offline", || broker.output().contains("is offline"));
    drop(broker);
    fs::remove_file(stranger).expect("it is ours");
    assert_eq!(epoch(&launch.start()), 1);
    assert_eq!(reported(&folder(&launch)), ["truncated 44 null"]);

    // Without a power cut, a later index entry shows that the batch was whole.
    let launch = killed();
    cut_short(&launch, 1);
    launch.start();
    assert_eq!(reported(&folder(&launch)), ["truncated 41 null"]);

    // A write that ends early leaves no zeros.
    let launch = killed();
    segment(&launch, 40).write_all_at(&[0; 2_070], 4 * BATCH_BYTES).expect("it is ours");
    fs::write(folder(&launch).join("00000000000000000040.index"), "").expect("it is ours");
    launch.start();
    assert_eq!(reported(&folder(&launch)), ["truncated 44 null"]);
}

#[test]
fn a_power_cut_is_remembered_until_every_partition_has_its_new_epoch() {
    let launch = filled(&page_cache(Launch::new("auto"))).kill();
    segment(&launch, 40).set_len(2 * BATCH_BYTES).expect("it is ours");
    reboot(&launch);
    let stranger = folder(&launch).join("00000000000000000099.LOG");
    fs::write(&stranger, "").expect("it is ours");
    assert_eq!(epoch(&launch.start()), 0);
    fs::remove_file(stranger).expect("it is ours");
    assert_eq!(epoch(&launch.start()), 1);
    assert_eq!(epoch(&launch.start()), 1);
}

#[test]
fn verify_finds_no_damage_in_what_a_crash_has_left_of_a_deleted_topic() {
    let launch = Launch::new("auto");
    let broker = filled(&launch);
    broker.connect().delete("topic");
    let deleted = wait::for_some("it is renamed", || {
        names(launch.place(), |name| name.ends_with("-delete")).pop()
    });
    broker.kill().start().stop();
    let verify =
        |path: &std::path::Path| launch.command(&["verify"]).arg(path).output().expect("it runs");
    // A power cut may also undo the renaming.
    fs::rename(launch.place().join(&deleted), folder(&launch)).expect("it is ours");
    segment(&launch, 40).set_len(4_096).expect("it is ours");
    let unrenamed = verify(launch.place());
    assert_eq!(unrenamed.status.code(), Some(0), "{unrenamed:?}");
    assert_eq!(verify(&folder(&launch)).status.code(), Some(1), "whoever asks is told");
    fs::rename(folder(&launch), launch.place().join(&deleted)).expect("it is ours");
    let renamed = verify(launch.place());
    assert_eq!(renamed.status.code(), Some(0), "{renamed:?}");
}
