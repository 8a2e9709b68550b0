//! [`Step::WriteDirect`](crate::disk::Step::WriteDirect) with ordinary system calls.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::{PlainDisk, open_place, parts_bytes, write_at};
use crate::disk::dirfd::Inode;
use crate::disk::plan::Blocks;
use crate::disk::{DiskError, Place};
use crate::units::Position;

impl PlainDisk {
    /// Carries out direct writes with `O_DIRECT` from now on, not through the page cache. They wait
    /// for the device, so after [`PlainDisk::work_in_background`] the pool makes them.
    pub fn write_directly(&mut self) {
        self.direct_bytes.get_or_insert_default();
    }

    /// How many bytes were written with `O_DIRECT` by those steps.
    pub fn direct_bytes(&self) -> u64 {
        self.direct_bytes.as_ref().map_or(0, |count| count.load(Ordering::Relaxed))
    }
}

/// Writes to `place` with `O_DIRECT` and adds the bytes to `count`. If that is refused, or `place`
/// is another file by now, writes all of them to `file`. A failure says how many bytes were written
/// before it.
pub(super) fn write(
    file: &OwnedFd,
    place: &Place,
    at: Position,
    parts: &Blocks,
    count: &AtomicU64,
) -> Result<(), (u64, DiskError)> {
    let is_same = |it: &OwnedFd| Inode::of(it).is_ok_and(|it| Inode::of(file) == Ok(it));
    let direct = open_place(place, OFlags::DIRECT).ok().filter(is_same);
    let direct = direct.map(|it| write_at(&it, at, parts, u64::MAX));
    let refused = DiskError::Io(Errno::INVAL.raw_os_error());
    match direct {
        Some(Ok(())) => {
            count.fetch_add(parts_bytes(parts), Ordering::Relaxed);
            Ok(())
        }
        Some(Err((done, error))) if error != refused => {
            count.fetch_add(done, Ordering::Relaxed);
            Err((done, error))
        }
        Some(Err(_)) | None => write_at(file, at, parts, u64::MAX),
    }
}
