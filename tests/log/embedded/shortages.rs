//! A store keeps to its share of the descriptors and of the locked memory, from opening to close.
//! A cut outlasts a moment without descriptors.

use std::ffi::OsString;
use std::fs::{self, File};
use std::process::Command;
use std::thread;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use uringlog::disk::faults::FaultHook;
use uringlog::{Error, Log, LogOptions, Record, Store, StoreOptions};

use super::child::{self, Role, Task};
use super::guest::status_bytes;

const DESCRIPTORS: u64 = 256;
const LOGS: usize = 150;

#[test]
fn a_store_needs_only_a_quarter_of_the_descriptors() {
    child::run_on_both_engines(Role::FewDescriptors);
}

#[test]
fn a_cut_without_descriptors_changes_nothing_or_finishes_later() {
    child::run_on_both_engines(Role::CutWithoutDescriptors);
}

#[test]
fn stores_pin_at_most_half_of_the_locked_memory() {
    if !rustix::process::geteuid().is_root() {
        return crate::skip::skip("running as another user takes root");
    }
    // The kernel counts locked memory by the real user id.
    for (user, kib) in (54_350..).zip([64, 8_192]) {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let bytes = kib << 10;
        let line =
            format!("prlimit --memlock={bytes} setpriv --ruid={user} --bounding-set=-ipc_lock");
        let wrapper: Vec<_> = line.split(' ').map(OsString::from).collect();
        Task::new(Role::LittleLockedMemory, folder.path(), true).run(&wrapper);
    }
}

pub fn keep_to_descriptors(task: &Task) {
    // A copy of an open store is as a kill leaves it.
    let original = Store::open(&task.history).wait().expect("the store opens");
    append_to_all(&open_logs(&original, LOGS), 10);
    let mut copy = Command::new("cp");
    copy.arg("-aT").arg(&task.history).arg(&task.directory);
    child::wait_until("a copy", || copy.output().expect("cp runs").status.success());
    drop(original);
    // The copy of this file may be newer than the copies of the segments.
    let _ = fs::remove_file(task.directory.join("durable-points"));

    let mut taken = take_descriptors();
    taken.truncate(taken.len() - DESCRIPTORS as usize / 4);

    for _ in 0..2 {
        let store = Store::open(&task.directory).wait().expect("the store opens");
        let logs = open_logs(&store, LOGS);
        append_to_all(&logs, 140_000);
        append_to_all(&logs, 10);
        let reads: Vec<_> = logs.iter().map(|log| log.read(0, 9)).collect();
        for (log, read) in logs.iter().zip(reads) {
            assert_eq!(read.wait().expect("it is readable").len() as u64, log.end());
        }
        store.close().wait().expect("the store closes");
    }
}

pub fn cut_without_descriptors(task: &Task) {
    let faults = FaultHook::new();
    let options = StoreOptions::new().faults(faults.clone());
    let store = Store::open_with(&task.directory, options).wait().expect("the store opens");
    let options = LogOptions::new().truncatable(true).segment_bytes(1 << 20);
    let log = store.create("log", options).wait().expect("it is created");
    let mut ids = Vec::new();
    let mut outcomes = Vec::new();

    for (round, free) in (0..).zip([0, 0, 1, 1, 2, 2, 3, 3, 4, 4]) {
        for _ in 0..4 {
            log.append(Record::from(vec![round; 300_000])).wait().expect("it is stored");
            ids.push(round);
        }
        let restarts = round % 2 == 1;
        let end = log.end() - 3;
        let mut taken = take_descriptors();
        taken.truncate(taken.len() - free);
        let result = if restarts { log.restart_at(end) } else { log.truncate(end) }.wait();
        drop(taken);
        match &result {
            Ok(()) => ids.truncate(if restarts { 0 } else { ids.len() - 3 }),
            Err(error) => assert!(error.to_string().to_lowercase().contains("too many open files")),
        }
        outcomes.push(result.is_ok());
        check_in_service(&log, &mut ids);
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");

    // The descriptors run out at one of the cut's syncs, after its note is durable.
    for passed_syncs in 0..6 {
        let end = log.end();
        log.append(Record::new([99])).wait().expect("it is stored");
        faults.delay_syncs(1, Duration::from_millis(10));
        let cut = log.truncate(end);
        child::wait_until("the note", || log.end() == end);
        thread::sleep(passed_syncs * Duration::from_millis(10));
        let taken = take_descriptors();
        faults.end_delays();
        assert_eq!(cut.wait(), Ok(()));
        drop(taken);
        check_in_service(&log, &mut ids);
    }

    store.close().wait().expect("the store closes");
    let store = task.open_store();
    check_in_service(&store.log("log").wait().expect("it is there"), &mut ids);
}

/// Waits until the log takes an append, and compares the first byte of each record with `ids`.
fn check_in_service(log: &Log, ids: &mut Vec<u8>) {
    child::wait_until("an append", || match log.append(Record::new([100])).wait() {
        Ok(_) => true,
        Err(Error::Io(message)) if message.contains("offline") => panic!("{message}"),
        Err(_) => false,
    });
    ids.push(100);
    let records = log.range(..).blocking().map(|record| record.expect("it is readable"));
    assert_eq!(Vec::from_iter(records.map(|record| record.value.expect("a value")[0])), *ids);
}

/// Lowers the limit on descriptors, and takes all that are left.
fn take_descriptors() -> Vec<File> {
    let limit = Rlimit { current: Some(DESCRIPTORS), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limit).expect("a lower limit");
    std::iter::from_fn(|| File::open("/dev/null").ok()).collect()
}

pub fn keep_to_locked_memory(task: &Task) {
    let limit = getrlimit(Resource::Memlock).current.expect("there is a limit");
    let mut stores = Vec::new();
    for name in ["first", "second"] {
        let opening = Store::open_with(task.directory.join(name), StoreOptions::new().threads(4));
        let store = opening.wait().expect("the store opens");
        append_to_all(&open_logs(&store, 4), 900_000);
        stores.push(store);
        assert!(status_bytes("VmPin") <= limit / 2, "{} bytes", status_bytes("VmPin"));
    }
}

fn open_logs(store: &Store, count: usize) -> Vec<Log> {
    let open = |number| store.open_or_create(format!("log{number}"), LogOptions::new()).wait();
    (0..count).map(|number| open(number).expect("the log opens")).collect()
}

fn append_to_all(logs: &[Log], bytes: usize) {
    let appends: Vec<_> = logs.iter().map(|log| log.append(Record::new(vec![7; bytes]))).collect();
    for append in appends {
        append.wait().expect("it is stored");
    }
}
