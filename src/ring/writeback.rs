//! The system call behind [`Writeback`](crate::disk::writeback::Writeback), which rustix lacks.

use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::io::{Errno, Result};

use crate::ring::setup::errno_of;

/// A [`SyncRange`](crate::disk::writeback::SyncRange).
///
/// # Errors
/// Those of `sync_file_range(2)`.
pub fn sync_range(file: &OwnedFd, range: Range<u64>, waits: bool) -> Result<()> {
    let wait = if waits { libc::SYNC_FILE_RANGE_WAIT_AFTER } else { 0 };
    // To the kernel a length of 0 is all the rest; without flags it does nothing.
    let flags = if range.is_empty() { 0 } else { libc::SYNC_FILE_RANGE_WRITE | wait };
    let [at, length] = [range.start, range.end - range.start].map(u64::cast_signed);
    // SAFETY: the call takes numbers only, and the borrow keeps the descriptor open.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), at, length, flags) } {
        0 => Ok(()),
        _ => Err(Errno::from_raw_os_error(errno_of(&std::io::Error::last_os_error()))),
    }
}
