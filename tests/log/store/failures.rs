//! Failures of a store: how flushes and the close report dropped calls, and the kinds of errors.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Wake, Waker};

use uringlog::{Durability, Error, Pending};

use super::*;

/// Drops the result of an invalid append, and waits until the append has failed.
fn fail_unseen(log: &Log) {
    drop(log.append_batch([]));
    log.last().wait().expect("a read passes no append that the queue has room for");
}

fn is_invalid(result: Result<(), Error>) -> bool {
    matches!(result, Err(Error::InvalidRecord(_)))
}

#[test]
fn each_handle_reports_once_what_has_failed_since_it_was_made() {
    let directory = directory();
    let store = open(directory.path());
    let writer = create(&store, "log", LogOptions::new());
    let earlier = [writer.clone(), store.log("log").wait().expect("it is there")];
    fail_unseen(&writer);
    let later = writer.clone();

    for handle in earlier.iter().chain([&writer]) {
        // A flush whose own result is dropped has reported nothing.
        drop(handle.flush());
        assert!(is_invalid(handle.flush().wait()));
        assert_eq!(handle.flush().wait(), Ok(()));
    }
    assert_eq!(later.flush().wait(), Ok(()));
    assert_eq!(store.close().wait(), Ok(()));
}

#[test]
fn a_new_handle_reports_what_nobody_has_heard_of_and_takes_it_from_no_other() {
    let directory = directory();
    let store = open(directory.path());
    let writer = create(&store, "log", LogOptions::new());
    for _ in 0..2 {
        fail_unseen(&writer);
        drop(writer.clone().flush());
        let later = store.log("log").wait().expect("it is there");
        assert!(is_invalid(later.flush().wait()));
        assert_eq!(later.flush().wait(), Ok(()));
        assert_eq!(writer.clone().flush().wait(), Ok(()));
    }
    assert!(is_invalid(writer.flush().wait()));
    assert_eq!(writer.flush().wait(), Ok(()));
    assert_eq!(store.close().wait(), Ok(()));
}

#[test]
fn a_flush_waits_for_a_dropped_configure_and_reports_its_failure() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new());
    let invalid = LogOptions::new().truncatable(true);

    // The control thread is held up in a creation, until a read has passed the flush.
    faults.stall_syncs();
    let creation = store.create("other", LogOptions::new());
    let earlier = log.flush();
    drop(log.configure(invalid.clone()));
    let flush = log.flush();
    log.last().wait().expect("it needs no sync");
    faults.release_syncs();
    creation.wait().expect("it is created");
    assert_eq!(earlier.wait(), Ok(()));
    assert!(matches!(flush.wait(), Err(Error::InvalidOption(_))));

    assert!(log.configure(invalid).wait().is_err());
    drop(log.configure(LogOptions::new().max_bytes(MIB)));
    let flush = log.flush();
    assert_eq!(store.close().wait(), Ok(()));
    assert_eq!(flush.wait(), Ok(()));
}

#[test]
fn the_close_reports_a_dropped_change_to_the_logs() {
    type Call = fn(&Store, &Log) -> Box<dyn Send>;
    let calls: [(Call, ErrorKind); 4] = [
        (|store, _| Box::new(store.create("log", LogOptions::new())), ErrorKind::AlreadyExists),
        (|store, _| Box::new(store.open_or_create("", LogOptions::new())), ErrorKind::InvalidInput),
        (|store, _| Box::new(store.delete("other")), ErrorKind::NotFound),
        (
            |_, log| Box::new(log.configure(log.options().truncatable(true))),
            ErrorKind::InvalidInput,
        ),
    ];
    let directory = directory();
    for (call, kind) in calls {
        for is_dropped_late in [false, true] {
            let store = open(directory.path());
            let log = store.open_or_create("log", LogOptions::new()).wait().expect("it opens");
            let result = call(&store, &log);
            if is_dropped_late {
                store.list().wait().expect("it runs after the call");
            }
            drop(result);
            assert_eq!(store.close().wait().map_err(|error| error.kind()), Err(kind));
        }
    }

    let store = open(directory.path());
    assert!(store.delete("other").wait().is_err());
    drop(store.log("other"));
    drop(store.delete("log"));
    assert_eq!(store.close().wait(), Ok(()));
}

#[test]
fn retention_does_not_count_an_append_that_has_found_no_space() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let options = LogOptions::new().retention_bytes(500_000).durability(Durability::PageCache);
    let log = create(&store, "log", options);
    for _ in 0..11 {
        log.append(Record::from(vec![7; 100_000])).wait().expect("it is stored");
    }
    log.flush().wait().expect("they are synced");
    faults.fail_write(1, libc::ENOSPC);
    let refused = log.append(Record::from(vec![7; 600_000])).wait();
    assert!(matches!(refused, Err(Error::DiskFull(_))), "{refused:?}");

    // A deletion runs retention at once, before the log has resumed.
    log.delete_before(0).wait().expect("it needs no space");
    assert_eq!(log.start(), 0);
}

#[test]
fn a_flush_leaves_the_failure_of_a_later_call_to_the_next() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new());
    faults.stall_syncs();
    drop(log.append(Record::new("stored")));
    let first = log.flush();
    fail_unseen(&log);
    faults.release_syncs();
    assert_eq!(first.wait(), Ok(()));
    assert!(is_invalid(log.flush().wait()));
}

#[test]
fn the_close_reports_what_nobody_has_heard_of() {
    let directory = directory();
    let store = open(directory.path());
    let log = create(&store, "log", LogOptions::new().max_bytes(MIB));
    fail_unseen(&log);
    drop(log.flush());
    assert!(is_invalid(store.close().wait()));

    let store = open(directory.path());
    let log = store.log("log").wait().expect("the store was closed in order");
    (0..50).for_each(|_| drop(log.append(Record::from(vec![7; 100_000]))));
    assert!(matches!(store.close().wait(), Err(Error::Full { .. })));

    let store = open(directory.path());
    let log = store.log("log").wait().expect("it is there");
    store.delete("log").wait().expect("it is there");
    drop(log.append(Record::new("too late")));
    assert!(matches!(store.close().wait(), Err(Error::NotFound(_))));
}

#[test]
fn the_backlog_of_one_log_leaves_room_for_another() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let [traces, orders] = ["traces", "orders"].map(|name| create(&store, name, LogOptions::new()));
    faults.stall_syncs();
    let record = Record::from(vec![7; 1_000_000]);
    (0..100).for_each(|_| drop(traces.append(record.clone())));
    drop(orders.append(record.clone()));
    let order = orders.append(record.clone());
    assert_eq!(traces.append(record).wait(), Err(Error::Backlog));
    faults.release_syncs();
    assert_eq!(order.wait(), Ok(1));
    assert_eq!(orders.flush().wait(), Ok(()));
}

#[test]
fn an_offline_log_fails_every_flush_with_the_kind_of_its_cause() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new().max_batch_bytes(4 << 20));
    // A batch of this size syncs its own file.
    faults.fail_sync(1, libc::EROFS);
    let failed = log.append(Record::new(vec![0; 2_000_000])).wait().map(drop);
    for result in [failed, log.flush().wait(), log.flush().wait(), store.close().wait()] {
        let error = result.expect_err("the log is offline");
        assert!(matches!(error, Error::Io(_)), "{error:?}");
        assert_eq!(error.kind(), ErrorKind::ReadOnlyFilesystem, "{error}");
    }
}

#[test]
fn an_error_converts_to_one_of_the_standard_library() {
    let directory = directory();
    // The name imitates the end of a message.
    let file = directory.path().join("file (os error 13)");
    std::fs::write(&file, "").expect("it is ours");
    let error = Store::open(file.join("store")).wait().expect_err("a file is no directory");
    let converted = io::Error::from(error.clone());
    assert_eq!(converted.kind(), ErrorKind::NotADirectory, "{converted}");
    assert_eq!(converted.downcast::<Error>().ok(), Some(error));
    assert_eq!(Error::Io("no cause".to_owned()).kind(), ErrorKind::Other);
    assert_eq!(Error::DiskFull(String::new()).kind(), ErrorKind::StorageFull);
}

/// A waker runs on the store's thread, as a `tracing` subscriber may.
struct Waiter(Log, Mutex<mpsc::Sender<Vec<Error>>>);

impl Wake for Waiter {
    fn wake(self: Arc<Self>) {
        let append = self.0.append(Record::new("event")).wait();
        let stream = self.0.follow(0).blocking().filter_map(Result::err);
        let errors = append.err().into_iter().chain(stream).collect();
        self.1.lock().expect("nobody panics").send(errors).expect("the test waits");
    }
}

#[test]
fn a_wait_on_a_thread_of_the_store_fails_and_its_call_goes_on() {
    let directory = directory();
    let (store, faults) = open_with_faults(directory.path());
    let log = create(&store, "log", LogOptions::new());
    let (sender, receiver) = mpsc::channel();
    let waker = Waker::from(Arc::new(Waiter(log.clone(), Mutex::new(sender))));
    faults.stall_syncs();
    let mut first: Pending<u64> = log.append(Record::new("first"));
    assert!(Pin::new(&mut first).poll(&mut Context::from_waker(&waker)).is_pending());
    faults.release_syncs();
    assert_eq!(receiver.recv(), Ok(vec![Error::WouldDeadlock; 2]));
    assert_eq!(log.flush().wait(), Ok(()));
    assert_eq!(log.end(), 2);
}
