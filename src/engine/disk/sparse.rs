//! Where the data of a file ends. A segment with `preallocate=true` has its full length from the
//! start, and all of it after the records is a hole.

use std::os::fd::AsFd;

use rustix::fs::{SeekFrom, fstat, seek};
use rustix::io::{Errno, Result};

/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;
/// A sparse copy has holes between its records too. After so many the rest counts as data.
const HOLES_MAX: usize = 1_024;

/// Whether a file with this `st_size` and `st_blocks` takes less space than it is long.
pub fn is_sparse(length: u64, sectors: u64) -> bool {
    sectors.saturating_mul(SECTOR_BYTES) < length
}

/// Where the hole at the end of a file begins, to the block, and no earlier than `from`. `None` if
/// the file ends in data, or the file system doesn't tell. Moves the file's offset.
pub fn trailing_hole(file: impl AsFd, from: u64) -> Option<u64> {
    let stat = fstat(&file).ok()?;
    let length = u64::try_from(stat.st_size).ok()?;
    if !is_sparse(length, u64::try_from(stat.st_blocks).ok()?) {
        return None;
    }
    let next_hole = |at| -> Result<u64> {
        let data = seek(&file, SeekFrom::Data(at))?;
        seek(&file, SeekFrom::Hole(data))
    };
    let mut at = from;
    for _ in 0..HOLES_MAX {
        match next_hole(at) {
            Ok(hole) => at = hole,
            Err(Errno::NXIO) => return (at < length).then_some(at),
            Err(_) => return None,
        }
    }
    None
}
