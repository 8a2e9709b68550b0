//! However often a store is closed, killed and opened on a full disk, records can be deleted, and
//! appends resume.

use std::fs;
use std::os::unix::fs::chown;

use rustix::process::Uid;
use rustix::thread::set_thread_uid;
use uringlog::{Error, LogOptions, Store};

use super::child::{self, Role, Task};
use super::full_disk::take_free_blocks;
use super::mount::Mount;
use super::random::Random;
use super::room::{append_when_there_is_room, fill};
use crate::size::sized;

const NOBODY: u32 = 65_534;
/// One in this many runs deletes all records.
const RUNS_PER_DELETION: u64 = 6;
/// The free space at first, which keeps the fillings short.
const ROOM_BYTES: usize = 48 << 20;
/// The files that a log adds may cost a little of the 4 MiB.
const RESERVE_BYTES_MIN: u64 = 3 << 20;

#[test]
fn reopenings_on_a_full_ext4_cost_no_reserve() {
    check_file_system(|is_root| Mount::ext4_for(128, is_root), 0);
}

#[test]
fn reopenings_on_a_full_xfs_cost_no_reserve() {
    check_file_system(|_| Mount::xfs(320), 1);
}

#[test]
fn a_log_that_lacked_room_to_open_opens_when_there_is_room() {
    if crate::mounting::can_mount() {
        let mount = Mount::tmpfs("size=29m");
        let folder = tempfile::tempdir().expect("a temporary directory");
        let task = Task::new(Role::OpenWithoutRoom, folder.path(), true);
        Task { directory: mount.path().join("store"), ..task }.run(&mount.wrapper());
    }
}

/// With an odd seed, the store does not run as root.
fn check_file_system(make: impl Fn(bool) -> Mount, first_seed: u64) {
    if !crate::mounting::can_mount_images() {
        return;
    }
    for seed in first_seed..first_seed + sized(1, 8) {
        let mount = make(seed.is_multiple_of(2));
        chown(mount.outside(""), Some(NOBODY), None).expect("root may");
        fs::write(mount.outside("room"), vec![0; ROOM_BYTES]).expect("it fits");
        // A full XFS has no room for a new file.
        fs::write(mount.outside("filler"), []).expect("there is room");
        chown(mount.outside("filler"), Some(NOBODY), None).expect("root may");
        mount.fill("ballast");
        fs::remove_file(mount.outside("room")).expect("it is ours");
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut random = Random::new(seed);
        for run in 1..=RUNS_PER_DELETION * sized(1, 4) {
            let role = random.of(&[Role::UseFullDiskAndDie, Role::UseFullDiskAndClose]);
            let task = Task::new(role, folder.path(), random.one_in(2));
            let directory = mount.path().join("store");
            let threads = 1 + random.size_below(2);
            Task { directory, seed, run, threads, ..task }.run(&mount.wrapper());
            if random.one_in(2) {
                mount.fill_further("other");
            }
            if run % RUNS_PER_DELETION == 0 {
                let _ = fs::write(mount.outside("other"), []);
            }
        }
    }
}

pub fn run(task: &Task) {
    if task.seed % 2 == 1 {
        // The store's threads inherit the user of this one.
        set_thread_uid(Uid::from_raw(NOBODY)).expect("root may");
    }
    let store = task.open_store();
    let log = store.open_or_create("log", LogOptions::new()).wait().expect("it opens");
    let reserve = fs::metadata(task.directory.join("uringlog-reserve")).expect("it is held");
    assert!(RESERVE_BYTES_MIN <= reserve.len(), "{} bytes are left", reserve.len());
    fill(&log);
    if task.run.is_multiple_of(RUNS_PER_DELETION) {
        take_free_blocks(task);
        log.delete_before(log.end()).wait().expect("the reserve has room");
        append_when_there_is_room(&log);
        fs::write(task.directory.with_file_name("filler"), []).expect("it exists");
    }
    match task.role {
        Role::UseFullDiskAndDie => child::kill_self(),
        _ => store.close().wait().expect("it closes in order"),
    }
}

/// The opening has to write a small file, and there is neither a reserve nor a journal to give up.
pub fn open_without_room(task: &Task) {
    let store = task.open_store();
    let log = store.create("log", LogOptions::new()).wait().expect("there is room");
    fill(&log);
    assert!(20 << 20 < log.size(), "the store's own files take at most a quarter: {log:?}");
    let end = log.end();
    store.close().wait().expect("it closes");

    // A tmpfs may refuse the direct writes of a journal.
    let _ = fs::remove_file(task.directory.join("shard-0.journal"));
    for name in ["uringlog-reserve", ".kafka_cleanshutdown", "log-0/partition.metadata"] {
        fs::remove_file(task.directory.join(name)).expect("it exists");
    }
    take_free_blocks(task);
    let store = Store::open(&task.directory).wait().expect("it opens");
    let refused = store.log("log").wait();
    assert!(matches!(refused, Err(Error::DiskFull(_))), "{refused:?}");
    fs::remove_file(task.directory.with_file_name("filler")).expect("it exists");
    let log = store.log("log").wait().expect("there is room");
    assert_eq!(append_when_there_is_room(&log), end);
}
