//! Searches for a valid batch after invalid bytes. Such a batch distinguishes damage from a torn
//! tail, which an interrupted write leaves at the end of a segment.

use super::files::Files;
use super::report::OpenError;
use super::walk::{WINDOW_BYTES, Window};
use crate::format::batch::{self, BatchHeader};
use crate::format::scan::are_zeros;
use crate::format::{legacy, stored};
use crate::log::segments::segment::relative;
use crate::units::{ByteCount, Offset, Position, byte_count, u64_of, usize_of};

/// The unit in which a disk writes, and so the unit in which a write tears.
const SECTOR_BYTES: u64 = 512;

/// The fewest zeros that prove a lost write: the length of a base offset.
const PROOF_BYTES_MIN: u64 = 8;

/// The bounds of a search for the next valid batch.
pub(super) struct Search {
    /// The segment's base offset.
    pub base: Offset,
    /// The offset after the last valid batch. A batch after the damage must begin above it.
    pub next: Offset,
    /// The offset before which a batch must end.
    pub limit: Offset,
    /// The position at which the invalid bytes begin.
    pub from: Position,
    /// The most bytes that are decompressed to find the first offset of a message of format 0 or 1.
    pub unpacked_max: ByteCount,
}

/// The batches that a search found after invalid bytes.
#[derive(Default)]
pub(super) struct SearchResult {
    /// The position and base offset of the first valid batch that continues the segment.
    pub batch: Option<(Position, Offset)>,
    /// Whether the search found a *misfit*: an intact batch whose offsets do not fit. Its records
    /// may still matter.
    pub has_misfit: bool,
}

/// A plausible header whose batch has not been verified.
struct Candidate {
    at: Position,
    header: BatchHeader,
}

impl Search {
    /// Tries every position at and after `self.from`, until a valid batch continues the segment.
    pub fn run(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
    ) -> Result<SearchResult, OpenError> {
        let mut has_misfit = window.whole_batch(files, self.from)?.is_some();
        let mut resume_at = self.from;
        while let Some(Candidate { at, header }) =
            self.next_candidate(files, window, resume_at, has_misfit)?
        {
            let is_displaced =
                at == self.from && window.is_displaced(files, at, &header, self.next)?;
            if !is_displaced && window.is_crc_right(files, at, &header)? {
                let header = self.with_first_offset(files, window, at, header)?;
                if let Some(base) = header.base()
                    && self.fits(&header)
                {
                    return Ok(SearchResult { batch: Some((at, base)), has_misfit });
                }
                has_misfit = true;
            }
            resume_at = at + ByteCount(1);
        }
        Ok(SearchResult { batch: None, has_misfit })
    }

    /// Returns the first header at or after `at` whose batch is worth verifying. Once the search
    /// has found a misfit, only headers whose offsets fit are of interest.
    fn next_candidate(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        mut at: Position,
        has_misfit: bool,
    ) -> Result<Option<Candidate>, OpenError> {
        while at + byte_count(legacy::BYTES_MIN) <= window.length {
            let remaining = (window.length - at).0;
            let bytes = window.get(files, at, u64_of(batch::HEADER_BYTES), WINDOW_BYTES)?;
            // A header that crosses the buffer's end is left to the next read. At the file's end,
            // a shorter message of an old format may still fit.
            let reaches_file_end = u64_of(bytes.len()) == remaining;
            let bytes_needed =
                if reaches_file_end { legacy::BYTES_MIN } else { batch::HEADER_BYTES };
            let position_count = bytes.len() - bytes_needed + 1;

            if !are_zeros(bytes) {
                for skipped in 0..position_count {
                    let rest = &bytes[skipped..];
                    let Some(header) = plausible_header(rest, remaining - u64_of(skipped)) else {
                        continue;
                    };
                    // Random bytes often look like an old message's short header, so the offset of
                    // such a message must fit.
                    let may_be_first_misfit = !has_misfit && !legacy::is_at(rest);
                    if may_be_first_misfit || self.fits(&header) {
                        return Ok(Some(Candidate { at: at + byte_count(skipped), header }));
                    }
                }
            }
            at += byte_count(position_count);
        }
        Ok(None)
    }

    /// Fills in the first offset of a compressed message of format 0 or 1, whose header has only
    /// the last offset. Any other header is returned unchanged.
    fn with_first_offset(
        &self,
        files: &mut Files<'_>,
        window: &mut Window,
        at: Position,
        header: BatchHeader,
    ) -> Result<BatchHeader, OpenError> {
        if !window.is_legacy(files, at)? || header.size > self.unpacked_max {
            return Ok(header);
        }
        let bytes = window.get(files, at, header.size.0, 0)?;
        let message = &bytes[..usize_of(header.size.0)];
        match stored::unpack(&header, message, self.unpacked_max) {
            Ok((complete_header, _)) => Ok(complete_header),
            Err(_) => Ok(header),
        }
    }

    /// Whether a batch with this header can continue the segment after the damage.
    fn fits(&self, header: &BatchHeader) -> bool {
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return false };
        // `next` itself is excluded, since the damaged bytes held at least one offset. No checksum
        // covers the base offset, which reads 0 when its sector was lost.
        self.next < first && last < self.limit && relative(self.base, first).is_some()
    }
}

/// Decodes a header, if it is plausible enough to justify computing the batch's checksum.
/// `remaining` is the number of bytes from the header's start to the end of the file.
fn plausible_header(bytes: &[u8], remaining: u64) -> Option<BatchHeader> {
    // All formats have the magic byte where the checksummed part of an old message begins.
    let magic = bytes[legacy::CRC_FROM];
    if magic > batch::MAGIC_V2.unsigned_abs() {
        return None;
    }
    let header = stored::header(bytes).ok()?;
    let offset_count = header.last_offset_delta.saturating_add(1);
    let is_count_possible = (0..=offset_count).contains(&header.record_count);
    let is_plausible = header.size.0 <= remaining && is_count_possible && header.codec().is_ok();
    is_plausible.then_some(header)
}

/// Whether `[from, to)` looks like a write that never reached the device, rather than like damage.
/// A lost write leaves a whole sector of zeros, or zeros from `from` to the end of its sector.
/// Fewer than [`PROOF_BYTES_MIN`] zeros prove nothing, since a base offset is mostly zeros anyway.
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
        let sector_end = Position((at.0 + 1).next_multiple_of(SECTOR_BYTES));
        // A sector after the first must be zeros as a whole. It may reach a few bytes beyond `to`,
        // since the next batch may begin in the sector's last bytes, with zeros.
        let is_first_sector = at == from;
        if !is_first_sector && sector_end.0 >= to.0 + PROOF_BYTES_MIN {
            return Ok(false);
        }

        let length = (sector_end.min(to) - at).0;
        let bytes = window.get(files, at, length, WINDOW_BYTES)?;
        let has_only_zeros = bytes[..usize_of(length)].iter().all(|byte| *byte == 0);
        if has_only_zeros && length >= PROOF_BYTES_MIN {
            return Ok(true);
        }
        at = sector_end;
    }
    Ok(false)
}
