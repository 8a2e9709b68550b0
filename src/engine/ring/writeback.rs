//! `sync_file_range`, which rustix lacks: for [`Writeback`](crate::disk::writeback::Writeback), and
//! for errors of the kernel's own writeback.

use std::fs::File;
use std::io;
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
        _ => Err(Errno::from_raw_os_error(errno_of(&io::Error::last_os_error()))),
    }
}

/// Waits for the pages of a file that are being written, and starts no write.
///
/// # Errors
/// A writeback of the file has failed, and nobody had heard of it. Files that are opened from now
/// on won't report it.
pub(crate) fn take_writeback_error(file: &File) -> io::Result<()> {
    // SAFETY: the call takes numbers only, and the borrow keeps the descriptor open.
    let result =
        unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WAIT_BEFORE) };
    let error = (result != 0).then(io::Error::last_os_error);
    // Any other error is the call's own, as for a pipe or under a seccomp filter.
    error
        .filter(|it| matches!(it.raw_os_error(), Some(libc::EIO | libc::ENOSPC)))
        .map_or(Ok(()), Err)
}
