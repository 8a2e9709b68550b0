//! A `Store` in a child process: killed, forked, panicking, short of resources, and as a guest.
//!
//! `tests/system/power_cuts/store.py` runs the same children on a disk that loses power.

mod appends;
mod check;
mod child;
mod forks;
mod full_disk;
mod guest;
mod history;
mod kills;
#[path = "../server/support/mount.rs"]
mod mount;
mod panics;
#[path = "../journal/random.rs"]
mod random;
mod random_calls;
mod removals;
mod reopening_when_full;
mod room;
mod shortages;
mod subject;
mod workload;

/// What `mount` takes from the server's tests.
mod process {
    pub type SharedDirectory = tempfile::TempDir;

    pub fn directory() -> SharedDirectory {
        tempfile::tempdir().expect("a temporary directory")
    }
}
