//! Which readers hear of the cuts between two streams, and which do not.

use std::pin::Pin;
use std::task::{Context, Waker};

use uringlog::{Error, Stream, Tail};

use super::*;

/// Runs a test on a truncatable log of nine records.
fn with_log(test: impl FnOnce(&Log)) {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().truncatable(true));
    append_numbers(&log, 0..9);
    test(&log);
}

/// Replaces the records from `offset` on.
fn rewrite(log: &Log, offset: u64) {
    log.truncate(offset).wait().expect("it is cut");
    append_numbers(log, offset..9);
}

/// Takes a stream's first item, and drops the stream.
fn first(tail: Tail) -> Result<u64, Error> {
    tail.blocking().next().expect("an item").map(|record| record.offset)
}

fn poll_in_vain(mut tail: Tail) {
    assert!(Pin::new(&mut tail).poll_next(&mut Context::from_waker(Waker::noop())).is_pending());
}

#[test]
fn only_a_follow_on_the_same_handle_resumes_a_dropped_follow() {
    with_log(|log| {
        assert_eq!(first(log.follow(5)), Ok(5));
        rewrite(log, 3);
        assert_eq!(first(log.range(6..)), Ok(6));
        assert_eq!(offsets(&log.read(6, 1).wait().expect("it is readable")), [6]);
        assert_eq!(first(log.clone().follow(6)), Ok(6));
        drop(log.follow(6));
        assert_eq!(first(log.follow(6)), Err(Error::Truncated { offset: 6, end: 3 }));
        assert_eq!(first(log.follow(3)), Ok(3));

        // This cut removes no record that the follower has.
        rewrite(log, 4);
        assert_eq!(first(log.follow(4)), Ok(4));
    });
}

#[test]
fn a_follower_that_times_out_without_news_still_hears_of_a_cut() {
    with_log(|log| {
        assert_eq!(first(log.follow(8)), Ok(8));
        (0..3).for_each(|_| poll_in_vain(log.follow(9)));
        rewrite(log, 2);
        append_numbers(log, 9..10);
        assert_eq!(first(log.follow(9)), Err(Error::Truncated { offset: 9, end: 2 }));
    });
}

#[test]
fn a_stream_resumes_one_that_is_dropped_just_after_its_creation() {
    with_log(|log| {
        let mut old = log.follow(5).blocking();
        old.next().expect("an item").expect("a record");
        rewrite(log, 3);
        let new = log.follow(6);
        drop(old);
        assert_eq!(first(new), Err(Error::Truncated { offset: 6, end: 3 }));
    });
}

#[test]
fn a_dropped_range_and_readers_without_records_fail_no_later_reader() {
    with_log(|log| {
        log.delete_before(2).wait().expect("they are deleted");
        assert_eq!(first(log.range(4..)), Ok(4));
        drop(log.follow(6));
        poll_in_vain(log.follow(9));
        for from in [0, 10] {
            assert!(first(log.follow(from)).is_err());
            assert!(first(log.range(from..)).is_err());
        }
        let undercut = log.range(7..);
        rewrite(log, 8);
        assert!(matches!(first(undercut), Err(Error::Truncated { .. })));

        log.restart_at(0).wait().expect("it is cut");
        append_numbers(log, 0..11);
        // The order keeps a follower from beginning where the one before it was dropped.
        for from in (0..11).rev() {
            assert_eq!(first(log.range(from..)), Ok(from));
            assert_eq!(first(log.follow(from)), Ok(from));
        }
    });
}

#[test]
fn a_follower_that_never_resumes_does_not_hold_up_another_for_ever() {
    with_log(|log| {
        assert_eq!(first(log.follow(5)), Ok(5));
        rewrite(log, 3);
        let mut next = 0;
        for _ in 0..100 {
            match first(log.follow(next)) {
                Ok(8) => return,
                Ok(offset) => next = offset + 1,
                Err(Error::Truncated { end, .. }) => next = end,
                Err(other) => panic!("{other:?}"),
            }
        }
        panic!("the follower is stuck before {next}");
    });
}
