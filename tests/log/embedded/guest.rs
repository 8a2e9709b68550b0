//! A store leaves the process around it as it was, and takes little of its memory and disk.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use uringlog::{Error, LogOptions, Record, Store, StoreOptions};

use super::child::{self, Role, Task};

const DISK_BYTES_MAX: u64 = 32_000_000;
const IDLE_BYTES_MAX: u64 = 10_000_000;
/// Each periodic task of a store runs within this time.
const IDLE_TIME: Duration = Duration::from_millis(1_200);
/// The child prints these around its use of the store, since the test harness prints too.
const BEGIN: &str = "<begin>\n";
const END: &str = "<end>\n";

#[test]
fn a_store_is_a_good_guest() {
    run_child(true);
}

#[test]
fn a_store_is_a_good_guest_without_io_uring() {
    run_child(false);
}

fn run_child(has_io_uring: bool) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let output = Task::new(Role::Guest, folder.path(), has_io_uring).run(&[]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains(&format!("{BEGIN}{END}")), "{printed}");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    println!("{printed}");
}

pub fn visit(task: &Task) {
    let signals = signal_state();
    let descriptors = names_in("/proc/self/fd");
    let threads = names_in("/proc/self/task");
    let allocated_before = allocated_bytes();
    let resident_before = status_bytes("VmRSS");
    print!("{BEGIN}");

    let store = Store::open(&task.directory).wait().expect("the store opens");
    let log = store.create("events", LogOptions::new()).wait().expect("the log is created");
    log.append(Record::new("first")).wait().expect("it is stored");
    thread::sleep(IDLE_TIME);
    let allocated = allocated_bytes().saturating_sub(allocated_before);
    let resident = status_bytes("VmRSS").saturating_sub(resident_before);
    let disk = disk_bytes(&task.directory);
    assert!(allocated <= IDLE_BYTES_MAX, "an idle store has {allocated} bytes of memory");
    assert!(disk <= DISK_BYTES_MAX, "a new store has {disk} bytes of disk");
    assert_eq!(signal_state(), signals);
    drop(store);
    assert_eq!(names_in("/proc/self/fd"), descriptors);

    provoke_messages(&task.directory);
    assert_eq!(signal_state(), signals);
    assert_eq!(names_in("/proc/self/fd"), descriptors);
    // The kernel lists a thread for a moment after it was joined.
    child::wait_until("the end of all threads", || names_in("/proc/self/task") == threads);
    print!("{END}");
    task.check_engine();
    println!("idle: {allocated} bytes allocated, {resident} resident with code, {disk} on disk");
}

/// Does what a server would write to its log.
fn provoke_messages(directory: &Path) {
    fs::create_dir(directory.join("stray-7")).expect("the directory is writable");
    let options = StoreOptions::new().threads(2);
    let store = Store::open_with(directory, options).wait().expect("the store opens");
    let second = Store::open(directory).wait();
    assert!(matches!(second, Err(Error::Locked { .. })), "{second:?}");
    let log = store.log("events").wait().expect("the log exists");
    log.append(Record::new(vec![7; 900_000])).wait().expect("it is stored");
    assert_eq!(log.read(0, 9).wait().expect("it is readable").len(), 2);
    store.delete("events").wait().expect("the log exists");
}

fn signal_state() -> [String; 3] {
    ["SigBlk", "SigIgn", "SigCgt"].map(status)
}

/// The program's code is left out, because its size depends on the build.
fn allocated_bytes() -> u64 {
    status_bytes("RssAnon") + status_bytes("RssShmem")
}

pub fn status_bytes(field: &str) -> u64 {
    let kib: u64 = status(field).trim_end_matches(" kB").parse().expect("a number");
    kib * 1024
}

fn status(field: &str) -> String {
    let text = fs::read_to_string("/proc/thread-self/status").expect("procfs");
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.expect("Linux has the field").trim().to_owned()
}

fn names_in(directory: &str) -> BTreeSet<OsString> {
    let entries = fs::read_dir(directory).expect("procfs");
    entries.map(|entry| entry.expect("procfs").file_name()).collect()
}

fn disk_bytes(path: &Path) -> u64 {
    let metadata = fs::metadata(path).expect("an idle store removes no file");
    let mut bytes = metadata.blocks() * 512;
    if metadata.is_dir() {
        for entry in fs::read_dir(path).expect("it is readable") {
            bytes += disk_bytes(&entry.expect("it is readable").path());
        }
    }
    bytes
}
