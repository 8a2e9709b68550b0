//! The embedded API as a program uses it: `Store` and `Log`.

mod appends;
mod conditions;
mod cuts;
mod failures;
mod foreign_files;
mod limits;
mod losses;
mod management;
mod reads;
mod resumptions;

use std::path::Path;

use tempfile::TempDir;
use uringlog::disk::faults::FaultHook;
use uringlog::{Log, LogOptions, Record, Store, StoreOptions, StoredRecord};

const MIB: u64 = 1 << 20;

fn directory() -> TempDir {
    crate::panics::forbid();
    tempfile::tempdir().expect("a temporary directory")
}

fn open(directory: &Path) -> Store {
    Store::open(directory).wait().expect("the store opens")
}

fn open_with_faults(directory: &Path) -> (Store, FaultHook) {
    let faults = FaultHook::new();
    let options = StoreOptions::new().faults(faults.clone());
    (Store::open_with(directory, options).wait().expect("the store opens"), faults)
}

fn create(store: &Store, name: &str, options: LogOptions) -> Log {
    store.create(name, options).wait().expect("the log is created")
}

/// Appends the numbers as text, each in a batch of its own.
fn append_numbers(log: &Log, numbers: std::ops::Range<u64>) {
    for number in numbers {
        assert_eq!(log.append(Record::new(format!("number {number}"))).wait(), Ok(number));
    }
}

fn read_all(log: &Log) -> Vec<StoredRecord> {
    log.read(log.start(), usize::MAX).wait().expect("the log is readable")
}

fn offsets(records: &[StoredRecord]) -> Vec<u64> {
    records.iter().map(|record| record.offset).collect()
}

fn segment_count(folder: &Path) -> usize {
    let entries = std::fs::read_dir(folder).expect("a folder").flatten();
    entries
        .filter(|entry| entry.path().extension().is_some_and(|extension| extension == "log"))
        .count()
}

/// Waits for background work. The limit only keeps a broken store from hanging the suite.
fn eventually(what: &str, is_done: impl Fn() -> bool) {
    for _ in 0..12_000 {
        if is_done() {
            return;
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    panic!("never happened: {what}");
}
