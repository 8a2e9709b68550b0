//! Logs with a retention or a bound, and the space that they take.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use uringlog::format::store::{CONFIG_NAME, Extras, StoredConfig};
use uringlog::{Error, Log, LogOptions, Pending, Record};

use super::{MIB, create, directory, eventually, open, segment_count};

fn record(bytes: usize) -> Record {
    Record::from(vec![1; bytes]).with_key("key")
}

/// Appends a megabyte for each ten records.
fn fill(log: &Log, records: u64) {
    (0..records).for_each(|_| drop(log.append(record(100_000))));
    log.flush().wait().expect("all are stored");
}

fn file_bytes(store: &Path, name: &str) -> u64 {
    let entries = fs::read_dir(store.join(format!("{name}-0"))).expect("a folder").flatten();
    let segments = entries.filter(|entry| entry.file_name().to_string_lossy().contains(".log"));
    segments.flat_map(|entry| entry.metadata()).map(|metadata| metadata.len()).sum()
}

#[test]
fn segments_follow_the_retention_and_always_hold_a_batch() {
    let directory = directory();
    let store = open(directory.path());
    let options = LogOptions::new().retention_bytes(4 * MIB).retention(Duration::from_secs(4_000));
    let log = create(&store, "log", options.clone());
    let earlier = SystemTime::now() - Duration::from_secs(1_001);
    log.append(record(1).with_time(earlier)).wait().expect("it is stored");
    fill(&log, 1);
    assert_eq!(segment_count(&directory.path().join("log-0")), 2);
    fill(&log, 120);
    drop(store);
    assert!((4 * MIB..5 * MIB).contains(&file_bytes(directory.path(), "log")));

    let store = open(directory.path());
    let log = store.log("log").wait().expect("it is there");
    assert_eq!(log.options(), options);
    assert_eq!(log.size(), file_bytes(directory.path(), "log"));
    log.configure(log.options().max_batch_bytes(3 * MIB)).wait().expect("valid options");
    assert_eq!(log.append(record(3_000_000)).wait(), Ok(122));
}

#[test]
fn a_log_of_an_earlier_release_keeps_its_segments() {
    let directory = directory();
    let options = LogOptions::new().retention_bytes(MIB);
    create(&open(directory.path()), "log", options.clone().segment_bytes(1 << 30));
    let path = directory.path().join("log-0").join(CONFIG_NAME);
    let config = StoredConfig::parse(&fs::read(&path).expect("it is there")).expect("a config");
    fs::write(path, StoredConfig { extras: Extras::default(), ..config }.print())
        .expect("it is ours");

    let store = open(directory.path());
    let log = store.log("log").wait().expect("it is there");
    assert_eq!(log.options(), options);
    log.configure(options).wait().expect("valid options");
    fill(&log, 40);
    drop(store);
    assert!(4_000_000 < file_bytes(directory.path(), "log"));
}

#[test]
fn a_queue_gets_its_space_back_although_it_is_never_empty() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new());
    for _ in 0..6 {
        fill(&log, 15);
        log.delete_before(log.end() - 1).wait().expect("it is deleted");
        assert_eq!(log.size() / 1_000, 100);
    }
    eventually("one segment is left", || file_bytes(directory.path(), "log") < 2 * MIB);
    fill(&log, 15);
    log.delete_before(log.end()).wait().expect("it is deleted");
    assert_eq!(log.size(), 0);
    eventually("nothing is left", || file_bytes(directory.path(), "log") == 0);
}

#[test]
fn short_runs_compact_each_record_once() {
    let directory = directory();
    let options = LogOptions::new().compact(true).segment_bytes(MIB);
    for _ in 0..5 {
        let store = open(directory.path());
        fill(&store.open_or_create("log", options.clone()).wait().expect("a log"), 10);
    }
    assert!(file_bytes(directory.path(), "log") < 2 * MIB);

    let first = fs::File::open(directory.path().join("log-0/00000000000000000000.log"))
        .expect("it is there");
    drop(open(directory.path()));
    assert_eq!(first.metadata().expect("it is open").nlink(), 1, "it was not replaced");
}

#[test]
fn a_bounded_log_refuses_appends_without_a_hole_until_there_is_room() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().max_bytes(10_000));
    assert_eq!(log.append(record(50_000)).wait(), Ok(0), "an empty log takes any append");
    assert!(matches!(log.append(record(1)).wait(), Err(Error::Full { limit: 10_000, .. })));
    log.delete_before(1).wait().expect("it is deleted");

    let results =
        [4_000, 4_000, 4_000, 1].map(|bytes| log.append(record(bytes))).map(Pending::wait);
    let full = Err(Error::Full { size: log.size(), limit: 10_000 });
    assert_eq!(results, [Ok(1), Ok(2), full.clone(), full.clone()]);
    drop(store);

    let store = open(directory.path());
    let log = store.log("log").wait().expect("it is there");
    assert_eq!(log.append(record(4_000)).wait(), full);
    log.delete_before(2).wait().expect("it is deleted");
    assert_eq!(log.append(record(4_000)).wait(), Ok(3));
}
