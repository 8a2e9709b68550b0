//! The free space of a file system. All calls here may block.

use std::io;
use std::path::Path;

use rustix::fs::{FallocateFlags, OFlags, StatVfs, fallocate};

use crate::disk::{DiskError, errors, fs};
use crate::units::{ByteCount, Position};

/// With less free space than this, the disk counts as full.
pub(super) const FREE_BYTES_MIN: u64 = 2 << 20;

/// The cause and the remedy for an operator, if [`lacks_only_inodes`] holds.
pub const NO_INODES: &str =
    "the file system has free space, but no free inodes (see df -i); delete some files on it";

pub(super) struct DiskSpace {
    pub free_bytes: u64,
    pub disk_bytes: u64,
}

impl DiskSpace {
    /// A file system that tells no size counts as endless.
    pub fn of(root: &Path) -> DiskSpace {
        match fs::statvfs(root) {
            Ok(stats) if 0 < stats.f_blocks => DiskSpace {
                free_bytes: available_bytes(&stats),
                disk_bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
            },
            _ => DiskSpace { free_bytes: u64::MAX, disk_bytes: 0 },
        }
    }
}

/// Gives a file the blocks of a range without changing its length or its bytes, so that a later
/// write there needs no free space.
///
/// Returns `false` if there is no room for the blocks. Any other failure counts as success, because
/// the write itself will show whether that failure matters.
pub fn allocate_ahead(path: &Path, at: Position, bytes: ByteCount) -> bool {
    let result = fs::open_flags(path, OFlags::WRONLY)
        .and_then(|file| fallocate(file, FallocateFlags::KEEP_SIZE, at.0, bytes.0));
    match result {
        Ok(()) => true,
        Err(errno) => !is_out_of_space(&errno.into()),
    }
}

/// The size of a directory's file system, if that tells one.
pub fn disk_bytes(directory: &Path) -> Option<ByteCount> {
    let DiskSpace { disk_bytes, .. } = DiskSpace::of(directory);
    (0 < disk_bytes).then_some(ByteCount(disk_bytes))
}

/// Whether the file system has free blocks but no free inode. The kernel reports that as `ENOSPC`
/// too, but more free blocks would not help.
pub fn lacks_only_inodes(directory: &Path) -> bool {
    let Ok(stats) = fs::statvfs(directory) else { return false };
    let lacks_inodes = 0 < stats.f_files && stats.f_ffree == 0;
    lacks_inodes && FREE_BYTES_MIN <= available_bytes(&stats)
}

/// Whether a directory's file system has too little free space for any reserve.
pub(crate) fn is_full(root: &Path) -> bool {
    DiskSpace::of(root).free_bytes < FREE_BYTES_MIN
}

pub(super) fn is_out_of_space(error: &io::Error) -> bool {
    errors::of_io(error) == Some(DiskError::NoSpace)
}

/// The free space for a reserve. A file system that cannot tell has none.
pub(super) fn free_bytes(root: &Path) -> u64 {
    fs::statvfs(root).map_or(0, |stats| available_bytes(&stats))
}

/// The free space, with the part that only root may use.
pub(super) fn unused_bytes(root: &Path) -> u64 {
    fs::statvfs(root).map_or(0, |stats| stats.f_bfree.saturating_mul(stats.f_frsize))
}

fn available_bytes(stats: &StatVfs) -> u64 {
    stats.f_bavail.saturating_mul(stats.f_frsize)
}
