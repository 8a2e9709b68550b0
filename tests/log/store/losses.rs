//! Offsets that a store knows it has lost are not given again, and reading them says so.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use uringlog::{Durability, Error, LogOptions, Record};

use super::{MIB, append_numbers, create, directory, offsets, open};

const CLEAN_MARKER: &str = ".kafka_cleanshutdown";
const LAST_SEGMENT: &str = "events-0/00000000000000000003.log";

/// Checks the log "events" in three openings, one of them as after a crash.
fn assert_lost(root: &Path, lost: Range<u64>) {
    let damaged = Error::Damaged { offsets: lost.clone() };
    for is_crash in [true, false] {
        let store = open(root);
        let log = store.log("events").wait().expect("the log opens");
        assert_eq!(log.end(), lost.end);
        assert_eq!(log.read(lost.start, 9).wait(), Err(damaged.clone()));
        if 0 < lost.start {
            let kept = log.read(0, 99).wait().expect("the earlier records are readable");
            assert_eq!(offsets(&kept), Vec::from_iter(0..lost.start));
        }
        store.close().wait().expect("the store closes");
        if is_crash {
            fs::remove_file(root.join(CLEAN_MARKER)).expect("the store was closed");
        }
    }

    let store = open(root);
    let log = store.log("events").wait().expect("the log opens");
    assert_eq!(log.append(Record::new("new").with_key("new")).wait(), Ok(lost.end));
    let followed = log.follow(lost.start).blocking().map(|item| item.map(|record| record.offset));
    assert_eq!(Vec::from_iter(followed.take(2)), [Err(damaged), Ok(lost.end)]);
    let report = fs::read_to_string(root.join("events-0/lost.jsonl")).expect("it is reported");
    assert_eq!(report.lines().count(), 1, "{report}");
}

#[test]
fn a_last_segment_that_is_short_or_missing_keeps_its_offsets() {
    let plain = LogOptions::new().segment_bytes(MIB);
    let kinds =
        [plain.clone(), plain.clone().compact(true), plain.durability(Durability::PageCache)];
    for options in kinds {
        for (length, lost) in [(Some(450_000), 4..6), (Some(0), 3..6), (None, 3..6)] {
            let root = directory();
            let store = open(root.path());
            let log = create(&store, "events", options.clone());
            for key in 0..6_u8 {
                log.append(Record::new(vec![7; 300_000]).with_key([key])).wait().expect("stored");
            }
            drop(store);

            let segment = root.path().join(LAST_SEGMENT);
            let file = File::options().write(true).open(&segment).expect("it exists");
            match length {
                Some(length) => file.set_len(length).expect("it is writable"),
                None => fs::remove_file(segment).expect("it exists"),
            }
            assert_lost(root.path(), lost);
        }
    }
}

#[test]
fn without_durable_points_a_cut_batch_is_still_damaged() {
    let root = directory();
    let store = open(root.path());
    let log = create(&store, "events", LogOptions::new());
    append_numbers(&log, 0..3);
    drop(store);

    fs::remove_file(root.path().join("durable-points")).expect("the store was closed");
    let segment = root.path().join("events-0/00000000000000000000.log");
    let file = File::options().write(true).open(segment).expect("it exists");
    file.set_len(file.metadata().expect("it exists").len() - 1).expect("it is writable");
    assert_lost(root.path(), 2..3);
}

#[test]
fn the_offsets_after_a_damaged_journal_record_are_not_given_again() {
    let root = directory();
    let path = |name| root.path().join(name);
    let store = open(root.path());
    append_numbers(&create(&store, "events", LogOptions::new()), 0..5);
    let Ok(journal) = fs::read(path("shard-0.journal")) else {
        return crate::skip::skip("this file system gets no journal");
    };
    let count = fs::read(path("commit-journals")).expect("the journal is in use");
    drop(store);

    // The power has failed before the segment got its records, and the fourth is damaged.
    for name in [CLEAN_MARKER, "durable-points"] {
        fs::remove_file(path(name)).expect("the store was closed");
    }
    for kind in ["log", "index", "timeindex"] {
        File::create(path("events-0/00000000000000000000").with_extension(kind)).expect("emptied");
    }
    fs::write(path("commit-journals"), count).expect("written");
    fs::write(path("shard-0.journal"), &journal).expect("written");
    let at = journal.windows(8).position(|bytes| bytes == b"number 3").expect("it was journaled");
    let file = File::options().write(true).open(path("shard-0.journal")).expect("it exists");
    file.write_all_at(b"garbage!", at as u64).expect("written");

    // A background sync may have let the journal drop the first records.
    let store = open(root.path());
    let kept = store.log("events").wait().expect("it opens").read(0, 9).wait().unwrap_or_default();
    drop(store);
    assert!(kept.len() <= 3);
    assert_lost(root.path(), kept.len() as u64..5);
}
