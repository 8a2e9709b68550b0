//! Appends: their order, their sharing of batches and syncs, and their failures.

use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::{Duration, UNIX_EPOCH};

use uringlog::{EngineKind, Error, Pending, StoreOptions, Tail};

use super::*;

fn is_pending<T>(append: &mut Pending<T>) -> bool {
    Pin::new(append).poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

#[test]
fn handles_results_and_errors_cross_threads() {
    fn shared<T: Send + Sync + Clone + 'static>() {}
    fn sent<T: Send + Sync + Unpin + 'static>() {}
    shared::<(Store, Log, Error, Record, StoredRecord, LogOptions, StoreOptions)>();
    sent::<(Pending<Store>, Pending<u64>, Tail)>();
}

#[test]
fn the_appends_of_each_writer_are_stored_in_the_order_of_its_calls() {
    for kind in [EngineKind::fastest(), EngineKind::PlainFile] {
        let directory = directory();
        let options = StoreOptions::new().threads(2).engine(kind);
        let store = Store::open_with(&directory, options).wait().expect("the store opens");
        let logs = ["a", "b"].map(|name| create(&store, name, LogOptions::new()));
        // Together the writers exceed the bound on unacknowledged bytes, so some appends wait.
        let value = |writer: usize, number: usize| format!("{writer} {number} ").repeat(500);
        let write = |writer: usize| {
            let log = &logs[writer % 2];
            let calls = Vec::from_iter(
                (0..2_000).map(|number| log.append(Record::new(value(writer, number)))),
            );
            let mut stored =
                Vec::from_iter(calls.into_iter().rev().map(|call| call.wait().expect("stored")));
            stored.reverse();
            assert!(stored.is_sorted());
            let records = read_all(log);
            for (number, offset) in stored.into_iter().enumerate() {
                let record = &records[usize::try_from(offset).expect("small")];
                assert_eq!(record.value.as_deref(), Some(value(writer, number).as_bytes()));
            }
        };
        std::thread::scope(|scope| {
            (0..4).for_each(|writer| _ = scope.spawn(move || write(writer)))
        });
        assert_eq!(logs.map(|log| log.end()), [4_000; 2]);
    }
}

#[test]
fn an_append_returns_only_after_a_sync_which_later_appends_share() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new());
    faults.stall_syncs();
    let mut first = log.append(Record::new("first"));
    eventually("a sync waits", || 0 < faults.syncs_waiting());
    let later = Vec::from_iter((0..500).map(|_| log.append(Record::new("later"))));
    assert_eq!(log.read(0, 10).wait(), Ok(Vec::new()));
    assert!(is_pending(&mut first));
    let syncs_before = faults.syncs();
    faults.release_syncs();
    assert_eq!(later.into_iter().map(Pending::wait).last(), Some(Ok(500)));
    assert!(faults.syncs() - syncs_before < 20);
}

#[test]
fn dropped_appends_are_stored_up_to_their_limit_and_a_flush_tells_of_the_others() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new());
    faults.stall_syncs();
    let record = Record::from(vec![7; 1_000_000]);
    for _ in 0..100 {
        drop(log.append(record.clone()));
    }
    assert_eq!(log.append(record.clone()).wait(), Err(Error::Backlog));
    let flushes = [log.flush(), log.flush()];
    faults.release_syncs();
    assert_eq!(flushes.map(Pending::wait), [Err(Error::Backlog), Err(Error::Backlog)]);
    assert_eq!(log.end(), 67);
    assert_eq!(log.append(record).wait(), Ok(67));
    assert_eq!(log.flush().wait(), Ok(()));
}

#[test]
fn a_flush_syncs_the_page_cache_and_reports_only_unread_failures() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new().durability(uringlog::Durability::PageCache));
    faults.stall_syncs();
    assert!(log.append_batch([]).wait().is_err());
    let unread = log.append_batch([]);
    append_numbers(&log, 0..3);
    let mut flush = log.flush();
    eventually("a sync waits", || 0 < faults.syncs_waiting());
    assert!(is_pending(&mut flush));
    faults.release_syncs();
    assert_eq!(flush.wait(), Ok(()));

    drop(unread);
    assert!(matches!(log.flush().wait(), Err(Error::InvalidRecord(_))));
}

#[test]
fn a_bad_append_fails_alone() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().compact(true).max_batch_bytes(2_000));
    let keyed = |bytes: usize| Record::new(vec![0; bytes]).with_key("key");
    let calls = [
        log.append(keyed(1)),
        log.append(Record::new("no key")),
        log.append(keyed(1).with_time(UNIX_EPOCH - Duration::from_secs(1))),
        log.append_batch([]),
        log.append(keyed(1_990)),
        log.append_batch([keyed(1_500), keyed(1_500)]),
        log.append(keyed(1_900)),
    ];
    let [first, keyless, early, empty, framed, large, last] = calls.map(Pending::wait);
    for invalid in [keyless, early, empty] {
        assert!(matches!(invalid, Err(Error::InvalidRecord(_))), "{invalid:?}");
    }
    for large in [framed, large] {
        assert!(matches!(large, Err(Error::TooLarge { limit: 2_000, .. })), "{large:?}");
    }
    assert_eq!((first, last), (Ok(0), Ok(1)));
}

#[test]
fn closing_or_dropping_the_store_finishes_the_appends_in_flight() {
    let directory = directory();
    let endings: [fn(Store); 2] = [drop, |store| store.close().wait().expect("it closes")];
    for (round, end) in (1..).zip(endings) {
        let store = open(directory.path());
        let log = store.open_or_create("log", LogOptions::new()).wait().expect("a log");
        let calls = Vec::from_iter((0..30).map(|_| log.append(Record::new(vec![1; 500_000]))));
        end(store);
        assert_eq!(calls.into_iter().map(Pending::wait).last(), Some(Ok(30 * round - 1)));
        assert_eq!(log.append(Record::new("late")).wait(), Err(Error::Closed));
        assert_eq!(log.read(0, 1).wait(), Err(Error::Closed));
        assert_eq!(log.delete_before(1).wait(), Err(Error::Closed));
    }
}

#[test]
fn a_failed_sync_fails_the_append_and_not_the_process() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new().max_batch_bytes(4 << 20));
    append_numbers(&log, 0..3);
    // A batch of this size syncs its own file.
    faults.fail_sync(1, libc::EIO);
    let failed = log.append(Record::new(vec![0; 2_000_000])).wait();
    assert!(matches!(failed, Err(Error::Io(_))), "{failed:?}");
    assert!(matches!(store.close().wait(), Err(Error::Io(_))));
    let store = open(directory.path());
    let log = store.log("log").wait().expect("it is recovered");
    assert_eq!(log.read(0, 3).wait().map(|records| offsets(&records)), Ok(vec![0, 1, 2]));
}

#[test]
fn both_forms_work_inside_tokio() {
    let directory = directory();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(async {
        let store = Store::open(&directory).await.expect("the store opens");
        let log = store.create("log", LogOptions::new()).await.expect("a log");
        // These are more waits than a task's budget allows.
        append_numbers(&log, 0..300);
        assert_eq!(log.append(Record::new("awaited")).await, Ok(300));
    });
}

#[test]
fn every_blocked_writer_is_woken_with_its_own_offset() {
    let directory = directory();
    let store = open(directory.path());
    let logs =
        Vec::from_iter((0..40).map(|log| create(&store, &format!("l{log}"), LogOptions::new())));
    std::thread::scope(|scope| {
        for log in &logs {
            scope.spawn(|| append_numbers(log, 0..100));
        }
    });
    assert!(logs.iter().all(|log| log.end() == 100));
}
