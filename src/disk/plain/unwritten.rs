//! Reads of blocks whose first write has failed.
//!
//! The device has nothing of such a block, and after a remount it reads as zeros. Until then ext4
//! (Linux 7.3) fails the read with `EIO` once the page has left the page cache. Recovery would take
//! that for a bad sector, and keep the partition offline.

use std::ops::Range;
use std::os::fd::OwnedFd;

use super::{PlainDisk, read_at};
use crate::disk::aligned::whole_blocks;
use crate::disk::{BLOCK_BYTES, DiskError, errors};
use crate::units::{Position, u64_of, usize_of};

/// Tells whether no write to a range of a file has reached the device. It needs a system call that
/// only `ring` may make.
pub(crate) type IsUnwritten = fn(&OwnedFd, Range<u64>) -> bool;

impl PlainDisk {
    /// From now on such blocks read as zeros. That suits a recovery, which checks what it reads.
    pub(crate) fn read_unwritten_as_zeros(mut self, is_unwritten: IsUnwritten) -> PlainDisk {
        self.is_unwritten = Some(is_unwritten);
        self
    }
}

/// Fills `bytes` block by block. A failure says how many bytes came before it.
pub(super) fn read(
    file: &OwnedFd,
    at: Position,
    bytes: &mut [u8],
    is_unwritten: IsUnwritten,
) -> Result<(), (u64, DiskError)> {
    let mut done = 0;
    while done < bytes.len() {
        let from = at.0 + u64_of(done);
        let in_block = BLOCK_BYTES - usize_of(from - whole_blocks(from));
        let length = in_block.min(bytes.len() - done);
        let piece = &mut bytes[done..done + length];
        match read_at(file, Position(from), piece) {
            Ok(()) => {}
            Err((_, error))
                if error == errors::input_output()
                    && is_unwritten(file, from..from + u64_of(length)) =>
            {
                piece.fill(0);
            }
            Err((_, error)) => return Err((u64_of(done), error)),
        }
        done += length;
    }
    Ok(())
}
