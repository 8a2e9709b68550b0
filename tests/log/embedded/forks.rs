//! A store has one writer, whatever its program does with the files and whatever children it forks.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{Pid, WaitOptions, waitpid};
use uringlog::{Error, LogOptions, Record, Store};

use super::child::{self, Role, Task};

#[test]
fn a_store_has_one_writer_among_forked_children() {
    child::run_on_both_engines(Role::Fork);
}

pub fn run(task: &Task) {
    let directory = task.directory.as_path();
    let mut store = Some(Store::open(directory).wait().expect("the store opens"));
    let creation = store.as_ref().expect("it is open").create("events", LogOptions::new());
    let log = creation.wait().expect("the log is created");
    assert_others_are_kept_out(directory);
    fs::read(directory.join(".lock")).expect("it is readable");
    assert_others_are_kept_out(directory);

    let mut tail = log.follow(0).blocking();
    join(fork(|| {
        let inherited = store.take().expect("it is open");
        assert_eq!(log.append(Record::new("the child's")).wait(), Err(Error::Forked));
        assert_eq!(log.read(0, 1).wait(), Err(Error::Forked));
        assert_eq!(tail.next(), Some(Err(Error::Forked)));
        assert_eq!(inherited.list().wait(), Err(Error::Forked));
        assert_eq!(inherited.close().wait(), Err(Error::Forked));
    }));
    assert_others_are_kept_out(directory);
    assert_eq!(log.append(Record::new("the parent's")).wait(), Ok(0));

    // This child keeps all descriptors of the store open while the parent closes and reopens it.
    let (mut reader, mut writer) = std::io::pipe().expect("a pipe");
    let lingering = fork(|| {
        reader.read_exact(&mut [0]).expect("the parent writes");
        let own = Store::open(directory).wait().expect("the parent has closed the store");
        assert_eq!(own.log("events").wait().expect("it exists").end(), 1);
    });
    drop(store);
    if let Ok(journal) = File::open(directory.join("shard-0.journal")) {
        journal.try_lock().expect("a replay would not wait for the child");
    }
    drop(Store::open(directory).wait().expect("the lock is free"));
    writer.write_all(&[0]).expect("the child reads");
    join(lingering);

    let _kafka = lock_as_kafka(directory).expect("the lock is free");
    assert_others_are_kept_out(directory);
}

fn assert_others_are_kept_out(directory: &Path) {
    let holder = std::process::id();
    join(fork(|| {
        assert!(lock_as_kafka(directory).is_none());
        let second = Store::open(directory).wait();
        assert!(matches!(second, Err(Error::Locked { pid, .. }) if pid == holder), "{second:?}");
    }));
}

/// Takes a POSIX lock on the whole file, as Kafka and earlier releases do.
fn lock_as_kafka(directory: &Path) -> Option<File> {
    let file = File::options().write(true).open(directory.join(".lock")).expect("it exists");
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).ok().map(|()| file)
}

fn fork(work: impl FnOnce()) -> Pid {
    // SAFETY: the child has a copy of all memory, and the C library keeps its allocator usable.
    let pid = unsafe { libc::fork() };
    if let Some(child) = Pid::from_raw(pid) {
        return child;
    }
    // SAFETY: the call takes no memory. The alarm ends a child that hangs.
    unsafe { libc::alarm(100) };
    work();
    std::process::exit(0)
}

fn join(child: Pid) {
    let (_, status) = waitpid(Some(child), WaitOptions::empty()).expect("ours").expect("it ends");
    assert_eq!(status.exit_status(), Some(0), "{status:?}");
}
