//! One flipped bit in a file of identity, a journal or a loss report costs no record.

use std::fs;

use uringlog::format::flipped_bit::flip;
use uringlog::format::journal::{BLOCK_BYTES, Record, Superblock};
use uringlog::format::loss_report::{self, Entry, Loss};
use uringlog::units::{Offset, Timestamp};

use crate::damage::checkpoints::edit;
use crate::damage::losses::{
    self, BATCH_BYTES, filled, folder, offsets, reported, scrubbing, segment,
};
use crate::host::places::assert_says;
use crate::support::batch;
use crate::support::files::{contents, names};
use crate::support::process::Launch;
use crate::support::wait;

const JOURNAL: &str = "shard-0.journal";

fn launch() -> Launch {
    let launch = Launch::new("auto").journal(true).set("journal.bytes=1048576");
    launch.set("uringlog.sync.interval.ms=0")
}

fn read(launch: &Launch, name: &str) -> Vec<u8> {
    fs::read(launch.place().join(name)).expect("it is there")
}

fn flip_in(launch: &Launch, name: &str, byte: usize, bit: usize) {
    let mut bytes = read(launch, name);
    flip(&mut bytes, 8 * byte + bit);
    fs::write(launch.place().join(name), bytes).expect("it is ours");
}

/// Appends a record that only the journal's newest record has after a kill; returns the log's end.
fn kill_with_a_journaled_record(launch: &Launch) -> i64 {
    let broker = launch.start();
    assert_eq!(broker.connect().list_offset("topic", 0, -2), (0, 0));
    let length = segment(launch, 40).metadata().expect("it is there").len();
    let end = broker.connect().accepted("topic", 0, batch::of(&[[b'y'; 2_100]])) + 1;
    broker.kill();
    segment(launch, 40).set_len(length).expect("it is ours");
    end
}

/// Offsets 0 to 44, of which the last segment has room for more.
fn stopped() -> Launch {
    let broker = launch().start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("internal.segment.bytes", "84000")]);
    for _ in 0..45 {
        client.accepted("topic", 0, batch::of(&[[b'x'; 2_000]]));
    }
    drop(client);
    broker.stop().1
}

fn assert_all_served(launch: &Launch, end: i64, said: &[&str]) {
    let broker = launch.start();
    assert_eq!(offsets(&broker, 0), Vec::from_iter(0..end), "{}", broker.output());
    assert_eq!(broker.count("losses"), 0);
    assert_says(&broker.stop().0.output, said);
}

#[test]
fn a_wrong_byte_in_a_topic_id_makes_no_stray_and_drops_no_journal_entry() {
    let launch = stopped();
    let own = "topic-0/partition.metadata";
    let metadata = "__cluster_metadata-0/partition.metadata";
    for (name, byte, wrong) in [(own, 30, None), (own, 2, Some(0xff)), (metadata, 30, None)] {
        let end = kill_with_a_journaled_record(&launch);
        let sound = read(&launch, name);
        let mut bytes = sound.clone();
        bytes[byte] = wrong.unwrap_or(if sound[byte] == b'B' { b'C' } else { b'B' });
        fs::write(launch.place().join(name), bytes).expect("it is ours");
        assert_all_served(&launch, end, &["partition.metadata had a wrong byte"]);
        assert_eq!(read(&launch, name), sound);
        assert_eq!(names(launch.place(), |name| name.ends_with("-stray")), [""; 0]);
    }
}

#[test]
fn meta_properties_is_corrected_or_refused_and_never_given_a_new_id() {
    const NAME: &str = "meta.properties";
    let launch = stopped();
    let sound = read(&launch, NAME);
    for (key, distance) in [("cluster.id=", 12), ("directory.id=", 14), ("directory.id=", 1)] {
        let at = String::from_utf8_lossy(&sound).find(key).expect("it is set");
        flip_in(&launch, NAME, at + distance, 0);
        assert_all_served(&launch, 45, &["meta.properties had a flipped bit"]);
        assert_eq!(read(&launch, NAME), sound);
    }
    fs::remove_file(launch.place().join("checkpoint-checksums")).expect("it is there");
    edit(&launch, NAME, "directory.id", "dhrectory.id");
    let before = contents(launch.place());
    assert_says(&launch.refusal(), &[NAME, "has no directory.id"]);
    assert!(contents(launch.place()) == before, "it is left as it was");
}

#[test]
fn the_journal_is_replayed_despite_a_bit_in_its_count_superblock_or_newest_record() {
    let launch = stopped();
    for (part, byte, bit) in [
        ("count", 2, 1),
        ("count", 0, 7),
        ("superblock", 11, 1),
        ("superblock", 20, 0),
        ("record", 1, 3),
        ("record", 10, 0),
        ("record", 25, 5),
        ("record", 900, 2),
    ] {
        let end = kill_with_a_journaled_record(&launch);
        let bytes = read(&launch, JOURNAL);
        let newest = Superblock::newest(&bytes).expect("a journal");
        let has_entries = |at: &usize| {
            Record::parse(&bytes[*at..], newest.generation)
                .is_some_and(|found| 0 < found.entries().count())
        };
        let record = (0..bytes.len()).step_by(BLOCK_BYTES).rfind(has_entries);
        let (name, at) = match part {
            "count" => ("commit-journals", 0),
            "superblock" => (JOURNAL, usize::from(newest.block() == 1) * BLOCK_BYTES),
            _ => (JOURNAL, record.expect("it was acknowledged")),
        };
        flip_in(&launch, name, at + byte, bit);
        assert_all_served(&launch, end, &[name, "has a flipped bit"]);
    }
}

#[test]
fn a_flipped_bit_in_a_loss_report_hides_no_sound_batch() {
    let launch = filled(&Launch::new("auto").journal(false)).stop().1;
    losses::flip(&launch, 13, 900);
    let broker = scrubbing(&launch).start();
    wait::until("it is found", || reported(&folder(&launch)) == ["damaged 13 14"]);
    broker.stop();
    let bytes = format!("\"bytes\":{BATCH_BYTES}");
    edit(&launch, "topic-0/lost.jsonl", &bytes, &bytes.replace(":2", ":6"));
    let broker = launch.start();
    assert_eq!(offsets(&broker, 0), Vec::from_iter((0..45).filter(|offset| *offset != 13)));
    assert_says(&broker.stop().0.output, &["lost.jsonl: lines with a flipped bit"]);
}

#[test]
fn a_report_reads_the_same_with_any_bit_flipped() {
    let entries = [7, 9].map(|from| {
        let loss = Loss { from: Some(Offset(from)), ..Loss::default() };
        Entry { loss, time: Timestamp(5), epoch: None }
    });
    let sound = entries.each_ref().map(Entry::print).concat().into_bytes();
    // The first line with its end.
    for bit in 0..8 * entries[0].print().len() {
        let mut bytes = sound.clone();
        flip(&mut bytes, bit);
        loss_report::correct(&mut bytes);
        let read = Vec::from_iter(String::from_utf8_lossy(&bytes).lines().filter_map(Entry::parse));
        assert_eq!(read, entries, "bit {bit}");
    }
}

#[test]
fn a_snapshot_of_another_version_is_named() {
    let launch = stopped();
    let name = format!("{:020}.snapshot", 45);
    flip_in(&launch, &format!("topic-0/{name}"), 1, 1);
    assert_all_served(&launch, 45, &[&name, "could not be read"]);
}
