//! Damage in the metadata log undoes the changes in it and no others, and is reported.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use uringlog::format::flipped_batch;
use uringlog::format::flipped_bit::flip;
use uringlog::units::{Offset, Timestamp, u64_of, usize_of};

use crate::api::admin::delete_records;
use crate::damage::losses::{await_pass, repaired, reported, scrubbing};
use crate::support::process::{Launch, directory};
use crate::support::{batch, wait};

fn folder(launch: &Launch) -> PathBuf {
    launch.place().join("__cluster_metadata-0")
}

/// Creates topics of so many partitions, deletes those of none, and stops. Gives the metadata log,
/// and where each change begins.
fn changed<const N: usize>(launch: &Launch, changes: [(&str, i32); N]) -> (fs::File, [u64; N]) {
    let broker = launch.start();
    let path = folder(launch).join("00000000000000000000.log");
    let file = fs::File::options().write(true).open(path).expect("it is there");
    let places = changes.map(|(topic, partitions)| {
        let at = file.metadata().expect("it is open").len();
        match partitions {
            0 => broker.connect().delete(topic),
            _ => broker.connect().create(topic, partitions, &[]),
        }
        at
    });
    broker.stop();
    (file, places)
}

fn kinds(launch: &Launch) -> Vec<String> {
    let lines = reported(&folder(launch));
    lines.iter().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

#[test]
fn every_flipped_bit_of_a_batch_is_turned_back_and_no_two_are() {
    let launch = Launch::new("auto");
    let (_, [_, second]) = changed(&launch, [("first", 1), ("second", 1)]);
    let log = fs::read(folder(&launch).join("00000000000000000000.log")).expect("it is there");
    let sound = &log[usize_of(second)..];
    let base = Offset(u64::from_be_bytes(*sound.first_chunk().expect("a batch")));
    let is_of_epoch = |bit: &usize| (12..16).contains(&(bit / 8));
    for bit in (0..8 * sound.len()).filter(|bit| !is_of_epoch(bit)) {
        let mut bytes = sound.to_vec();
        flip(&mut bytes, bit);
        let whole = flipped_batch::correct(&mut bytes, base);
        assert_eq!((whole.and_then(|batch| batch.flipped), &bytes[..]), (Some(bit), sound));
    }
    let mut bytes = sound.to_vec();
    bytes[70] ^= 3;
    assert_eq!(flipped_batch::correct(&mut bytes, base), None);
}

#[test]
fn a_flipped_bit_costs_no_change_and_no_start() {
    let launch = Launch::new("auto").set("auto.create.topics.enable=false");
    let within = directory();
    let (file, [first, _, last]) = changed(&launch, [("first", 1), ("wide", 70), ("last", 1)]);
    let path = folder(&launch).join("00000000000000000000.log");
    let sound = fs::read(&path).expect("it is there");
    let damage = |at: u64| file.write_all_at(&[sound[usize_of(at)] ^ 2], at).expect("it is ours");
    let check = |launch: &Launch| {
        let broker = launch.start();
        for topic in ["first", "last"] {
            assert_eq!(broker.connect().list_offset(topic, 0, -1), (0, 0), "{}", broker.output());
        }
        let log = fs::read(folder(launch).join("00000000000000000000.log")).expect("it is there");
        assert!(log.starts_with(&sound) && kinds(launch).is_empty(), "{}", broker.output());
        broker
    };
    // Records, a length, an offset and a magic. The second start follows a kill.
    for places in [[64, first + 64, last + 10], [7, first + 16, last + 64]] {
        places.into_iter().for_each(damage);
        let broker = check(&launch);
        wait::until("it is told", || broker.output().matches("had a flipped bit").count() == 3);
        broker.kill();
    }
    damage(first + 64);
    let copy = within.path().join("copy");
    let repair = launch.command(&["repair", "--to"]).args([&copy, launch.place()]).output();
    assert_eq!(repair.expect("it runs").status.code(), Some(0));
    check(&launch.in_directory(&copy));
}

#[test]
fn later_topics_outlive_an_empty_sector() {
    let launch = Launch::new("auto").set("auto.create.topics.enable=false");
    let (file, [wide, _]) = changed(&launch, [("wide", 30), ("later", 1)]);
    launch.start().kill();
    file.write_all_at(&[0; 512], wide.next_multiple_of(512)).expect("it is ours");
    let broker = launch.start();
    assert_eq!(broker.connect().list_offset("later", 0, -1), (0, 0));
    assert_eq!(kinds(&launch), ["quarantined"]);
    wait::until("it is told", || broker.output().contains("more rights than before"));
}

#[test]
fn a_topic_outlives_the_lost_creation_or_deletion_of_its_namesake() {
    for lost in 0..2 {
        let launch = Launch::new("auto");
        let (file, places) = changed(&launch, [("topic", 1), ("topic", 0), ("topic", 2)]);
        launch.start().connect().accepted("topic", 1, batch::of(&["kept"]));
        file.write_all_at(b"damage", places[lost] + 64).expect("it is ours");
        for _ in 0..2 {
            assert_eq!(launch.start().connect().list_offset("topic", 1, -1), (0, 1));
            assert_eq!(kinds(&launch), ["quarantined"]);
        }
    }
}

#[test]
fn a_lost_end_is_found_by_verify_and_reported_once() {
    for is_emptied in [false, true] {
        let launch = Launch::new("auto");
        let (file, [last]) = changed(&launch, [("topic", 9)]);
        file.set_len(if is_emptied { 0 } else { last }).expect("it is ours");
        let done = launch.command(&["verify"]).arg(launch.place()).output().expect("it runs");
        assert!(String::from_utf8_lossy(&done.stdout).contains("and had reached"), "{done:?}");
        for losses in [1, 0] {
            assert_eq!(launch.start().count("losses"), losses);
            assert_eq!(kinds(&launch), ["truncated"]);
        }
    }
}

#[test]
fn no_record_is_removed_during_the_pause() {
    let launch = scrubbing(&Launch::new("auto").shards(2));
    let launch = launch.set("log.retention.check.interval.ms=1").set("log.cleaner.backoff.ms=1");
    let (file, [_, last]) = changed(&launch, [("old", 1), ("lost", 1)]);
    file.set_len(last).expect("it is ours");
    let broker = launch.start();
    let mut client = broker.connect();
    client.accepted("old", 0, batch::at(Timestamp(1_000), &["expired"]));
    client.create("keyed", 1, &[("internal.segment.bytes", "1024"), ("cleanup.policy", "compact")]);
    for _ in 0..12 {
        client.accepted("keyed", 0, batch::keyed(b"key", &[0; 600]));
        await_pass(&broker);
    }
    let work = ["segments_deleted", "cleaner_rounds"];
    assert_eq!(work.map(|counter| broker.count(counter)), [0, 0]);
    client.accepted("old", 0, batch::at(Timestamp(1 << 40), &["expired, in the next segment"]));
    assert_eq!(delete_records(&mut client, "old", 1), (0, 1));
    wait::until("its space is freed", || broker.count("segments_deleted") == 1);
    broker.stop();
    let broker = launch.set("uringlog.metadata.loss.pause.ms=1").start();
    wait::until("both go on", || work.iter().all(|counter| 0 < broker.count(counter)));
}

#[test]
fn damage_that_only_the_replay_meets_is_named_with_its_place_and_remedy() {
    let launch = Launch::new("auto");
    let within = directory();
    let (file, [first, ..]) = changed(&launch, [("first", 1), ("wide", 70), ("later", 1)]);
    file.write_all_at(b"damage", first + 64).expect("it is ours");
    let said = launch.refusal();
    assert!(said.contains(&format!("position {first}; stop the server and run")), "{said}");
    let broker = repaired(launch, &within.path().join("copy")).start();
    assert_eq!(broker.connect().list_offset("later", 0, -1), (0, 0));
}

#[test]
fn a_write_that_a_crash_tore_is_no_loss_to_a_repair_either() {
    let launch = Launch::new("auto");
    let within = directory();
    let (file, [last]) = changed(&launch, [("topic", 1)]);
    launch.start().kill();
    let log = fs::read(folder(&launch).join("00000000000000000000.log")).expect("it is there");
    file.write_all_at(&log[usize_of(last)..][..70], u64_of(log.len())).expect("it is ours");
    let launch = repaired(launch, &within.path().join("copy"));
    assert_eq!(launch.start().gauge("last_loss_timestamp_seconds"), 0);
    assert_eq!(kinds(&launch), ["torn"]);
}
