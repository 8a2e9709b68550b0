//! Reads and writes of blocks whose first write has failed.
//!
//! The device has nothing of such a block, and after a remount it reads as zeros. Until then ext4
//! (Linux 7.3) fails the read with `EIO` once the page has left the page cache. Recovery would take
//! that for a bad sector, and keep the partition offline.
//!
//! While the page is still cached, ext4 (Linux 6.18) has forgotten that its extent is unwritten.
//! Writing and syncing that page succeeds, and the block still reads as zeros afterwards.

use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::OwnedFd;

use rustix::fs::{Advice, fadvise, fdatasync, fstat};
use rustix::io::Errno;

use super::{PlainDisk, folio_bytes_max, read_at, write_at};
use crate::disk::aligned::whole_blocks;
use crate::disk::{BLOCK_BYTES, DiskError, errors};
use crate::logger;
use crate::units::{Position, u64_of, usize_of};

/// ext4 puts at most 2,048 blocks into a folio, which bounds a repair's memory with large pages.
const EXT4_FOLIO_BYTES_MAX: u64 = 8 << 20;

/// Questions about a range of a file. They need a system call that only `ring` may make.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extents {
    /// Whether no write to the range has reached the device.
    pub is_unwritten: fn(&OwnedFd, Range<u64>) -> bool,
    /// Whether a block of the range counts as unwritten even after its writeback.
    pub stays_unwritten: fn(&OwnedFd, Range<u64>) -> bool,
}

impl PlainDisk {
    /// From now on the blocks of a failed write read as zeros, and a write to them counts. That
    /// suits a recovery, which checks what it reads.
    pub(crate) fn for_recovery(mut self, extents: Extents) -> PlainDisk {
        self.extents = Some(extents);
        self
    }
}

/// Repeats a write with new pages if it has gone into pages that a failed write has left. Fails if
/// the kernel keeps those pages, as it does while a socket refers to them.
pub(super) fn replace_stale_pages(
    file: &OwnedFd,
    written: Range<u64>,
    extents: Extents,
    write_again: impl FnOnce() -> Result<(), DiskError>,
) -> Result<(), DiskError> {
    if !(extents.stays_unwritten)(file, written.clone()) {
        return Ok(());
    }
    let failed = |errno: Errno| errors::classify(errno.raw_os_error());
    let length = fstat(file).map_err(failed)?.st_size.unsigned_abs();
    let folio = folio_bytes_max().min(EXT4_FOLIO_BYTES_MAX);
    // The kernel drops only whole folios, whose other bytes may be nowhere but in the page cache.
    for start in (written.start - written.start % folio..written.end).step_by(usize_of(folio)) {
        let mut cached = vec![0; usize_of(folio.min(length.saturating_sub(start)))];
        read(file, Position(start), &mut cached, extents).map_err(|it| it.1)?;
        fadvise(file, start, NonZeroU64::new(folio), Advice::DontNeed).map_err(failed)?;
        // The zeros at the end may be the hole of a preallocated file.
        let used = cached.iter().rposition(|it| *it != 0).map_or(0, |last| last + 1);
        write_at(file, Position(start), &[&cached[..used]], u64::MAX).map_err(|it| it.1)?;
    }
    write_again()?;
    if !(extents.stays_unwritten)(file, written) {
        return Ok(());
    }
    // The sync names the cause if the disk still fails or is full.
    fdatasync(file).map_err(failed)?;
    logger::error!(
        "the kernel keeps the pages of a failed write, so records can't be written again. Start \
         again when the last server's connections have closed, or after a reboot"
    );
    Err(errors::input_output())
}

/// Fills `bytes` block by block. A failure says how many bytes came before it.
pub(super) fn read(
    file: &OwnedFd,
    at: Position,
    bytes: &mut [u8],
    extents: Extents,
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
                    && (extents.is_unwritten)(file, from..from + u64_of(length)) =>
            {
                piece.fill(0);
            }
            Err((_, error)) => return Err((u64_of(done), error)),
        }
        done += length;
    }
    Ok(())
}
