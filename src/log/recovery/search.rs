//! Looks for a valid batch behind bytes that are none: tells a torn tail from damage.

use super::files::Files;
use super::report::OpenError;
use super::walk::{WINDOW_BYTES, Window, are_zeros};
use crate::format::batch::{self, BatchHeader};
use crate::format::{legacy, stored};
use crate::log::segment::relative;
use crate::units::{ByteCount, Offset, Position, byte_count, u64_of, usize_of};

/// How a disk writes, and so how a write tears.
const SECTOR_BYTES: u64 = 512;

/// Length of a base offset.
const PROOF_BYTES_MIN: u64 = 8;

/// What is looked for.
pub(super) struct Search {
    pub base: Offset,
    /// First offset that isn't in front of the damage; a batch behind it has a later one.
    pub next: Offset,
    /// First offset that it may not have any more.
    pub limit: Offset,
    /// Where the bytes that are no batch begin.
    pub from: Position,
    pub unpacked_max: ByteCount,
}

/// What stands behind bytes that are no batch of the segment.
#[derive(Default)]
pub(super) struct Behind {
    /// Start and first offset of the first valid batch that goes on with the segment.
    pub batch: Option<(Position, Offset)>,
    /// Whether there is a whole batch whose offsets don't: somebody's records all the same.
    pub has_misfit: bool,
}

impl Search {
    pub fn run(&self, files: &mut Files<'_>, window: &mut Window) -> Result<Behind, OpenError> {
        let has_misfit = window.whole_batch(files, self.from)?.is_some();
        let (mut at, mut behind) = (self.from, Behind { batch: None, has_misfit });
        while behind.batch.is_none() && at + byte_count(legacy::BYTES_MIN) <= window.length {
            let (least, left) = (u64_of(batch::HEADER_BYTES), (window.length - at).0);
            let bytes = window.get(files, at, least, WINDOW_BYTES)?;
            let is_end = u64_of(bytes.len()) == left;
            let shortest = if is_end { legacy::BYTES_MIN } else { batch::HEADER_BYTES };
            let places = bytes.len() - shortest + 1;
            let found = (0..if are_zeros(bytes) { 0 } else { places }).find_map(|place| {
                let header = candidate(&bytes[place..], left - u64_of(place))?;
                // Much looks like the few fields of an old message: only its offset tells.
                let is_news = !behind.has_misfit && !legacy::is_at(&bytes[place..]);
                (is_news || self.fits(&header)).then_some((at + byte_count(place), header))
            });
            let Some((place, header)) = found else {
                at += byte_count(places);
                continue;
            };
            let is_displaced =
                place == self.from && window.is_displaced(files, (place, &header), self.next)?;
            if !is_displaced && window.is_crc_right(files, place, &header)? {
                let header = self.with_first_offset(files, window, (place, header))?;
                behind.batch = Some(place).zip(header.base()).filter(|_| self.fits(&header));
                behind.has_misfit |= behind.batch.is_none();
            }
            at = place + ByteCount(1);
        }
        Ok(behind)
    }

    /// A packed message of an old format says its last offset only.
    fn with_first_offset(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        (at, header): (Position, BatchHeader),
    ) -> Result<BatchHeader, OpenError> {
        if !window.is_legacy(files, at)? || self.unpacked_max < header.size {
            return Ok(header);
        }
        let bytes = &window.get(files, at, header.size.0, 0)?[..usize_of(header.size.0)];
        Ok(stored::unpack(&header, bytes, self.unpacked_max).map_or(header, |(whole, _)| whole))
    }

    fn fits(&self, header: &BatchHeader) -> bool {
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return false };
        // Not the next offset itself: what is damaged in front of it had one. The base offset is
        // not covered by the checksum, and reads 0 when its sector was lost.
        self.next < first && last < self.limit && relative(self.base, first).is_some()
    }
}

/// A header that is worth its checksum.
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

/// Whether `[from, to)` looks like a write that never reached the device, and not like damage to
/// one that did: a whole sector of it is empty, or the part of the first sector behind what was
/// synced before. A part shorter than a base offset proves nothing: that is mostly zeros anyway.
///
/// So do zeros from one batch exactly to the next, however few: damage knows no batch boundaries.
pub(super) fn is_lost_write(
    files: &mut Files<'_>,
    window: &mut Window,
    from: Position,
    to: Position,
) -> Result<bool, OpenError> {
    let mut at = from;
    while at < to {
        let end = Position((at.0 + 1).next_multiple_of(SECTOR_BYTES));
        // The batch behind may begin in the sector's last bytes, with zeros.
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
