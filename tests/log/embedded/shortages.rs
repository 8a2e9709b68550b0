//! A store keeps to its share of the descriptors and of the locked memory, from opening to close.

use std::ffi::OsString;
use std::fs::{self, File};
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use uringlog::{Log, LogOptions, Record, Store, StoreOptions};

use super::child::{self, Role, Task};
use super::guest::status_bytes;

const DESCRIPTORS: u64 = 256;
const LOGS: usize = 150;

#[test]
fn a_store_needs_only_a_quarter_of_the_descriptors() {
    child::run_on_both_engines(Role::FewDescriptors);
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

    let limit = Rlimit { current: Some(DESCRIPTORS), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limit).expect("a lower limit");
    let mut taken: Vec<_> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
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
