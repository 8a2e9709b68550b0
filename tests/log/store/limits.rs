//! Logs with a retention or a bound, and the space that they take.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use uringlog::format::store_files::{CONFIG_NAME, Extras, StoredConfig};
use uringlog::{Codec, Durability, Error, Log, LogOptions, Pending, Record, Store, StoreOptions};

use super::{MIB, create, directory, eventually, open, segment_count};
use crate::refusal::lacks_io_uring;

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

#[test]
fn a_compacted_log_is_full_only_of_live_records() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().compact(true).max_bytes(100_000));
    let append = |key: u64| log.append(record(9_000).with_key(key.to_string()));
    let updates = Vec::from_iter((0..40).map(|number| append(number % 3)));
    assert_eq!(Vec::from_iter(updates.into_iter().flat_map(Pending::wait)), Vec::from_iter(0..40));

    let refused = (3..).find(|key| append(*key).wait().is_err());
    assert_eq!(refused, Some(11));
    assert!(matches!(append(11).wait(), Err(Error::Full { .. })));
    log.append(Record::tombstone("0")).wait().expect("a tombstone is small");
    append(11).wait().expect("the tombstone has made room");
    assert!(log.size() <= 100_000);
}

#[test]
fn the_gaps_of_an_earlier_compaction_are_no_damage_after_a_kill() {
    let directory = directory();
    let store = open(directory.path());
    let options = LogOptions::new().segment_bytes(MIB);
    let log = create(&store, "log", options.clone().compact(true));
    // Each segment begins with a key that stays, and ends with records that are replaced.
    for number in 0..60 {
        let key = if number % 10 == 0 { number.to_string() } else { "key".to_owned() };
        drop(log.append(record(100_000).with_key(key)));
    }
    drop(store);
    let store = open(directory.path());
    let log = store.log("log").wait().expect("it is there");
    assert!(log.size() < 3 * MIB, "the close has compacted it");
    log.configure(options).wait().expect("valid options");
    drop(store);
    // Without these files, the next opening checks everything.
    for name in [".kafka_cleanshutdown", "durable-points"] {
        fs::remove_file(directory.path().join(name)).expect("the close has written it");
    }

    let store = open(directory.path());
    let log = store.log("log").wait().expect("it is there");
    assert_eq!(Vec::from_iter(log.range(..).blocking().filter_map(Result::err)), []);
    assert!(!log.options().get_compact());
}

#[test]
fn a_range_of_everything_begins_with_what_is_left() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new());
    fill(&log, 3);
    // The deletion publishes the new start only after the range was made.
    let deletion = log.delete_before(2);
    let mut errors = Vec::new();
    while log.start() == 0 {
        errors.extend(log.range(..).blocking().next().and_then(Result::err));
    }
    assert_eq!((deletion.wait(), errors), (Ok(()), Vec::new()));
    assert_eq!(log.range(..1).blocking().count(), 0);
}

#[test]
fn an_idle_store_still_applies_retention() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().retention(Duration::from_secs(2)));
    fill(&log, 1);
    eventually("the record expires", || (log.start(), log.size()) == (1, 0));
}

#[test]
fn a_journal_changes_its_size_between_two_openings() {
    let directory = directory();
    let open_with = |bytes| Store::open_with(&directory, StoreOptions::new().journal_bytes(bytes));
    for (end, bytes) in (1..).zip([MIB, 3 * MIB, MIB]) {
        let store = open_with(bytes).wait().expect("the store opens");
        let log = store.open_or_create("log", LogOptions::new()).wait().expect("a log");
        fill(&log, 30);
        assert_eq!(log.range(..).blocking().flatten().count(), 30 * end);
        // Not every file system gets a journal.
        if let Ok(journal) = fs::metadata(directory.path().join("shard-0.journal")) {
            assert_eq!(journal.len(), bytes);
        }
    }
    assert!(matches!(open_with(MIB - 1).wait(), Err(Error::InvalidOption(_))));
}

#[test]
fn options_can_be_read() {
    let [day, hour] = [86_400, 3_600].map(Duration::from_secs);
    let options = LogOptions::new().retention(day).retention_bytes(9 * MIB).max_bytes(8 * MIB);
    assert_eq!(options.get_retention(), Some(day));
    assert_eq!(
        (options.get_retention_bytes(), options.get_max_bytes()),
        (Some(9 * MIB), Some(8 * MIB))
    );
    assert_eq!((options.get_segment_bytes(), options.get_segment_age()), (None, None));

    let options = options.segment_bytes(2 * MIB).segment_age(hour).max_batch_bytes(MIB);
    assert_eq!(
        (options.get_segment_bytes(), options.get_segment_age()),
        (Some(2 * MIB), Some(hour))
    );
    assert_eq!(options.get_max_batch_bytes(), MIB);

    let options =
        options.truncatable(true).compression(Codec::Lz4).durability(Durability::PageCache);
    assert_eq!((options.get_truncatable(), options.get_compact()), (true, false));
    assert_eq!(
        (options.get_compression(), options.get_durability()),
        (Codec::Lz4, Durability::PageCache)
    );
}

#[test]
fn a_journal_that_a_copy_has_made_sparse_gets_its_blocks_back() {
    let directory = directory();
    let store = open(directory.path());
    create(&store, "log", LogOptions::new()).append(record(10)).wait().expect("it is stored");
    store.close().wait().expect("it closes");
    let path = directory.path().join("shard-0.journal");
    let Ok(journal) = fs::File::options().write(true).open(&path) else {
        return crate::skip::skip("this file system gets no journal");
    };
    let length = journal.metadata().expect("it is open").len();
    journal.set_len(MIB).and_then(|()| journal.set_len(length)).expect("it gets a hole");

    let store = open(directory.path());
    assert!(length <= 512 * fs::metadata(path).expect("it is there").blocks());
    assert_eq!(store.log("log").wait().expect("it is there").end(), 1);
}

/// A cached page would send the completion of each record through a worker of the system.
#[test]
fn a_journal_that_takes_records_leaves_the_page_cache() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new());
    let path = directory.path().join("shard-0.journal");
    let cached_pages = || {
        let output = Command::new("fincore").args(["-no", "PAGES"]).arg(&path).output().ok()?;
        String::from_utf8(output.stdout).ok()?.trim().parse::<u64>().ok()
    };
    let is_in_memory =
        rustix::fs::statfs(directory.path()).expect("it is there").f_type == libc::TMPFS_MAGIC;
    if lacks_io_uring() || is_in_memory || cached_pages().is_none() {
        return crate::skip::skip("it needs io_uring, fincore and a journal on a device");
    }
    for _ in 0..2 {
        fs::read(&path).expect("a backup reads it");
        eventually("the journal is evicted", || {
            log.append(record(10)).wait().expect("it is stored");
            cached_pages() == Some(0)
        });
    }
}
