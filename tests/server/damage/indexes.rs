//! A wrong `.index` or `.timeindex` changes no response and removes no record. It is rebuilt, and
//! the server says so.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use uringlog::Timestamp;
use uringlog::format::batch::BatchHeader;
use uringlog::format::index::{OffsetEntry, TimeEntry};
use uringlog::format::names::FileKind;
use uringlog::log::{Durability, IndexComparison, LogConfig, SegmentInfo};
use uringlog::units::{ByteCount, Offset, Position};

use crate::damage::losses::{await_pass, filled, folder, offsets, reported, scrubbing};
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, batch, sampled, wait};

/// Changes a byte in place; returns what the file had.
fn flip(path: &Path, at: usize, mask: u8) -> Vec<u8> {
    let before = fs::read(path).expect("it is there");
    let file = fs::File::options().write(true).open(path).expect("it is ours");
    file.write_all_at(&[before[at] ^ mask], at as u64).expect("it is ours");
    before
}

fn await_rebuilt(broker: &Broker, path: &Path, right: &[u8]) {
    let name = path.file_name().expect("a file").to_string_lossy();
    let folder = path.parent().expect("a partition's").display();
    let words = format!("{folder}: {name} disagreed with the segment's batches and was rebuilt");
    wait::until("the rebuild is told", || broker.output().contains(&words));
    assert!(fs::read(path).expect("it is there") == right, "{name}");
}

fn time_index(launch: &Launch, partition: i32) -> PathBuf {
    launch.place().join(format!("t-{partition}/{:020}.timeindex", 0))
}

#[test]
fn retention_goes_by_the_batches() {
    for engine in sampled(ENGINES) {
        let launch = Launch::new(engine);
        let broker = launch.clone().set("log.initial.task.delay.ms=3600000").start();
        let mut client = broker.connect();
        client.create("t", 2, &[("retention.ms", "3600000"), ("internal.segment.bytes", "1024")]);
        for (partition, time) in [(0, batch::now()), (1, Timestamp(1_000))] {
            client.accepted("t", partition, batch::at(time, &[[0; 600]]));
            client.accepted("t", partition, batch::of(&[[0; 600]]));
        }
        broker.stop();
        // The young segment becomes decades older, and the old one lies in the future.
        let young = flip(&time_index(&launch, 0), 2, 1);
        flip(&time_index(&launch, 1), 1, 1);
        let broker = launch.clone().set("log.initial.task.delay.ms=0").start();
        await_rebuilt(&broker, &time_index(&launch, 0), &young);
        wait::until("the old one goes", || broker.count("segments_deleted") == 1);
        let mut client = broker.connect();
        assert_eq!([0, 1].map(|partition| client.list_offset("t", partition, -2).1), [0, 1]);
        assert_eq!(broker.count("retention_blocked"), 0);
    }
}

#[test]
fn lookups_by_time_are_right_whatever_the_time_index_says() {
    // The first segment has six batches, and entries for the times 16, 48, 64 and 96.
    const TIMES: [i64; 7] = [8, 16, 48, 16, 64, 96, 90];
    // Lower and higher times and offsets, in the middle and at the end.
    let flips =
        [(19, 32), (19, 8), (11, 2), (23, 1), (23, 2), (43, 32), (43, 64), (42, 1), (47, 1)];
    let launch = Launch::new("auto").set("log.initial.task.delay.ms=3600000");
    let broker = launch.start();
    let mut client = broker.connect();
    let configs = [("internal.segment.bytes", "1100"), ("index.interval.bytes", "0")];
    client.create("t", flips.len() as i32, &configs);
    for (partition, time) in
        (0..flips.len() as i32).flat_map(|partition| TIMES.map(|time| (partition, time)))
    {
        client.accepted("t", partition, batch::at(Timestamp(time), &[[0; 100]]));
    }
    broker.stop();
    let mut right = Vec::new();
    for (partition, (at, mask)) in (0..).zip(flips) {
        right = flip(&time_index(&launch, partition), at, mask);
    }
    let broker = launch.start();
    let mut client = broker.connect();
    for (partition, flipped) in (0..).zip(flips) {
        for target in [93, 40, 16, 20, 48, 60, 64, 96, 97, 0] {
            let expected =
                TIMES.iter().position(|time| target <= *time).map_or(-1, |index| index as i64);
            let found = client.list_offset("t", partition, target);
            assert_eq!(found, (0, expected), "{flipped:?} at {target}");
        }
        assert_eq!(client.list_offset("t", partition, -3), (0, 5), "{flipped:?}");
    }
    let is_rebuilt =
        |partition| fs::read(time_index(&launch, partition)).is_ok_and(|bytes| bytes == right);
    wait::until("all are rebuilt", || (0..flips.len() as i32).all(is_rebuilt));
}

#[test]
fn a_fetch_that_meets_a_wrong_entry_has_the_index_rebuilt() {
    let launch = Launch::new("auto").set("log.initial.task.delay.ms=3600000");
    filled(&launch).stop();
    let path = folder(&launch).join(format!("{:020}.index", 10));
    let right = flip(&path, 15, 1);
    let broker = launch.start();
    assert_eq!(offsets(&broker, 15), Vec::from_iter(15..45));
    await_rebuilt(&broker, &path, &right);
    assert_eq!(offsets(&broker, 15), Vec::from_iter(15..45));
}

#[test]
fn the_scrubber_has_wrong_indexes_rebuilt() {
    for engine in sampled(ENGINES) {
        let launch = scrubbing(&Launch::new(engine));
        let broker = filled(&launch);
        await_pass(&broker);
        assert!(!broker.output().contains("disagree"), "{}", broker.output());
        // An offset, a position, a time and its offset; the last two are of the active segment.
        let flips = [
            (0, "index", 11),
            (10, "index", 15),
            (20, "timeindex", 7),
            (30, "timeindex", 11),
            (40, "index", 7),
            (40, "timeindex", 7),
        ];
        for (base, extension, at) in flips {
            let path = folder(&launch).join(format!("{base:020}.{extension}"));
            let right = flip(&path, at, 1);
            await_rebuilt(&broker, &path, &right);
        }
        assert_eq!(offsets(&broker, 0), Vec::from_iter(0..45));
        assert_eq!(reported(&folder(&launch)), [""; 0]);
    }
}

#[test]
fn entries_as_older_versions_of_kafka_wrote_them_are_no_mismatch() {
    // Twenty batches of four records and 5,000 bytes; all have one time.
    let wrong = |offsets: &[(u32, u32)], newest: u32| {
        let base = Offset(0);
        let time = Timestamp(9);
        let size = ByteCount(100_000);
        let next_base = Offset(80);
        let segment =
            SegmentInfo { base, size, largest_timestamp: time, modified_ms: 0, next_base };
        let entry = |&(relative_offset, position): &_| OffsetEntry { relative_offset, position };
        let offsets = Vec::from_iter(offsets.iter().map(entry).flat_map(OffsetEntry::encode));
        let times = TimeEntry { timestamp: time.0, relative_offset: newest }.encode();
        let config = LogConfig::defaults(Durability::Device);
        let both = [Some(&offsets[..]), Some(&times[..])];
        let mut comparison = IndexComparison::new(segment, &config, both);
        let header = BatchHeader::decode(&batch::at(time, &["v"; 4])).expect("a batch");
        for number in 0..20 {
            let base_offset = Offset(4 * number).to_wire();
            let header = BatchHeader { base_offset, size: ByteCount(5_000), ..header };
            comparison.take(Position(5_000 * number), &header);
        }
        comparison.wrong().expect("the batches fill the segment")
    };
    // One append of all batches; a second append with all but the first; a record within a batch.
    for (offsets, newest) in [(&[][..], 3), (&[(79, 5_000)], 3), (&[(79, 95_000)], 0)] {
        assert_eq!(wrong(offsets, newest), [], "{offsets:?}");
    }
    assert_eq!(wrong(&[(7, 5_000)], 3), [FileKind::Index]);
    assert_eq!(wrong(&[(78, 95_000)], 3), [FileKind::Index]);
    assert_eq!(wrong(&[(79, 95_000)], 4), [FileKind::TimeIndex]);
}
