//! Conditional appends: `append_at` stores its records at the named offset, or not at all.

use std::borrow::Cow;
use std::collections::VecDeque;

use uringlog::{Error, Pending};

use super::*;

fn at(log: &Log, offset: u64, values: &[&str]) -> Pending<u64> {
    log.append_at(offset, values.iter().map(Record::new))
}

fn values(log: &Log) -> Vec<String> {
    let text = |record: StoredRecord| String::from_utf8(record.value.expect("it has one").into());
    read_all(log).into_iter().map(|record| text(record).expect("it is text")).collect()
}

#[track_caller]
fn assert_follows_failure(pending: Pending<u64>) {
    let result = pending.wait();
    assert!(matches!(result, Err(Error::AfterFailure(_))), "{result:?}");
}

/// Runs `test` on each kind of log, with two handles. The rival has appended two records.
fn on_each_kind(test: impl Fn(&Log, &Log)) {
    let directory = directory();
    let store = open(directory.path());
    let plain = LogOptions::new();
    let kinds = [plain.clone(), plain.clone().max_bytes(MIB), plain.truncatable(true)];
    for (number, options) in kinds.into_iter().enumerate() {
        let rival = create(&store, &format!("log-{number}"), options);
        assert_eq!(at(&rival, 0, &["r0", "r1"]).wait(), Ok(0));
        test(&rival.clone(), &rival);
    }
}

#[test]
fn another_offset_is_refused_with_the_next_one() {
    on_each_kind(|log, _| {
        for offset in [0, 1, 3, u64::MAX] {
            assert_eq!(at(log, offset, &["no"]).wait(), Err(Error::Conflict { offset, next: 2 }));
        }
        let pipelined = [at(log, 2, &["a", "b"]), log.append(Record::new("c")), at(log, 5, &["d"])];
        assert_eq!(pipelined.map(Pending::wait), [Ok(2), Ok(4), Ok(5)]);
        assert_eq!(values(log), ["r0", "r1", "a", "b", "c", "d"]);
    });
}

#[test]
fn a_failure_fails_the_later_calls_although_a_rival_makes_their_offsets_fit() {
    on_each_kind(|log, rival| {
        let first = at(log, 0, &["a", "b"]);
        let second = at(log, 2, &["c"]);
        assert_eq!(at(rival, 2, &["r2"]).wait(), Ok(2), "the rival's handle is not affected");
        // The first has failed by now, but nobody knows that.
        assert_follows_failure(at(log, 3, &["d"]));
        assert_follows_failure(at(log, 3, &["d"]));

        assert_eq!(first.wait(), Err(Error::Conflict { offset: 0, next: 2 }));
        assert_follows_failure(at(log, 3, &["d"]));
        assert_follows_failure(second);
        assert_eq!(at(log, 3, &["e"]).wait(), Ok(3));
        assert_eq!(values(log), ["r0", "r1", "r2", "e"]);
    });
}

#[test]
fn a_retry_does_not_build_on_the_failed_calls_with_its_own_or_a_higher_offset() {
    on_each_kind(|log, _| {
        let first = at(log, 0, &["a", "b"]);
        let held = [at(log, 2, &["c"]), at(log, 3, &["d"])];
        assert!(first.wait().is_err());
        assert_eq!(at(log, 2, &["e"]).wait(), Ok(2));
        assert!(log.append(Record::new("f")).wait().is_ok());
        held.into_iter().for_each(assert_follows_failure);
    });
}

#[test]
fn a_full_log_takes_appends_after_a_deletion_whatever_its_handle_has_called_before() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().max_bytes(MIB));
    let large = "x".repeat(600_000);
    assert_eq!(at(&log, 0, &[&large]).wait(), Ok(0));
    drop(log.append(Record::new(&large)));
    log.delete_before(1).wait().expect("it is deleted");
    assert_eq!(log.append(Record::new(&large)).wait(), Ok(1));
}

#[test]
fn a_refusal_for_the_backlog_says_nothing_about_the_dropped_calls_before_it() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new());
    let rival = log.clone();
    faults.stall_syncs();
    drop(at(&log, 7, &["a"]));
    let large = "x".repeat(1_000_000);
    (0..70).for_each(|_| drop(rival.append(Record::new(&large))));
    assert_eq!(at(&log, 0, &[&large]).wait(), Err(Error::Backlog));
    faults.release_syncs();
    assert!(rival.flush().wait().is_err());
    assert_follows_failure(at(&log, log.end(), &["b"]));
    assert!(at(&log, log.end(), &["b"]).wait().is_ok());
}

#[test]
fn the_error_that_one_handle_receives_frees_no_other() {
    on_each_kind(|log, rival| {
        let unreceived = at(log, 0, &["a", "b"]);
        assert!(at(rival, 9, &["no"]).wait().is_err());
        assert_follows_failure(at(log, 2, &["c"]));
        assert!(unreceived.wait().is_err());
        assert_eq!(log.end(), 2);
    });
}

#[test]
fn any_kind_of_failure_fails_the_later_calls() {
    on_each_kind(|log, _| {
        let large = "x".repeat(3 << 20);
        for invalid in [&[][..], &[large.as_str()]] {
            let first = at(log, 2, invalid);
            assert_follows_failure(at(log, 2, &["a"]));
            assert!(matches!(first.wait(), Err(Error::InvalidRecord(_) | Error::TooLarge { .. })));
        }
        assert_eq!(at(log, 2, &["b"]).wait(), Ok(2));
    });
}

#[test]
fn a_dropped_failure_counts_until_a_later_call_or_a_flush_tells_of_it() {
    on_each_kind(|log, _| {
        drop(at(log, 0, &["a", "b"]));
        drop(at(log, 2, &["c"]));
        assert_follows_failure(at(log, 2, &["c"]));
        assert_eq!(at(log, 2, &["d"]).wait(), Ok(2));
        assert_eq!(log.flush().wait(), Err(Error::Conflict { offset: 0, next: 2 }));

        drop(at(log, 0, &["a"]));
        assert_eq!(log.flush().wait(), Err(Error::Conflict { offset: 0, next: 3 }));
        assert_eq!(at(log, 3, &["e"]).wait(), Ok(3));

        // A caller who has the first error knows that the calls after it fail.
        let first = at(log, 0, &["a"]);
        drop(at(log, 1, &["b"]));
        assert!(first.wait().is_err());
        assert_eq!(at(log, 4, &["f"]).wait(), Ok(4));
        assert_eq!(values(log), ["r0", "r1", "d", "e", "f"]);
    });
}

#[test]
fn a_plain_append_follows_a_conflict_only_where_holes_are_allowed() {
    on_each_kind(|log, _| {
        let first = at(log, 0, &["a"]);
        let is_stored = log.append(Record::new("b")).wait().is_ok();
        assert_eq!(is_stored, log.options() == LogOptions::new());
        assert!(first.wait().is_err());
        assert!(log.append(Record::new("c")).wait().is_ok());
    });
}

#[test]
fn a_conflict_arrives_when_the_records_before_the_next_offset_can_be_read() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new());
    faults.stall_syncs();
    let winner = at(&log.clone(), 0, &["a", "b"]);
    let loser = at(&log, 0, &["c"]);
    std::thread::scope(|scope| {
        let seen = scope.spawn(|| (loser.wait(), log.end()));
        eventually("the sync is held", || 0 < faults.syncs_waiting());
        faults.release_syncs();
        assert_eq!(seen.join().expect("it ends"), (Err(Error::Conflict { offset: 0, next: 2 }), 2));
    });
    assert_eq!(winner.wait(), Ok(0));
}

#[test]
fn the_offset_is_that_after_the_cuts_and_openings_before_the_call() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().truncatable(true));
    append_numbers(&log, 0..3);
    let cuts = (log.truncate(1), at(&log, 1, &["a"]), log.restart_at(70), at(&log, 70, &["b"]));
    assert_eq!((cuts.0.wait(), cuts.1.wait()), (Ok(()), Ok(1)));
    assert_eq!((cuts.2.wait(), cuts.3.wait()), (Ok(()), Ok(70)));
    store.close().wait().expect("it closes");

    let store = open(directory.path());
    let log = store.log("log").wait().expect("it is there");
    assert_eq!(at(&log, 70, &["c"]).wait(), Err(Error::Conflict { offset: 70, next: 71 }));
}

/// Each record names the one that its writer took for its predecessor. The records of all writers
/// have equal lengths, so a rival's often make a stale offset fit.
fn race(shares_handle: bool) {
    const RECORDS: u64 = 1_500;
    const IN_FLIGHT: usize = 4;
    let write = |log: &Log, writer: usize| {
        let mut stored = 0;
        let mut serial = 0;
        while log.end() < RECORDS {
            let last = log.last().wait().expect("it is readable").expect("it has a first record");
            let mut predecessor = last.key.expect("each has one");
            let mut in_flight = VecDeque::new();
            for offset in (last.offset + 1..).take(IN_FLIGHT) {
                serial += 1;
                let name = format!("{writer}-{serial}");
                let record = Record::new(&predecessor).with_key(&name);
                in_flight.push_back(log.append_at(offset, [record]));
                predecessor = name.into();
                std::thread::yield_now();
            }
            stored += in_flight.into_iter().filter_map(|pending| pending.wait().ok()).count();
        }
        stored
    };

    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new());
    log.append(Record::new("").with_key("first")).wait().expect("it is stored");
    let stored: usize = std::thread::scope(|scope| {
        let writers = [0, 1, 2].map(|writer| {
            let log = if shares_handle { Cow::Borrowed(&log) } else { Cow::Owned(log.clone()) };
            scope.spawn(move || write(&log, writer))
        });
        writers.map(|writer| writer.join().expect("it ends")).iter().sum()
    });
    let records = read_all(&log);
    assert_eq!(records.len(), 1 + stored);
    for [earlier, later] in records.array_windows() {
        assert_eq!(later.value, earlier.key, "at {}", later.offset);
    }
}

#[test]
fn racing_writers_never_both_extend_one_state() {
    race(false);
}

#[test]
fn racing_writers_on_one_handle_get_on_too() {
    race(true);
}
