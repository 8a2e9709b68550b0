//! The lock that a [`Step::Lock`](crate::disk::Step::Lock) takes.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::disk::{DiskError, errors};
use crate::sys::process::Process;

/// A lock of flock(2). Dropping it unlocks the file. Closing the file would not suffice, because a
/// forked child keeps the file open.
#[derive(Debug)]
pub(crate) struct FileLock {
    file: Arc<OwnedFd>,
    /// The process that is to unlock the file, if any.
    owner: Option<Process>,
}

impl FileLock {
    /// Waits for the lock. On a file system without such locks, this succeeds at once.
    pub fn acquire(file: Arc<OwnedFd>, is_exclusive: bool) -> Result<FileLock, DiskError> {
        let operation =
            if is_exclusive { FlockOperation::LockExclusive } else { FlockOperation::LockShared };
        match rustix::io::retry_on_intr(|| flock(&file, operation)) {
            Ok(()) => Ok(FileLock { file, owner: Some(Process::current()) }),
            Err(Errno::NOLCK | Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => {
                Ok(FileLock { file, owner: None })
            }
            Err(errno) => Err(errors::of_errno(errno)),
        }
    }

    /// Leaves the file locked until the kernel has closed it, as the end of the process would.
    pub fn abandon(mut self) {
        self.owner = None;
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        if self.owner.is_some_and(Process::is_current) {
            // If this fails, closing the file still frees the lock unless a child shares it.
            let _ = flock(&self.file, FlockOperation::Unlock);
        }
    }
}
