//! An empty sector among records that were synced is damage, and costs only the batches in it.
//! Taken for a write that a crash lost, it would end the log there.

use std::fs;
use std::os::unix::fs::FileExt;

use crate::damage::losses::{filled, folder, offsets, repaired, reported, segment};
use crate::support::process::{Broker, Launch, directory};

/// The sector lies in offset 41.
fn stopped_with_a_hole() -> Launch {
    let launch = filled(&Launch::new("auto")).stop().1;
    segment(&launch, 40).write_all_at(&[0; 512], 2_560).expect("it is ours");
    launch
}

fn assert_only_its_batch_is_lost(launch: &Launch, broker: &Broker) {
    assert_eq!(offsets(broker, 40), [40, 42, 43, 44]);
    assert_eq!(reported(&folder(launch)), ["quarantined 41 42"]);
}

#[test]
fn a_repair_keeps_what_follows() {
    let within = directory();
    let launch = repaired(stopped_with_a_hole(), &within.path().join("copy"));
    assert_only_its_batch_is_lost(&launch, &launch.start());
}

#[test]
fn a_take_over_keeps_what_follows() {
    let other = stopped_with_a_hole();
    let launch = Launch::new("auto");
    let broker = launch.start();
    fs::remove_file(folder(&other).join("partition.metadata")).expect("it is ours");
    fs::rename(folder(&other), folder(&launch)).expect("it is ours");
    broker.connect().create("topic", 1, &[("retention.ms", "-1")]);
    assert_only_its_batch_is_lost(&launch, &broker);
}

#[test]
fn a_point_that_is_of_no_use_still_says_what_was_synced() {
    let launch = stopped_with_a_hole();
    let index = "topic-0/00000000000000000040.index";
    for name in [".kafka_cleanshutdown", "recovery-point-offset-checkpoint", index] {
        fs::remove_file(launch.place().join(name)).expect("a stop has written it");
    }
    assert_only_its_batch_is_lost(&launch, &launch.start());
}

#[test]
fn a_folder_that_has_lost_its_topic_id_keeps_what_follows() {
    let launch = stopped_with_a_hole();
    fs::remove_file(folder(&launch).join("partition.metadata")).expect("it is ours");
    assert_only_its_batch_is_lost(&launch, &launch.start());
}
