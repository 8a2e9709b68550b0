//! The lock on a data directory's `.lock` file, which admits one process at a time.
//!
//! Kafka and earlier releases take a POSIX write lock on the whole file. A process loses such a
//! lock as soon as it closes any descriptor of the file, as a program does that copies its own
//! directory. So the owner takes two locks, each of which conflicts with Kafka's:
//!
//! ```text
//! 0            1                                  1 + (pid namespace << 23 | process id)
//! | POSIX lock | open file description (OFD) lock |
//! ```
//!
//! The OFD lock keeps other writers out. The POSIX lock lets the kernel name the owner, which it
//! does not do for an OFD lock. Once the POSIX lock is lost, the OFD lock's length names the
//! owner. The file stays empty and is never removed.
//!
//! A forked child shares the OFD lock, so the owner unlocks explicitly. If the owner is killed,
//! the lock lasts until such children have ended or called `exec`.
//!
//! The last owner's direct writes may still be in flight when the lock is free. The replay of the
//! journals waits for them.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::disk::dirfd::OpenDirectory;
use crate::disk::fs::{self, File};
use crate::format::{clean_shutdown, root_files};
use crate::sys::process::Process;
use crate::sys::range_lock::{self, Access, Owner, Span};

/// The name of the lock's file in the data directory.
pub const LOCK_FILE: &str = root_files::LOCK;

const POSIX_SPAN: Span = Span { start: 0, length: 1 };
const OFD_START: i64 = POSIX_SPAN.start + POSIX_SPAN.length;
/// Linux gives out no process id above 2^22.
const PID_BITS: u32 = 23;

/// The lock of a data directory. Dropping it frees the lock, except in a forked child.
#[derive(Debug)]
pub struct DirectoryLock {
    directory: PathBuf,
    file: File,
    owner: Process,
    open_directory: Option<OpenDirectory>,
}

/// The reason why a directory can't be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The directory is locked already.
    #[error(
        "{}/.lock is held by {}: one process per directory; stop that one or use another directory",
        .directory.display(), describe_owner(*.pid)
    )]
    Locked {
        /// The data directory.
        directory: PathBuf,
        /// The owner's process id. It is 0 if the owner is on another machine or in another
        /// container, or is unknown for another reason.
        pid: u32,
    },
    /// The file can't be opened or locked.
    #[error("{}/.lock: {error}", .directory.display())]
    File {
        /// The data directory.
        directory: PathBuf,
        /// The error of the system call.
        error: io::Error,
    },
}

impl DirectoryLock {
    /// Takes the lock of an existing directory.
    ///
    /// # Errors
    /// [`LockError::Locked`] at once when another process, or this one, holds the lock.
    pub fn acquire(directory: &Path) -> Result<DirectoryLock, LockError> {
        let failed = |error| LockError::File { directory: directory.to_owned(), error };
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let file = fs::open_with(directory.join(LOCK_FILE), &options).map_err(failed)?;
        if !try_lock(&file).map_err(failed)? {
            let pid = conflicting_pid(&file, Access::Write).ok().flatten();
            return Err(locked_by(directory, pid.unwrap_or(0)));
        }
        let directory = directory.to_owned();
        Ok(DirectoryLock { directory, file, owner: Process::current(), open_directory: None })
    }

    /// Opens an existing directory and takes its lock. Until the lock is dropped, the disks and
    /// the broker reach this directory by this path, even if another directory takes its name.
    ///
    /// # Errors
    /// As [`DirectoryLock::acquire`].
    pub fn open(directory: &Path) -> Result<DirectoryLock, LockError> {
        let failed = |error| LockError::File { directory: directory.to_owned(), error };
        let Some(open_directory) = OpenDirectory::new(directory).map_err(failed)? else {
            return Err(locked_by(directory, std::process::id()));
        };
        let mut lock = DirectoryLock::acquire(directory)?;
        lock.open_directory = Some(open_directory);
        Ok(lock)
    }

    /// The directory's path.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Writes the marker of a clean shutdown, so that the next start recovers nothing.
    ///
    /// # Errors
    /// When the marker can't be written durably.
    pub fn mark_clean(&self, broker_epoch: i64) -> io::Result<()> {
        let marker = self.directory.join(clean_shutdown::FILE_NAME);
        fs::replace(&marker, ".tmp", clean_shutdown::print(broker_epoch).as_bytes())
    }

    /// Removes the marker of a clean shutdown, and returns whether it existed. Until the marker is
    /// written again, a stop counts as a crash.
    ///
    /// # Errors
    /// When the marker can't be removed, or its removal can't be made durable.
    pub fn take_clean_marker(&self) -> io::Result<bool> {
        match fs::remove_file(self.directory.join(clean_shutdown::FILE_NAME)) {
            Ok(()) => {
                fs::sync_directory(&self.directory)?;
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        if self.owner.is_current() {
            // If this fails, closing the file still frees the lock unless a child shares it.
            let _ = range_lock::unlock(self.file.as_fd(), Owner::OpenFile);
        }
    }
}

/// Returns the id of the process that holds an open lock file, as in [`LockError::Locked`]. This
/// takes no lock, so it keeps nobody from starting.
///
/// # Errors
/// Those of fcntl(2).
#[doc(hidden)]
pub fn owner(file: &File) -> io::Result<Option<u32>> {
    conflicting_pid(file, Access::Read)
}

/// Returns the process id that the length of an OFD lock stands for, or 0 if the process is in
/// another pid namespace.
#[doc(hidden)]
pub fn pid_in_length(length: i64) -> u32 {
    if length >> PID_BITS != i64::from(pid_namespace()) {
        return 0;
    }
    u32::try_from(length % (1 << PID_BITS)).unwrap_or(0)
}

fn describe_owner(pid: u32) -> String {
    match pid {
        0 => "a process in another container or on another host".to_owned(),
        _ => format!("process {pid}"),
    }
}

fn locked_by(directory: &Path, pid: u32) -> LockError {
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    LockError::Locked { directory, pid }
}

/// Takes both locks without waiting. Returns `false` if the file is locked already.
fn try_lock(file: &File) -> io::Result<bool> {
    if !range_lock::try_lock(file.as_fd(), Owner::Process, POSIX_SPAN)? {
        return Ok(false);
    }
    let length = (i64::from(pid_namespace()) << PID_BITS) | i64::from(std::process::id());
    match range_lock::try_lock(file.as_fd(), Owner::OpenFile, Span { start: OFD_START, length }) {
        // Some emulations of Linux have only POSIX locks.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(true),
        result => result,
    }
}

fn conflicting_pid(file: &File, access: Access) -> io::Result<Option<u32>> {
    for span in [POSIX_SPAN, Span::WHOLE_FILE] {
        if let Some(lock) = range_lock::conflict(file.as_fd(), access, span)? {
            return Ok(Some(lock.pid.unwrap_or_else(|| pid_in_length(lock.span.length))));
        }
    }
    Ok(None)
}

/// The number of this process's pid namespace, or 0 if `/proc` is not mounted.
fn pid_namespace() -> u32 {
    let inode = fs::metadata("/proc/self/ns/pid").map_or(0, |metadata| metadata.ino());
    u32::try_from(inode).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_holder_in_this_process_is_refused_until_the_first_is_gone() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let first = DirectoryLock::acquire(directory.path()).expect("nobody holds it");
        let second = DirectoryLock::acquire(directory.path());
        assert!(matches!(second, Err(LockError::Locked { pid, .. }) if pid == std::process::id()));
        drop(first);
        DirectoryLock::acquire(directory.path()).expect("the first is gone");
    }

    #[test]
    fn a_missing_directory_is_named() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let absent = directory.path().join("absent");
        let error = DirectoryLock::acquire(&absent).expect_err("there is no such directory");
        assert!(error.to_string().contains("absent/.lock"), "{error}");
    }
}
