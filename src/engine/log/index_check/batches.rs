//! Finds the batches with a right checksum in a `.log` that arrives in pieces, also after damage.

use std::ops::Range;

use crate::format::batch::BatchHeader;
use crate::format::legacy;
use crate::format::scan::{self, Scan, Window};
use crate::log::recovery::walk::CHECKSUMMED_FROM;
use crate::log::retention::SegmentInfo;
use crate::units::{ByteCount, Offset, Position, byte_count, usize_of};

/// The search after damage ends at so many headers that were none: each costs a checksum.
const FALSE_HEADERS_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct SoundBatches {
    offsets: Range<Offset>,
    end: Position,
    /// Where the next batch begins, or may begin after damage.
    at: Position,
    is_searching: bool,
    false_headers: usize,
    /// The batch at `at`, while only a part of it has arrived.
    partial: Option<Partial>,
}

#[derive(Debug)]
struct Partial {
    header: BatchHeader,
    /// The checksum covers the bytes before it.
    summed: Position,
    checksum: Checksum,
}

#[derive(Debug)]
enum Checksum {
    Batch(u32),
    Legacy(flate2::Crc),
}

impl SoundBatches {
    pub fn new(segment: SegmentInfo) -> SoundBatches {
        SoundBatches {
            offsets: segment.base..segment.next_base,
            end: Position(segment.size.0),
            at: Position(0),
            is_searching: false,
            false_headers: 0,
            partial: None,
        }
    }

    /// Where the next piece has to begin; the segment's end when all is read.
    pub fn wanted(&self) -> Position {
        self.partial.as_ref().map_or(self.at, |it| it.summed)
    }

    /// Takes a piece of at least a header's length, unless the segment ends before.
    pub fn take(&mut self, piece: Window<'_>, mut found: impl FnMut(Position, &BatchHeader)) {
        // A wrong length may have led on over several pieces.
        while piece.at <= self.wanted() {
            let Some(mut partial) = self.partial.take().or_else(|| self.next_header(piece)) else {
                return;
            };
            let end = self.at + partial.header.size;
            partial.sum(piece, end);
            if partial.summed < end {
                self.partial = Some(partial);
                return;
            }
            if partial.is_right() {
                found(self.at, &partial.header);
                self.at = end;
                self.is_searching = false;
            } else {
                self.false_headers += usize::from(self.is_searching);
                let is_over = self.false_headers == FALSE_HEADERS_MAX;
                self.search_from(if is_over { self.end } else { self.at + ByteCount(1) });
            }
        }
    }

    /// Goes on after bytes that are damaged or can't be read.
    pub fn search_from(&mut self, at: Position) {
        self.at = at;
        self.is_searching = true;
        self.partial = None;
    }

    fn next_header(&mut self, piece: Window<'_>) -> Option<Partial> {
        loop {
            match scan::header_at(piece, self.at, self.end) {
                Scan::End | Scan::NeedMore { .. } => return None,
                Scan::Batch { header, .. } if !self.is_searching || self.fits(&header) => {
                    let bytes = &piece.bytes[usize_of((self.at - piece.at).0)..];
                    let (skipped, checksum) = match legacy::is_at(bytes) {
                        true => {
                            (byte_count(legacy::CRC_FROM), Checksum::Legacy(flate2::Crc::new()))
                        }
                        false => (ByteCount(CHECKSUMMED_FROM), Checksum::Batch(0)),
                    };
                    return Some(Partial { header, summed: self.at + skipped, checksum });
                }
                Scan::Batch { .. } | Scan::Invalid(_) => self.search_from(self.at + ByteCount(1)),
            }
        }
    }

    fn fits(&self, header: &BatchHeader) -> bool {
        header.last_offset().is_some_and(|it| self.offsets.contains(&it))
    }
}

impl Partial {
    fn sum(&mut self, piece: Window<'_>, end: Position) {
        let rest = &piece.bytes[usize_of((self.summed - piece.at).0)..];
        let bytes = &rest[..rest.len().min(usize_of((end - self.summed).0))];
        match &mut self.checksum {
            Checksum::Batch(crc) => *crc = crc32c::crc32c_append(*crc, bytes),
            Checksum::Legacy(crc) => crc.update(bytes),
        }
        self.summed += byte_count(bytes.len());
    }

    fn is_right(&self) -> bool {
        match &self.checksum {
            Checksum::Batch(crc) => *crc == self.header.crc,
            Checksum::Legacy(crc) => crc.sum() == self.header.crc,
        }
    }
}
