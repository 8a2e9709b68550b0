//! Wraps `sync_file_range`, which rustix lacks. [`Writeback`](crate::disk::writeback::Writeback)
//! writes files back with that call. The call also reveals errors of the kernel's own writeback.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::io::{Errno, Result};

use crate::ring::setup::errno_of;

/// Starts the writeback of a range of a file, and waits for its end if `waits` is set. This
/// function is a [`SyncRange`](crate::disk::writeback::SyncRange).
///
/// # Errors
/// Those of `sync_file_range(2)`.
pub fn sync_range(file: &OwnedFd, range: Range<u64>, waits: bool) -> Result<()> {
    let flags = if range.is_empty() {
        // The kernel takes a length of 0 to mean the rest of the file. Without flags, the call
        // writes nothing.
        0
    } else if waits {
        libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER
    } else {
        libc::SYNC_FILE_RANGE_WRITE
    };
    let at = range.start.cast_signed();
    let length = (range.end - range.start).cast_signed();

    // SAFETY: the call takes numbers only, and the borrow keeps the descriptor open.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), at, length, flags) } {
        0 => Ok(()),
        _ => Err(Errno::from_raw_os_error(errno_of(&io::Error::last_os_error()))),
    }
}

/// Waits for the pages of a file that are being written, and starts no write.
///
/// # Errors
/// A writeback of the file has failed, and the kernel had not reported that to anybody yet.
/// Descriptors that are opened from now on won't report the failure.
pub(crate) fn take_writeback_error(file: &File) -> io::Result<()> {
    // SAFETY: the call takes numbers only, and the borrow keeps the descriptor open.
    let result =
        unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WAIT_BEFORE) };
    if result == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::EIO | libc::ENOSPC) => Err(error),
        // Any other error means that the call itself was refused, as it is for a pipe or under a
        // seccomp filter.
        _ => Ok(()),
    }
}
