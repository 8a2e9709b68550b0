//! Finds the end of the data in a sparse file. A segment with `preallocate=true` has its full
//! length from the start, and everything after its records is a hole.

use std::os::fd::AsFd;

use rustix::fs::{SeekFrom, fstat, seek};
use rustix::io::{Errno, Result};

/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;
/// A sparse copy of a segment also has holes between its records. After this many holes the search
/// ends, and the rest of the file counts as data.
const HOLES_MAX: usize = 1_024;

/// Whether a file with this `st_size` and `st_blocks` takes less space than it is long.
pub fn is_sparse(length: u64, sectors: u64) -> bool {
    sectors.saturating_mul(SECTOR_BYTES) < length
}

/// Returns the start of the hole at the end of a file, or `from` if that is later. The result is
/// accurate to a block. It is `None` if the file ends in data, or the file system doesn't tell.
///
/// The search changes the descriptor's seek position.
pub fn trailing_hole(file: impl AsFd, from: u64) -> Option<u64> {
    let stat = fstat(&file).ok()?;
    let length = u64::try_from(stat.st_size).ok()?;
    let sectors = u64::try_from(stat.st_blocks).ok()?;
    if !is_sparse(length, sectors) {
        return None;
    }
    let end_of_next_data = |at| -> Result<u64> {
        let data = seek(&file, SeekFrom::Data(at))?;
        seek(&file, SeekFrom::Hole(data))
    };
    let mut at = from;
    for _ in 0..HOLES_MAX {
        match end_of_next_data(at) {
            Ok(hole) => at = hole,
            // No data follows.
            Err(Errno::NXIO) => return (at < length).then_some(at),
            Err(_) => return None,
        }
    }
    None
}
