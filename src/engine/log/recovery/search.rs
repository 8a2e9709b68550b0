//! Searches for a valid batch after invalid bytes, which distinguishes damage from a torn tail.

use super::files::Files;
use super::report::OpenError;
use super::walk::{WINDOW_BYTES, Window};
use crate::format::batch::{self, BatchHeader};
use crate::format::scan::are_zeros;
use crate::format::{legacy, stored};
use crate::log::segment::relative;
use crate::units::{ByteCount, Offset, Position, byte_count, u64_of, usize_of};

/// The unit in which a disk writes, and so the unit in which a write tears.
const SECTOR_BYTES: u64 = 512;

/// The fewest zeros that prove a lost write: the length of a base offset.
const PROOF_BYTES_MIN: u64 = 8;

/// The bounds of a search for the next valid batch.
pub(super) struct Search {
    pub base: Offset,
    /// The offset after the last valid batch. A batch after the damage must begin above it.
    pub next: Offset,
    /// The offset before which a batch must end.
    pub limit: Offset,
    /// The position at which the invalid bytes begin.
    pub from: Position,
    pub unpacked_max: ByteCount,
}

/// The batches that a search found after invalid bytes.
#[derive(Default)]
pub(super) struct Following {
    /// The position and base offset of the first valid batch that continues the segment.
    pub batch: Option<(Position, Offset)>,
    /// Whether a valid batch was found whose offsets do not fit. Its records may still matter.
    pub has_misfit: bool,
}

impl Search {
    pub fn run(&self, files: &mut Files<'_>, window: &mut Window) -> Result<Following, OpenError> {
        let has_misfit = window.whole_batch(files, self.from)?.is_some();
        let mut at = self.from;
        let mut following = Following { batch: None, has_misfit };
        while following.batch.is_none() && at + byte_count(legacy::BYTES_MIN) <= window.length {
            let least = u64_of(batch::HEADER_BYTES);
            let left = (window.length - at).0;
            let bytes = window.get(files, at, least, WINDOW_BYTES)?;
            let is_end = u64_of(bytes.len()) == left;
            let shortest = if is_end { legacy::BYTES_MIN } else { batch::HEADER_BYTES };
            let places = bytes.len() - shortest + 1;
            let found = (0..if are_zeros(bytes) { 0 } else { places }).find_map(|place| {
                let header = candidate(&bytes[place..], left - u64_of(place))?;
                // Random bytes often look like an old message's short header, so its offset must
                // fit.
                let is_news = !following.has_misfit && !legacy::is_at(&bytes[place..]);
                (is_news || self.fits(&header)).then_some((at + byte_count(place), header))
            });
            let Some((place, header)) = found else {
                at += byte_count(places);
                continue;
            };
            let is_displaced =
                place == self.from && window.is_displaced(files, place, &header, self.next)?;
            if !is_displaced && window.is_crc_right(files, place, &header)? {
                let header = self.with_first_offset(files, window, place, header)?;
                following.batch = Some(place).zip(header.base()).filter(|_| self.fits(&header));
                following.has_misfit |= following.batch.is_none();
            }
            at = place + ByteCount(1);
        }
        Ok(following)
    }

    /// Fills in the first offset of a compressed message of format 0 or 1, whose header has only
    /// the last offset.
    fn with_first_offset(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        at: Position,
        header: BatchHeader,
    ) -> Result<BatchHeader, OpenError> {
        if !window.is_legacy(files, at)? || self.unpacked_max < header.size {
            return Ok(header);
        }
        let bytes = &window.get(files, at, header.size.0, 0)?[..usize_of(header.size.0)];
        Ok(stored::unpack(&header, bytes, self.unpacked_max).map_or(header, |(whole, _)| whole))
    }

    fn fits(&self, header: &BatchHeader) -> bool {
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return false };
        // `next` itself is excluded, since the damaged bytes held at least one offset. No checksum
        // covers the base offset, which reads 0 when its sector was lost.
        self.next < first && last < self.limit && relative(self.base, first).is_some()
    }
}

/// Decodes a header, if it is plausible enough to justify computing the batch's checksum.
fn candidate(bytes: &[u8], left: u64) -> Option<BatchHeader> {
    if batch::MAGIC_V2.unsigned_abs() < bytes[legacy::CRC_FROM] {
        return None;
    }
    let header = stored::header(bytes).ok()?;
    let has_offsets =
        (0..=header.last_offset_delta.saturating_add(1)).contains(&header.record_count);
    let is_plausible = header.size.0 <= left && has_offsets && header.codec().is_ok();
    is_plausible.then_some(header)
}

/// Whether `[from, to)` looks like a write that never reached the device, rather than like damage.
/// That is so if a whole sector is zeros, or the first sector is zeros from `from` on. Fewer zeros
/// than a base offset has bytes prove nothing, since that field is mostly zeros anyway.
///
/// Zeros from one batch exactly to the next also count, even within one sector, because damage does
/// not follow batch boundaries.
pub(super) fn is_lost_write(
    files: &mut Files<'_>,
    window: &mut Window,
    from: Position,
    to: Position,
) -> Result<bool, OpenError> {
    let mut at = from;
    while at < to {
        let end = Position((at.0 + 1).next_multiple_of(SECTOR_BYTES));
        // The next batch may begin in the sector's last bytes, with zeros.
        if from < at && end.0 >= to.0 + PROOF_BYTES_MIN {
            return Ok(false);
        }
        let length = (end.min(to) - at).0;
        let bytes = window.get(files, at, length, WINDOW_BYTES)?;
        let is_empty = bytes[..usize_of(length)].iter().all(|byte| *byte == 0);
        if is_empty && length >= PROOF_BYTES_MIN {
            return Ok(true);
        }
        at = end;
    }
    Ok(false)
}
