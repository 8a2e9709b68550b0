//! Logs that are cut and restarted, and their readers.

use std::fs;

use uringlog::format::store_files::{CONFIG_NAME, Cut, StoredConfig};
use uringlog::{Durability, Error, Log, LogOptions, Offset, Pending, Record};

use super::{MIB, append_numbers, create, directory, offsets, open, read_all};

fn truncatable() -> LogOptions {
    LogOptions::new().truncatable(true).segment_bytes(MIB)
}

/// The offset and the first byte of each record.
fn content(log: &Log) -> Vec<(u64, u8)> {
    let records = log.range(..).blocking().map(|record| record.expect("it is readable"));
    records.map(|record| (record.offset, record.value.expect("a value")[0])).collect()
}

#[test]
fn cuts_are_ordered_with_appends_and_outlast_the_store() {
    for (durability, bytes) in
        [(Durability::Device, 1), (Durability::Device, 400_000), (Durability::PageCache, 400_000)]
    {
        let directory = directory();
        let mut store = open(directory.path());
        let mut log = create(&store, "log", truncatable().durability(durability));
        let mut model = Vec::new();
        let cuts =
            [(false, 3), (false, 2), (true, 100), (false, 100), (true, 0), (true, 1), (false, 4)];
        for (round, (restarts, offset)) in (0..).zip(cuts) {
            model.extend((log.end()..).take(5).map(|offset| (offset, round)));
            (0..5).for_each(|_| drop(log.append(Record::from(vec![round; bytes]))));
            let cut = if restarts { log.restart_at(offset) } else { log.truncate(offset) };
            assert_eq!(log.append(Record::new([99])).wait(), Ok(offset));
            assert_eq!(cut.wait(), Ok(()));
            model.retain(|(kept, _)| *kept < offset && !restarts);
            model.push((offset, 99));
            assert_eq!(content(&log), model);

            let size = log.size();
            store.close().wait().expect("it closes");
            store = open(directory.path());
            log = store.log("log").wait().expect("it is there");
            assert_eq!(content(&log), model);
            assert_eq!(log.size(), size);
        }
    }
}

#[test]
fn a_cut_that_cannot_be_exact_changes_nothing_and_fails_the_appends_behind_it() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", truncatable());
    append_numbers(&log, 0..2);
    drop(log.append_batch(["a", "b", "c"].map(Record::new)));
    drop(log.delete_before(1));
    let cut = log.truncate(3);
    assert!(matches!(log.append(Record::new("d")).wait(), Err(Error::AfterFailure(_))));
    assert_eq!(cut.wait(), Err(Error::InsideBatch { offset: 3, batch: 2..5 }));
    assert_eq!(log.truncate(0).wait(), Err(Error::Overtaken { offset: 0, start: 1 }));
    assert_eq!(log.truncate(6).wait(), Err(Error::BeyondEnd { offset: 6, end: 5 }));
    append_numbers(&log, 5..6);
    assert_eq!(offsets(&read_all(&log)), [1, 2, 3, 4, 5]);

    let plain = create(&store, "plain", LogOptions::new());
    let refused = [
        plain.restart_at(7),
        plain.configure(truncatable()),
        log.configure(truncatable().compact(true)),
        log.restart_at(u64::MAX),
    ];
    for result in refused.map(Pending::wait) {
        assert!(matches!(result, Err(Error::InvalidOption(_))), "{result:?}");
    }
}

#[test]
fn a_failure_that_nobody_has_seen_leaves_no_hole() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", truncatable());
    drop(log.append_batch([]));
    assert_eq!(log.last().wait(), Ok(None));
    drop(log.append(Record::new("long after the failure")));
    assert!(matches!(log.flush().wait(), Err(Error::InvalidRecord(_))));
    append_numbers(&log, 0..1);
}

#[test]
fn a_follower_beyond_the_cut_fails_and_another_gets_the_new_records() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", truncatable());
    append_numbers(&log, 0..5);
    let mut before = log.follow(1).blocking();
    let mut beyond = log.follow(2).blocking();
    let mut waiting = log.follow(5).blocking();
    let waiting = std::thread::spawn(move || waiting.next());
    for follower in [&mut before, &mut beyond] {
        follower.next().expect("an item").expect("a record");
    }
    log.truncate(2).wait().expect("it is cut");
    assert_eq!(waiting.join().expect("it ends"), Some(Err(Error::Truncated { offset: 5, end: 2 })));

    log.append_batch(vec![Record::new("new"); 9]).wait().expect("they are stored");
    assert_eq!(Vec::from_iter(beyond), [Err(Error::Truncated { offset: 3, end: 2 })]);
    let record = before.next().expect("an item").expect("a record");
    assert_eq!((record.offset, record.value), (2, Some("new".into())));
}

#[test]
fn an_opening_completes_a_cut_that_had_begun() {
    for (cut, left) in [
        (Cut::Truncate(Offset(3)), 1..3),
        (Cut::Truncate(Offset(2)), 1..2),
        (Cut::Restart(Offset(0)), 0..0),
        (Cut::Restart(Offset(50)), 50..50),
    ] {
        let directory = directory();
        let store = open(directory.path());
        let log = create(&store, "log", truncatable());
        (0..7).for_each(|_| drop(log.append(Record::from(vec![1; 400_000]))));
        log.delete_before(1).wait().expect("it is deleted");
        drop(store);
        let path = directory.path().join("log-0").join(CONFIG_NAME);
        let mut config =
            StoredConfig::parse(&fs::read(&path).expect("it is there")).expect("a config");
        config.extras.cut = Some(cut);
        fs::write(path, config.print()).expect("it is ours");

        for end in [left.end, left.end + 1] {
            let store = open(directory.path());
            let log = store.log("log").wait().expect("it is there");
            assert_eq!(offsets(&read_all(&log)), Vec::from_iter(left.start..end), "{cut:?}");
            append_numbers(&log, end..end + 1);
        }
    }
}

#[test]
fn a_lost_end_can_be_cut_off_for_good() {
    let directory = directory();
    let store = open(directory.path());
    append_numbers(&create(&store, "log", truncatable()), 0..4);
    drop(store);
    let path = directory.path().join("log-0/00000000000000000000.log");
    let bytes = fs::read(&path).expect("it is there");
    fs::write(path, &bytes[..bytes.len() / 2]).expect("it is ours");

    let store = open(directory.path());
    let log = store.log("log").wait().expect("it is there");
    assert!(matches!(log.last().wait(), Err(Error::Damaged { .. })));
    log.truncate(2).wait().expect("it is cut");
    drop(store);
    append_numbers(&open(directory.path()).log("log").wait().expect("it is there"), 2..3);
}

#[test]
fn a_follower_hears_of_the_cuts_between_two_of_its_streams() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", truncatable());
    append_numbers(&log, 0..9);
    let next =
        |from| log.follow(from).blocking().next().expect("an item").map(|record| record.offset);
    let mut stream = log.follow(9).blocking();
    log.truncate(6).wait().expect("it is cut");
    assert_eq!(stream.next(), Some(Err(Error::Truncated { offset: 9, end: 6 })));

    log.truncate(3).wait().expect("it is cut");
    append_numbers(&log, 3..9);
    assert_eq!(log.range(6..).blocking().flatten().count(), 3);
    assert_eq!(next(6), Err(Error::Truncated { offset: 6, end: 3 }));
    log.delete_before(5).wait().expect("it is deleted");
    assert_eq!(next(3), Err(Error::Overtaken { offset: 3, start: 5 }));

    log.restart_at(1).wait().expect("it is cut");
    append_numbers(&log, 1..9);
    assert_eq!(next(5), Err(Error::Truncated { offset: 5, end: 1 }));
    assert_eq!([1, 5, 6].map(next), [1, 5, 6].map(Ok));
}
