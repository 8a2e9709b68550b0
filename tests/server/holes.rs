//! An empty sector among records that were synced is damage, and costs only the batches in it.
//! Taken for a write that a crash lost, it would end the log there.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::losses::{filled, folder, offsets, repaired, reported, segment};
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
    let (other, launch) = (stopped_with_a_hole(), Launch::new("auto"));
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

fn metadata_folder(launch: &Launch) -> PathBuf {
    launch.place().join("__cluster_metadata-0")
}

/// A stopped server's metadata log, and where the batches of the topics `wide` and `later` begin.
fn metadata_log(launch: &Launch) -> (fs::File, [u64; 2]) {
    let broker = launch.start();
    let path = metadata_folder(launch).join("00000000000000000000.log");
    let file = fs::File::options().write(true).open(path).expect("it is there");
    let places = [("wide", 30), ("later", 1)].map(|(topic, partitions)| {
        let at = file.metadata().expect("it is open").len();
        broker.connect().create(topic, partitions, &[]);
        at
    });
    broker.stop();
    (file, places)
}

fn kinds_in_metadata(launch: &Launch) -> Vec<String> {
    let lines = reported(&metadata_folder(launch));
    lines.iter().filter_map(|it| it.split(' ').next()).map(str::to_owned).collect()
}

#[test]
fn later_topics_outlive_one_in_the_metadata_log() {
    let launch = Launch::new("auto").set("auto.create.topics.enable=false");
    let (file, [wide, _]) = metadata_log(&launch);
    launch.start().kill();
    file.write_all_at(&[0; 512], wide.next_multiple_of(512)).expect("it is ours");
    let broker = launch.start();
    assert_eq!(broker.connect().list_offset("later", 0, -1), (0, 0));
    assert_eq!(kinds_in_metadata(&launch), ["quarantined"]);
}

#[test]
fn a_metadata_log_that_ends_early_is_reported_once() {
    let launch = Launch::new("auto");
    let (file, [_, later]) = metadata_log(&launch);
    file.set_len(later).expect("it is ours");
    for losses in [1, 0] {
        assert_eq!(launch.start().count("losses"), losses);
        assert_eq!(kinds_in_metadata(&launch), ["truncated"]);
    }
}
