//! Checks the batches of a segment, and finds where damage begins and ends. The check writes
//! nothing.

use std::path::Path;

use super::files::Files;
use super::report::OpenError;
use super::search::Search;
use super::transactions::{BatchKind, kind_of};
use super::walk::{WINDOW_BYTES, Window};
use crate::disk::Disk;
use crate::format::batch::{BatchHeader, HEADER_BYTES};
use crate::format::scan::{self, Scan};
use crate::log::segments::corrupt_ranges::Boundary;
use crate::units::{ByteCount, Offset, Position, u64_of};

/// The most bytes that are decompressed to find the first offset of a message of format 0 or 1.
const UNPACKED_MAX: ByteCount = ByteCount(16 << 20);

/// A check of the batches between two boundaries. A [`Boundary`] is a place between two batches,
/// given as both a position and an offset.
pub struct Scrub<'a> {
    files: Files<'a>,
    window: Window,
    /// The offset at which the check began.
    start_offset: Offset,
    end: Boundary,
    /// The boundary up to which the segment has been checked.
    pub reached: Boundary,
    /// Whether offsets were missing between valid batches, as compaction leaves them.
    pub has_gaps: bool,
    /// A callback for each valid batch.
    pub observer: Option<Observer<'a>>,
    /// The segment's base offset, to which the entries of its `.index` are relative.
    index_base: Offset,
    /// A function that reads the segment's `.index`.
    read_index: &'a dyn Fn() -> Vec<u8>,
}

/// A callback that receives the position, the header and the kind of a batch.
pub type Observer<'a> = &'a mut dyn FnMut(Position, &BatchHeader, BatchKind);

/// A batch according to its header. Its checksum may not have been verified.
struct Batch {
    header: BatchHeader,
    first: Offset,
    end: Boundary,
}

impl<'a> Scrub<'a> {
    /// Prepares a check from `from` to `end`. `disk` must serve every read from the segment's
    /// `.log`, which must reach at least to `end`.
    pub fn new(disk: &'a mut dyn Disk, from: Boundary, end: Boundary) -> Scrub<'a> {
        let mut files = Files::new(disk, Path::new("").into(), 0);
        let window = Window::new(files.new_file(), ByteCount(end.at.0));
        Scrub {
            files,
            window,
            start_offset: from.offset,
            end,
            reached: from,
            has_gaps: false,
            observer: None,
            index_base: from.offset,
            read_index: &Vec::new,
        }
    }

    /// Lets the segment's `.index` decide which of two overlapping batches is damaged.
    pub fn with_index(self, segment: Offset, read: &'a dyn Fn() -> Vec<u8>) -> Scrub<'a> {
        Scrub { index_base: segment, read_index: read, ..self }
    }

    /// Limits the read-ahead beyond `at`, for a check that is expected to end at that position.
    pub fn expect_end(&mut self, at: Position) {
        self.window.expected_end = at;
    }

    /// Advances over valid batches. Returns `true` if they reach the end.
    ///
    /// # Errors
    /// A read failed.
    pub fn pass_good(&mut self) -> Result<bool, OpenError> {
        self.pass_good_before(self.end.at)?;
        Ok(self.reached.at == self.end.at)
    }

    /// Advances over the valid batches that begin before `until`.
    ///
    /// # Errors
    /// A read failed.
    pub fn pass_good_before(&mut self, until: Position) -> Result<(), OpenError> {
        while self.reached.at < until
            && let Some(batch) = self.valid_batch_at(self.reached)?
        {
            let at = self.reached.at;
            if self.reached.offset < batch.first {
                if self.has_damaged_base_offset(&batch.header)? {
                    break;
                }
                self.has_gaps = true;
            }

            if let Some(observer) = &mut self.observer {
                let kind = kind_of(&mut self.files, &mut self.window, at, &batch.header)?;
                observer(at, &batch.header, kind);
            }
            self.reached = batch.end;
        }
        Ok(())
    }

    /// Whether the batch at `self.reached` overlaps its successor, and is the wrong one of the two.
    fn has_damaged_base_offset(&mut self, header: &BatchHeader) -> Result<bool, OpenError> {
        let room = self.reached.offset..self.end.offset;
        let overlap = self.window.overlap(&mut self.files, self.reached.at, header, room)?;
        let Some(overlap) = overlap else { return Ok(false) };
        let index = (self.read_index)();
        Ok(overlap.is_first_wrong(self.index_base, &index))
    }

    /// Advances over damage to the next valid batch, or to the end.
    ///
    /// # Errors
    /// A read failed.
    pub fn pass_bad(&mut self) -> Result<(), OpenError> {
        // The damaged batch's length is preferred, because a search could mistake a batch inside a
        // record's value for one of the log.
        if let Some(end) = self.confirmed_end_of_damaged_batch()? {
            self.reached = end;
            return Ok(());
        }
        self.search_from(self.reached.at + ByteCount(1))
    }

    /// Returns the end of the damaged batch at `self.reached` according to its length field, if the
    /// offset that follows at that position confirms the length.
    fn confirmed_end_of_damaged_batch(&mut self) -> Result<Option<Boundary>, OpenError> {
        let start = self.reached;
        let Some(damaged) = self.batch_at(start.at)? else { return Ok(None) };
        let end_at = damaged.end.at;
        let next_offset = match self.valid_batch_at(Boundary { at: end_at, ..start })? {
            Some(next_batch) => next_batch.first,
            None if end_at == self.end.at => self.end.offset,
            None => return Ok(None),
        };

        // The header's base offset may be the damaged field. So the length is also confirmed if the
        // batch's count of offsets leads from `start` to the next offset.
        let offset_count = damaged.end.offset - damaged.first;
        let is_confirmed =
            next_offset == damaged.end.offset || next_offset.0 == start.offset.0 + offset_count;
        Ok(is_confirmed.then_some(Boundary { at: end_at, offset: next_offset }))
    }

    /// Advances to the first valid batch at or after `from`, or to the end.
    ///
    /// # Errors
    /// A read failed.
    pub fn search_from(&mut self, from: Position) -> Result<(), OpenError> {
        let search = Search {
            base: self.start_offset,
            next: self.reached.offset,
            limit: self.end.offset,
            from: from.min(self.end.at),
            unpacked_max: UNPACKED_MAX,
        };
        let following = search.run(&mut self.files, &mut self.window)?;
        self.reached = match following.batch {
            Some((at, offset)) => Boundary { at, offset },
            None => self.end,
        };
        Ok(())
    }

    /// Returns the batch at `from`, if its offsets fit there and its checksum is right.
    fn valid_batch_at(&mut self, from: Boundary) -> Result<Option<Batch>, OpenError> {
        let Some(batch) = self.batch_at(from.at)? else { return Ok(None) };
        let do_offsets_fit = from.offset <= batch.first && batch.end.offset <= self.end.offset;
        if !do_offsets_fit {
            return Ok(None);
        }
        let is_intact = self.window.is_crc_right(&mut self.files, from.at, &batch.header)?;
        Ok(is_intact.then_some(batch))
    }

    /// Reads the header at `at`. Returns `None` if the bytes there cannot be a batch.
    fn batch_at(&mut self, at: Position) -> Result<Option<Batch>, OpenError> {
        let bytes = self.window.get(&mut self.files, at, u64_of(HEADER_BYTES), WINDOW_BYTES)?;
        let scanned = scan::header_at(scan::Window { bytes, at }, at, self.end.at);
        let Scan::Batch { header, next: end_at, .. } = scanned else { return Ok(None) };
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return Ok(None) };
        if last < first {
            return Ok(None);
        }
        let end = Boundary { at: end_at, offset: Offset(last.0 + 1) };
        Ok(Some(Batch { header, first, end }))
    }
}
