//! Reads and writes of blocks whose first write has failed.
//!
//! Such a block lies in an *unwritten* extent: it is allocated, but the device has no data for it.
//! After a remount it reads as zeros. Until then, ext4 misbehaves in two ways:
//!
//! - Once the page has left the page cache, ext4 (Linux 7.3) fails a read with `EIO`. Recovery
//!   would take that for a bad sector, and keep the partition offline.
//! - While the page is still cached, ext4 (Linux 6.18) has forgotten that its extent is unwritten.
//!   Writing and syncing that *stale* page succeeds, but the block still reads as zeros afterwards.

use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::OwnedFd;

use super::{PlainDisk, StepError, folio_bytes_max, read_at, write_at};
use crate::disk::aligned::whole_blocks;
use crate::disk::{BLOCK_BYTES, DiskError, errors};
use crate::logger;
use crate::units::{Position, u64_of, usize_of};
use rustix::fs::{Advice, fadvise, fdatasync, fstat};

/// ext4 puts at most 2,048 blocks into a folio, which bounds a repair's memory with large pages.
const EXT4_FOLIO_BYTES_MAX: u64 = 8 << 20;

/// Functions that query the extents of a range of a file. They are passed in, because they need a
/// system call that only `ring` may make.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extents {
    /// Whether no write to the range has reached the device.
    pub is_unwritten: fn(&OwnedFd, Range<u64>) -> bool,
    /// Whether a block of the range counts as unwritten even after its writeback.
    pub stays_unwritten: fn(&OwnedFd, Range<u64>) -> bool,
}

impl PlainDisk {
    /// Makes the blocks of a failed write read as zeros, and makes new writes to them reach the
    /// device. That suits a recovery, which validates the bytes that it reads.
    pub(crate) fn for_recovery(mut self, extents: Extents) -> PlainDisk {
        self.extents = Some(extents);
        self
    }
}

/// If a write has gone into stale pages, evicts those pages and repeats the write. Fails if the
/// kernel keeps the pages, as it does while a socket refers to them.
pub(super) fn replace_stale_pages(
    file: &OwnedFd,
    written: Range<u64>,
    extents: Extents,
    write_again: impl FnOnce() -> Result<(), DiskError>,
) -> Result<(), DiskError> {
    if !(extents.stays_unwritten)(file, written.clone()) {
        return Ok(());
    }
    let file_length = fstat(file).map_err(errors::of_errno)?.st_size.unsigned_abs();

    // The kernel drops only whole folios, whose other bytes may be nowhere but in the page cache.
    // So each folio is read before it is dropped, and is written again afterwards.
    let folio_bytes = folio_bytes_max().min(EXT4_FOLIO_BYTES_MAX);
    let first_folio_start = written.start - written.start % folio_bytes;
    for start in (first_folio_start..written.end).step_by(usize_of(folio_bytes)) {
        let length = folio_bytes.min(file_length.saturating_sub(start));
        let mut contents = vec![0; usize_of(length)];
        read(file, Position(start), &mut contents, extents).map_err(|failure| failure.error)?;
        fadvise(file, start, NonZeroU64::new(folio_bytes), Advice::DontNeed)
            .map_err(errors::of_errno)?;
        // The zeros at the end are left out, because they may be the hole of a preallocated file.
        let data_end = contents.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        write_at(file, Position(start), &[&contents[..data_end]], u64::MAX)
            .map_err(|failure| failure.error)?;
    }

    write_again()?;
    if !(extents.stays_unwritten)(file, written) {
        return Ok(());
    }
    // If the disk still fails or is full, the sync's error reports that cause.
    fdatasync(file).map_err(errors::of_errno)?;
    logger::error!(
        "the kernel keeps the pages of a failed write, so records can't be written again. Start \
         again when the last server's connections have closed, or after a reboot"
    );
    Err(errors::input_output())
}

/// Fills `bytes` block by block. A block that fails because it is unwritten reads as zeros.
pub(super) fn read(
    file: &OwnedFd,
    at: Position,
    bytes: &mut [u8],
    extents: Extents,
) -> Result<(), StepError> {
    let mut done = 0;
    while done < bytes.len() {
        let start = at.0 + u64_of(done);
        let left_in_block = BLOCK_BYTES - usize_of(start - whole_blocks(start));
        let length = left_in_block.min(bytes.len() - done);
        let piece = &mut bytes[done..done + length];
        if let Err(StepError { error, .. }) = read_at(file, Position(start), piece) {
            let is_unwritten = error == errors::input_output()
                && (extents.is_unwritten)(file, start..start + u64_of(length));
            if !is_unwritten {
                return Err(StepError { bytes_done: u64_of(done), error });
            }
            piece.fill(0);
        }
        done += length;
    }
    Ok(())
}
