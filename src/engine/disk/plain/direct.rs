//! Carries out [`Step::WriteDirect`](crate::disk::Step::WriteDirect) with ordinary system calls.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::{PlainDisk, StepError, open_place, parts_bytes, write_at};
use crate::disk::dirfd::Inode;
use crate::disk::plan::Blocks;
use crate::disk::{DiskError, Place};
use crate::units::Position;

impl PlainDisk {
    /// Carries out direct writes with `O_DIRECT` from now on, not through the page cache. They wait
    /// for the device, so after [`PlainDisk::work_in_background`] the thread pool runs them.
    pub fn write_directly(&mut self) {
        self.direct_bytes.get_or_insert_default();
    }

    /// The number of bytes that direct writes have written with `O_DIRECT`.
    pub fn direct_bytes(&self) -> u64 {
        self.direct_bytes.as_ref().map_or(0, |count| count.load(Ordering::Relaxed))
    }
}

/// Writes `parts` to `place` with `O_DIRECT`, and adds the written bytes to `direct_bytes`.
///
/// If direct I/O is refused, or `place` names another file by now, all of `parts` is written to
/// `file` through the page cache.
pub(super) fn write(
    file: &OwnedFd,
    place: &Place,
    at: Position,
    parts: &Blocks,
    direct_bytes: &AtomicU64,
) -> Result<(), StepError> {
    if let Some(direct_file) = reopen_direct(file, place) {
        let refusal = DiskError::Io(Errno::INVAL.raw_os_error());
        match write_at(&direct_file, at, parts, u64::MAX) {
            Ok(()) => {
                direct_bytes.fetch_add(parts_bytes(parts), Ordering::Relaxed);
                return Ok(());
            }
            Err(failure) if failure.error == refusal => {}
            Err(failure) => {
                direct_bytes.fetch_add(failure.bytes_done, Ordering::Relaxed);
                return Err(failure);
            }
        }
    }
    write_at(file, at, parts, u64::MAX)
}

/// Opens `place` with `O_DIRECT`. Returns `None` if that fails, or yields another file than `file`.
pub(super) fn reopen_direct(file: &OwnedFd, place: &Place) -> Option<OwnedFd> {
    let direct_file = open_place(place, OFlags::DIRECT).ok()?;
    let is_same_file = Inode::of(&direct_file).ok()? == Inode::of(file).ok()?;
    is_same_file.then_some(direct_file)
}
