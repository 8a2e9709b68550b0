//! One process per data directory: the lock on its `.lock` file.
//!
//! The lock is the one that Java's `FileChannel.tryLock` takes, a POSIX write lock on the whole
//! file, so that a Kafka broker and this one keep each other out. It belongs to the process: the
//! kernel frees it however the process ends, and the file itself stays where it is. A free lock
//! does not say that the last holder's direct writes are over: the replay of the journals waits for
//! those.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::fs::FlockOperation;
use rustix::io::Errno;
use rustix::process::{Flock, FlockType};

use crate::disk::dirfd::OpenDirectory;
use crate::disk::fs::{self, File};
use crate::format::{clean_shutdown, root_files};

/// The lock's file in the data directory.
pub const LOCK_FILE: &str = root_files::LOCK;

/// Directories that this process holds: the kernel's lock doesn't keep a process from itself. By
/// device and inode, since a bind mount gives a directory a second path.
static HELD: Mutex<BTreeSet<(u64, u64)>> = Mutex::new(BTreeSet::new());

/// The lock, held until it is dropped.
#[derive(Debug)]
pub struct DirectoryLock {
    directory: PathBuf,
    // Closing any descriptor of the file frees a POSIX lock, so this one stays open.
    _file: File,
    // Dropped after the file, whose closing would free the next holder's lock.
    _claim: Claim,
    open: Option<OpenDirectory>,
}

/// An entry of [`HELD`].
#[derive(Debug)]
struct Claim((u64, u64));

/// Why the lock can't be had.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process has it.
    #[error(
        "{}/.lock is held by process {pid}: one process per directory; stop that one or use \
         another directory", .directory.display()
    )]
    Held {
        /// The data directory.
        directory: PathBuf,
        /// Who holds it; 0 when it can't be told (another machine or container).
        pid: u32,
    },
    /// The file can't be opened or locked.
    #[error("{}/.lock: {error}", .directory.display())]
    File {
        /// The data directory.
        directory: PathBuf,
        /// What the system said.
        error: io::Error,
    },
}

impl DirectoryLock {
    /// Takes the lock of an existing directory.
    ///
    /// # Errors
    /// [`LockError::Held`] at once when another process, or this one, has it.
    pub fn acquire(directory: &Path) -> Result<DirectoryLock, LockError> {
        let failed = |error| LockError::File { directory: directory.to_owned(), error };
        let found = fs::metadata(directory).map_err(failed)?;
        let inode = (found.dev(), found.ino());
        if !held().insert(inode) {
            return Err(held_by(directory, std::process::id()));
        }
        let claim = Claim(inode);
        let directory = directory.to_owned();
        Ok(DirectoryLock { _file: lock(&directory)?, directory, _claim: claim, open: None })
    }

    /// Opens an existing directory and takes its lock. Until the lock is dropped, the disks and
    /// the broker reach this directory by this path, even if another directory takes its name.
    ///
    /// # Errors
    /// As [`DirectoryLock::acquire`].
    pub fn open(directory: &Path) -> Result<DirectoryLock, LockError> {
        let failed = |error| LockError::File { directory: directory.to_owned(), error };
        let open = OpenDirectory::new(directory).map_err(failed)?;
        let open = open.ok_or_else(|| held_by(directory, std::process::id()))?;
        let mut lock = DirectoryLock::acquire(directory)?;
        lock.open.replace(open);
        Ok(lock)
    }

    /// Takes away what says that the last server stopped in order, and says whether it was there:
    /// from here on a stop counts as a crash, until somebody puts it back.
    ///
    /// # Errors
    /// When it can't be removed, or not durably.
    pub fn take_clean_marker(&self) -> io::Result<bool> {
        match fs::remove_file(self.directory.join(clean_shutdown::FILE_NAME)) {
            Ok(()) => fs::open(&self.directory)?.sync_all().map(|()| true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        held().remove(&self.0);
    }
}

fn held() -> std::sync::MutexGuard<'static, BTreeSet<(u64, u64)>> {
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}

fn held_by(directory: &Path, pid: u32) -> LockError {
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    LockError::Held { directory, pid }
}

fn lock(directory: &Path) -> Result<File, LockError> {
    let failed = |error| LockError::File { directory: directory.to_owned(), error };
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    let file = fs::open_with(directory.join(LOCK_FILE), &options).map_err(failed)?;
    match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(Errno::ACCESS | Errno::AGAIN) => Err(held_by(directory, holder(&file))),
        Err(error) => Err(failed(error.into())),
    }
}

/// The process that holds the file's lock; 0 when the system doesn't say.
fn holder(file: &File) -> u32 {
    let wanted = Flock::from(FlockType::WriteLock);
    let found = rustix::process::fcntl_getlk(file, &wanted).ok().flatten();
    let pid = found.and_then(|lock| lock.pid).map_or(0, |pid| pid.as_raw_pid());
    u32::try_from(pid).unwrap_or(0)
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
