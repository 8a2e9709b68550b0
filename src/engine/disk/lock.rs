//! The lock on a data directory's `.lock` file, which admits one process at a time.
//!
//! It is a POSIX write lock on the whole file. Java's `FileChannel.tryLock` takes the same lock, so
//! a Kafka broker and this broker keep each other out. The kernel frees the lock however the
//! process ends, and the file is never removed.
//!
//! The last holder's direct writes may still be in flight when the lock is free. The replay of the
//! journals waits for them.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::FlockOperation;
use rustix::io::Errno;
use rustix::process::{Flock, FlockType};

use crate::disk::dirfd::OpenDirectory;
use crate::disk::fs::{self, File};
use crate::format::{clean_shutdown, root_files};

/// The name of the lock's file in the data directory.
pub const LOCK_FILE: &str = root_files::LOCK;

/// The directories that this process has locked. The set is needed because a POSIX lock doesn't
/// keep a process from locking the same file again.
static LOCKED_DIRECTORIES: Mutex<BTreeSet<DirectoryId>> = Mutex::new(BTreeSet::new());

/// Identifies a directory. A path would not do, since a bind mount gives a directory a second one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct DirectoryId {
    device: u64,
    inode: u64,
}

/// The lock of a data directory. Dropping it frees the lock.
#[derive(Debug)]
pub struct DirectoryLock {
    directory: PathBuf,
    // Closing any descriptor of the file frees a POSIX lock, so this one stays open.
    _file: File,
    // The claim must be dropped after the file. Otherwise another thread could take the lock in
    // between, and closing the file would free that thread's lock.
    _claim: Claim,
    open_directory: Option<OpenDirectory>,
}

/// Owns an entry of [`LOCKED_DIRECTORIES`], and removes it when dropped.
#[derive(Debug)]
struct Claim {
    id: DirectoryId,
}

/// The reason why a directory can't be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// The directory is locked already.
    #[error(
        "{}/.lock is held by process {pid}: one process per directory; stop that one or use \
         another directory", .directory.display()
    )]
    Held {
        /// The data directory.
        directory: PathBuf,
        /// The holder's process id. It is 0 if the holder is on another machine or in another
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
    /// [`LockError::Held`] at once when another process, or this one, holds the lock.
    pub fn acquire(directory: &Path) -> Result<DirectoryLock, LockError> {
        let failed = |error| LockError::File { directory: directory.to_owned(), error };
        let metadata = fs::metadata(directory).map_err(failed)?;
        let id = DirectoryId { device: metadata.dev(), inode: metadata.ino() };
        let is_new = locked_directories().insert(id);
        if !is_new {
            return Err(held_by(directory, std::process::id()));
        }

        let claim = Claim { id };
        let file = open_and_lock(directory)?;
        Ok(DirectoryLock {
            directory: directory.to_owned(),
            _file: file,
            _claim: claim,
            open_directory: None,
        })
    }

    /// Opens an existing directory and takes its lock. Until the lock is dropped, the disks and
    /// the broker reach this directory by this path, even if another directory takes its name.
    ///
    /// # Errors
    /// As [`DirectoryLock::acquire`].
    pub fn open(directory: &Path) -> Result<DirectoryLock, LockError> {
        let failed = |error| LockError::File { directory: directory.to_owned(), error };
        let Some(open_directory) = OpenDirectory::new(directory).map_err(failed)? else {
            return Err(held_by(directory, std::process::id()));
        };
        let mut lock = DirectoryLock::acquire(directory)?;
        lock.open_directory = Some(open_directory);
        Ok(lock)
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

impl Drop for Claim {
    fn drop(&mut self) {
        locked_directories().remove(&self.id);
    }
}

fn locked_directories() -> MutexGuard<'static, BTreeSet<DirectoryId>> {
    LOCKED_DIRECTORIES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn held_by(directory: &Path, pid: u32) -> LockError {
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    LockError::Held { directory, pid }
}

/// Opens or creates a directory's lock file, and locks it without waiting.
fn open_and_lock(directory: &Path) -> Result<File, LockError> {
    let failed = |error| LockError::File { directory: directory.to_owned(), error };
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    let file = fs::open_with(directory.join(LOCK_FILE), &options).map_err(failed)?;
    match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(Errno::ACCESS | Errno::AGAIN) => Err(held_by(directory, holder_pid(&file))),
        Err(error) => Err(failed(error.into())),
    }
}

/// The id of the process that holds the file's lock, or 0 if the kernel doesn't tell.
fn holder_pid(file: &File) -> u32 {
    let write_lock = Flock::from(FlockType::WriteLock);
    let Ok(Some(conflict)) = rustix::process::fcntl_getlk(file, &write_lock) else { return 0 };
    let Some(pid) = conflict.pid else { return 0 };
    u32::try_from(pid.as_raw_pid()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_holder_in_this_process_is_refused_until_the_first_is_gone() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let first = DirectoryLock::acquire(directory.path()).expect("nobody holds it");
        let second = DirectoryLock::acquire(directory.path());
        assert!(matches!(second, Err(LockError::Held { pid, .. }) if pid == std::process::id()));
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
