//! Finds the batches with a valid checksum in a `.log` that is read in pieces.
//!
//! After damage, the scanner searches byte by byte for the next valid batch.

use std::ops::Range;

use crate::format::batch::{ATTRIBUTES_AT, BatchHeader};
use crate::format::legacy;
use crate::format::scan::{self, Scan, Window};
use crate::log::segments::list::SegmentInfo;
use crate::units::{ByteCount, Offset, Position, byte_count, usize_of};

/// The search after damage gives up after this many *false headers*: bytes that look like a header
/// but fail the checksum. The limit is needed because each of them costs a checksum.
const FALSE_HEADERS_MAX: usize = 256;

/// The state of the scan of one segment.
#[derive(Debug)]
pub(super) struct BatchScanner {
    segment_offsets: Range<Offset>,
    segment_end: Position,
    /// The position at which the next batch begins, or may begin after damage.
    at: Position,
    /// Whether the scanner has met damage, and has found no valid batch since.
    is_searching: bool,
    false_headers: usize,
    /// The batch at `at`, while only a part of it has been read.
    partial: Option<PartialBatch>,
}

/// A batch whose checksum is being computed.
#[derive(Debug)]
struct PartialBatch {
    header: BatchHeader,
    /// The position up to which `checksum` covers the batch.
    summed_to: Position,
    checksum: Checksum,
}

#[derive(Debug)]
enum Checksum {
    /// The CRC-32C of a record batch.
    Batch(u32),
    /// The CRC-32 of a message in format 0 or 1.
    Legacy(flate2::Crc),
}

impl BatchScanner {
    pub fn new(segment: SegmentInfo) -> BatchScanner {
        BatchScanner {
            segment_offsets: segment.base..segment.next_base,
            segment_end: Position(segment.size.0),
            at: Position(0),
            is_searching: false,
            false_headers: 0,
            partial: None,
        }
    }

    /// Returns the position at which the next piece must begin, or the segment's end once the scan
    /// is over.
    pub fn next_position(&self) -> Position {
        self.partial.as_ref().map_or(self.at, |batch| batch.summed_to)
    }

    /// Scans a piece, and calls `on_batch` for each valid batch that ends in it. The piece needs
    /// at least a header's length, unless the segment ends before.
    pub fn take(&mut self, piece: Window<'_>, mut on_batch: impl FnMut(Position, &BatchHeader)) {
        // A batch with a wrong length may have spanned several pieces. When its checksum fails, the
        // search goes back to a position before this piece, which ends the loop.
        while piece.at <= self.next_position() {
            if self.partial.is_none() {
                self.partial = self.begin_batch(piece);
            }
            let Some(batch) = &mut self.partial else { return };
            let batch_end = self.at + batch.header.size;
            batch.add_to_checksum(piece, batch_end);
            if batch.summed_to < batch_end {
                return;
            }

            if batch.is_checksum_right() {
                on_batch(self.at, &batch.header);
                self.at = batch_end;
                self.is_searching = false;
                self.partial = None;
                continue;
            }
            if self.is_searching {
                self.false_headers += 1;
            }
            if self.false_headers == FALSE_HEADERS_MAX {
                self.search_from(self.segment_end);
            } else {
                self.search_from(self.at + ByteCount(1));
            }
        }
    }

    /// Continues at `at`, after bytes that are damaged or can't be read.
    pub fn search_from(&mut self, at: Position) {
        self.at = at;
        self.is_searching = true;
        self.partial = None;
    }

    /// Advances to the next plausible header. Returns `None` if the piece has no further one.
    fn begin_batch(&mut self, piece: Window<'_>) -> Option<PartialBatch> {
        loop {
            match scan::header_at(piece, self.at, self.segment_end) {
                Scan::End | Scan::NeedMore { .. } => return None,
                Scan::Batch { header, .. } if !self.is_searching || self.fits_segment(&header) => {
                    return Some(PartialBatch::new(header, self.at, piece));
                }
                Scan::Batch { .. } | Scan::Invalid(_) => self.search_from(self.at + ByteCount(1)),
            }
        }
    }

    fn fits_segment(&self, header: &BatchHeader) -> bool {
        header.last_offset().is_some_and(|offset| self.segment_offsets.contains(&offset))
    }
}

impl PartialBatch {
    /// Begins the checksum of the batch at `at`, whose header lies in `piece`.
    fn new(header: BatchHeader, at: Position, piece: Window<'_>) -> PartialBatch {
        let bytes = &piece.bytes[usize_of((at - piece.at).0)..];
        if legacy::is_at(bytes) {
            let summed_to = at + byte_count(legacy::CRC_FROM);
            PartialBatch { header, summed_to, checksum: Checksum::Legacy(flate2::Crc::new()) }
        } else {
            let summed_to = at + byte_count(ATTRIBUTES_AT);
            PartialBatch { header, summed_to, checksum: Checksum::Batch(0) }
        }
    }

    /// Extends the checksum up to the end of the piece or of the batch, whichever comes first.
    fn add_to_checksum(&mut self, piece: Window<'_>, batch_end: Position) {
        let rest_of_piece = &piece.bytes[usize_of((self.summed_to - piece.at).0)..];
        let missing_bytes = usize_of((batch_end - self.summed_to).0);
        let bytes = &rest_of_piece[..rest_of_piece.len().min(missing_bytes)];
        match &mut self.checksum {
            Checksum::Batch(crc) => *crc = crc32c::crc32c_append(*crc, bytes),
            Checksum::Legacy(crc) => crc.update(bytes),
        }
        self.summed_to += byte_count(bytes.len());
    }

    fn is_checksum_right(&self) -> bool {
        match &self.checksum {
            Checksum::Batch(crc) => *crc == self.header.crc,
            Checksum::Legacy(crc) => crc.sum() == self.header.crc,
        }
    }
}
