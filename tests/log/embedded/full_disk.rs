//! A store on a small ext4 that has no free block left.

use std::fs::{self, File};
use std::path::PathBuf;

use rustix::fs::{FallocateFlags, fallocate};
use uringlog::Error;

use super::child::{self, Role, Task};
use super::history::{Event, NAMES};
use super::mount::Mount;
use super::subject::Subject;

const DISK_MIB: u32 = 80;
/// A file of another program, whose removal makes room.
const BALLAST: &str = "ballast";
const BALLAST_BYTES: usize = 16 << 20;
const IN_FLIGHT: u64 = 32;

#[test]
fn a_full_disk_loses_nothing_and_can_be_freed() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    run_children(true);
}

#[test]
fn a_full_disk_loses_nothing_and_can_be_freed_without_io_uring() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    run_children(false);
}

fn run_children(has_io_uring: bool) {
    let mount = Mount::ext4(DISK_MIB);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let directory = mount.path().join("store");
    let task = Task { directory, ..Task::new(Role::FillDisk, folder.path(), has_io_uring) };
    fs::write(mount.outside(BALLAST), vec![1; BALLAST_BYTES]).expect("the disk is empty");
    task.run(&mount.wrapper());
    Task { role: Role::FreeDisk, run: 1, ..task }.run(&mount.wrapper());
}

/// Appends until the disk is full, and is killed then.
pub fn fill(task: &Task) {
    let mut writer = Writer::open(task);
    (0..NAMES.len()).for_each(|log| writer.subject.create(log).expect("the log is created"));
    writer.append_until_full();
    writer.subject.check();
    take_free_blocks(task);
    (0..NAMES.len()).for_each(|log| writer.subject.history.note(log, Event::KilledWhileFull));
    child::kill_self();
}

/// Opens the full disk after the kill and after a close, and then makes room in each way.
pub fn free(task: &Task) {
    take_free_blocks(task);
    let recovered = Subject::open(task);
    take_free_blocks(task);
    recovered.store.close().wait().expect("the store closes on a full disk");
    take_free_blocks(task);
    let mut writer = Writer::open(task);

    writer.append_until_full();
    take_free_blocks(task);
    for log in [1, 2] {
        let end = writer.subject.found(log).expect("the log exists").log.end();
        writer.subject.delete_before(log, end).expect("records are deleted on a full disk");
    }
    writer.append_when_there_is_room("delete_before");

    writer.append_until_full();
    take_free_blocks(task);
    writer.subject.delete(3).expect("a log is deleted on a full disk");
    writer.subject.delete(2).expect("a log is deleted on a full disk");
    writer.append_when_there_is_room("delete");

    writer.append_until_full();
    fs::remove_file(beside_store(task, BALLAST)).expect("the ballast exists");
    writer.append_when_there_is_room("the removal of another file");

    writer.append_until_full();
    take_free_blocks(task);
    writer.subject.check();
    writer.subject.store.close().wait().expect("the store closes on a full disk");
    Subject::open(task);
}

struct Writer {
    subject: Subject,
    sequence: u64,
}

impl Writer {
    fn open(task: &Task) -> Writer {
        Writer { subject: Subject::open(task), sequence: 0 }
    }

    /// Appends to all logs in turn, until each has refused some.
    fn append_until_full(&mut self) {
        let mut logs = Vec::from_iter((0..NAMES.len()).filter(|log| self.exists(*log)));
        while !logs.is_empty() {
            logs.retain(|log| self.append(*log).is_ok());
        }
    }

    fn append_when_there_is_room(&mut self, cause: &str) {
        child::wait_until(&format!("appends after {cause}"), || self.append(0).is_ok());
        self.subject.check();
    }

    /// The only error is `DiskFull`.
    fn append(&mut self, log: usize) -> Result<(), Error> {
        let sequences = self.sequence..self.sequence + IN_FLIGHT;
        self.sequence = sequences.end;
        let appends = sequences.filter_map(|sequence| self.subject.start_append(log, 0, sequence));
        let mut result = Ok(());
        for append in Vec::from_iter(appends) {
            match self.subject.finish_append(append) {
                Ok(()) => {}
                Err(error @ Error::DiskFull(_)) => result = Err(error),
                Err(error) => panic!("an append to {} fails with {error:?}", NAMES[log]),
            }
        }
        result
    }

    fn exists(&self, log: usize) -> bool {
        self.subject.found(log).is_some()
    }
}

/// Acts as another program that uses whatever the store has left or given back.
pub fn take_free_blocks(task: &Task) {
    let path = beside_store(task, "filler");
    let file = File::options().create(true).append(true).open(path).expect("a free inode");
    let mut length = file.metadata().expect("it is open").len();
    for bytes in [1 << 20, 4096] {
        while fallocate(&file, FallocateFlags::empty(), length, bytes).is_ok() {
            length += bytes;
        }
    }
}

fn beside_store(task: &Task, name: &str) -> PathBuf {
    task.directory.with_file_name(name)
}
