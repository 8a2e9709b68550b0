//! Translates an offset into the byte range that a fetch may send.
//!
//! A sealed segment must be [loaded](super::loading) before it is read. If it is not, the caller
//! gets a plan to run.
//!
//! The results rest on the index entries that the log has in memory. Most sealed segments have
//! none, and their reader narrows a range with a page of the index file (`index_page`).

use super::index_page::{IndexPage, index_offset, index_position};
use crate::disk::{FileId, Plan};
use crate::format::index;
use crate::log::partition::PartitionLog;
use crate::log::segments::boundaries::Target;
use crate::log::segments::segment::SealedSegment;
use crate::log::state::LogState;
use crate::units::{ByteCount, Offset, Position};

/// The point at which a read stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadLimit {
    /// Consumers read up to the high watermark.
    HighWatermark,
    /// Followers read up to [`PartitionLog::stored_end`].
    Stored,
}

/// The result of locating an offset.
#[expect(clippy::large_enum_variant, reason = "a load is rare, and its plan is handed on at once")]
#[derive(Debug, PartialEq)]
pub enum Located {
    /// There is nothing to read at the offset yet.
    Empty,
    /// The read begins in this range of a file.
    Slice(Slice),
    /// The segment must be loaded first. Run this plan, complete it, and locate again.
    Load(Plan),
    /// An earlier plan is loading the segment, or is replacing it with its compacted form. Complete
    /// that plan, and locate again.
    Loading,
}

/// A readable range of one segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Slice {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The segment's open `.log`.
    pub file: FileId,
    /// The start of the batch that has the requested offset, or of an earlier batch.
    pub at: Position,
    /// The readable end of the segment, which is the end of a batch.
    pub end: Position,
    /// Whether the batch at `at` is known to have the offset. If not, the caller scans from there.
    pub exact: bool,
    /// The offset to locate next if the scan finds no batch at or after the requested offset. The
    /// offsets up to the next segment are then missing: compaction has removed them, or recovery
    /// has reported them as lost.
    pub next_segment: Option<Offset>,
}

impl Slice {
    /// Moves the start forward to the entry that a page of the segment's index has for `offset`.
    /// The entry may be wrong, so the caller must compare it with the batch there.
    pub fn narrow(&mut self, page: &IndexPage, offset: Offset) {
        if let Some(entry) = page.floor_by_offset(offset)
            && self.at < entry.at
            && entry.at < self.end
        {
            self.at = entry.at;
            self.exact = entry.last_offset == offset;
        }
    }
}

/// Why an offset can't be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// OFFSET_OUT_OF_RANGE (1).
    #[error("offset {offset} is out of range: the log has {log_start} to {log_end}")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The first offset that is still readable.
        log_start: Offset,
        /// The first offset that is not assigned yet.
        log_end: Offset,
    },
    /// KAFKA_STORAGE_ERROR (56).
    #[error("the partition is offline: {0}")]
    Offline(crate::log::state::Cause),
}

/// The position at which the read of an offset begins, as in [`Slice`].
struct ReadStart {
    at: Position,
    exact: bool,
}

impl PartitionLog {
    /// Finds the bytes to read from `offset` on, up to the high watermark.
    ///
    /// # Errors
    /// [`ReadError::OffsetOutOfRange`] before the log start and beyond the log end,
    /// [`ReadError::Offline`].
    pub fn locate(&mut self, offset: Offset) -> Result<Located, ReadError> {
        self.locate_to(offset, ReadLimit::HighWatermark)
    }

    /// Finds the bytes to read from `offset` on, up to `limit`.
    ///
    /// # Errors
    /// As [`PartitionLog::locate`].
    pub fn locate_to(&mut self, offset: Offset, limit: ReadLimit) -> Result<Located, ReadError> {
        let end = match limit {
            ReadLimit::HighWatermark => self.boundaries.readable(),
            ReadLimit::Stored => self.stored_target(),
        };
        self.check_readable()?;
        self.cache.was_read = true;
        self.notes.note_reader();

        let log_start = self.local_start();
        let log_end = self.cursors().next;
        if offset < log_start || offset > log_end {
            return Err(ReadError::OffsetOutOfRange { offset, log_start, log_end });
        }
        let offset = self.offset_past_corruption(offset);
        if offset >= end.next {
            return Ok(Located::Empty);
        }
        if offset >= self.active.base {
            return Ok(Located::Slice(self.locate_active(offset, end)));
        }

        // Compaction can leave segments empty. The read then begins in the next one with batches.
        let floor = self.sealed_floor(offset).expect("the log start lies in a segment");
        let empty_count =
            self.sealed.range(floor..).take_while(|segment| segment.size == ByteCount(0)).count();
        let number = floor + empty_count;
        let offset = match self.sealed.get(number) {
            Some(segment) => offset.max(segment.base),
            None => self.active.base,
        };
        if offset >= end.next {
            Ok(Located::Empty)
        } else if number < self.sealed.len() {
            Ok(self.locate_sealed(number, offset, end))
        } else {
            Ok(Located::Slice(self.locate_active(offset, end)))
        }
    }

    /// Returns the range from `offset` to `limit`, but only if that range has batches, lies in the
    /// active segment, and has an exactly known start. This method never asks for a load.
    pub(crate) fn locate_exact_tail(&mut self, offset: Offset, limit: ReadLimit) -> Option<Slice> {
        if offset < self.active.base {
            return None;
        }
        let Ok(Located::Slice(slice)) = self.locate_to(offset, limit) else { return None };
        let reaches_limit = slice.next_segment.is_none();
        let has_batches = slice.at < slice.end;
        (slice.exact && reaches_limit && has_batches).then_some(slice)
    }

    /// Fails if the log's state allows no reads.
    pub fn check_readable(&self) -> Result<(), ReadError> {
        match self.state {
            LogState::Serving | LogState::ReadOnly(_) => Ok(()),
            LogState::Offline(cause) => Err(ReadError::Offline(cause)),
        }
    }

    fn locate_active(&self, offset: Offset, limit: Target) -> Slice {
        let active = &self.active;
        let start = self.read_start(active.base, active.files.log, &active.index.offsets, offset);
        let slice = Slice {
            segment: active.base,
            file: active.files.log,
            at: start.at,
            end: limit.end_in(active.base, Position(active.size.0)),
            exact: start.exact,
            next_segment: None,
        };
        self.between_corrupt_ranges(slice, offset)
    }

    fn locate_sealed(&mut self, number: usize, offset: Offset, limit: Target) -> Located {
        if let Some(load) = self.ensure_loaded(number) {
            return load;
        }
        let segment = &self.sealed[number];
        let file = segment.log.expect("it is loaded");
        let start = self.read_start(segment.base, file, segment.offset_index(), offset);
        let slice = Slice {
            segment: segment.base,
            file,
            at: start.at,
            end: limit.end_in(segment.base, Position(segment.size.0)),
            exact: start.exact,
            next_segment: Some(segment.next_base),
        };
        Located::Slice(self.between_corrupt_ranges(slice, offset))
    }

    /// Finds the start of the batch that has `offset` if it is known, or else of an earlier batch.
    fn read_start(
        &self,
        segment: Offset,
        file: FileId,
        offset_index: &[u8],
        offset: Offset,
    ) -> ReadStart {
        if let Some(at) = self.notes.start_of(offset, file) {
            return ReadStart { at, exact: true };
        }
        let relative_offset = index_offset(segment, offset);
        match index::floor_by_offset(offset_index, relative_offset) {
            Some(entry) => ReadStart {
                at: Position(u64::from(entry.position)),
                exact: entry.relative_offset == relative_offset,
            },
            None => ReadStart { at: Position(0), exact: offset == segment },
        }
    }

    /// The position up to which consumers may read a segment of this size.
    pub(super) fn readable_end(&self, segment: Offset, size: Position) -> Position {
        self.boundaries.readable().end_in(segment, size)
    }

    /// Whether all bytes of a segment before `end` lie below the high watermark.
    pub(crate) fn is_committed(&self, segment: Offset, end: Position) -> bool {
        end <= self.readable_end(segment, end)
    }

    /// Rounds `limit` down to a known batch boundary in the slice's segment, but not below `from`.
    /// The readable end of the segment counts as a boundary.
    pub fn align_end(&self, slice: &Slice, from: Position, limit: Position) -> Position {
        let (offset_index, size, current_file) = if slice.segment == self.active.base {
            (self.active.index.offsets.as_slice(), self.active.size, Some(self.active.files.log))
        } else {
            let Some(sealed) = self.sealed_floor_segment(slice.segment) else { return from };
            (sealed.offset_index(), sealed.size, sealed.log)
        };
        if current_file != Some(slice.file) {
            // Compaction has replaced the slice's file, so the index describes another file.
            return if limit >= slice.end { slice.end } else { from };
        }

        let end = self.readable_end(slice.segment, Position(size.0)).max(slice.end);
        if limit >= end {
            return end;
        }
        let entry = index::floor_by_position(offset_index, index_position(limit));
        let indexed_start = entry.map_or(Position(0), |entry| Position(u64::from(entry.position)));
        let noted_start = self.notes.floor(slice.file, limit).unwrap_or(Position(0));
        indexed_start.max(noted_start).max(from)
    }

    /// The offset index of a segment that still has this `.log`. It is empty if it is only in its
    /// file.
    pub(super) fn offset_index_in_memory(&self, segment: Offset, file: FileId) -> &[u8] {
        if self.open_log(segment) != Some(file) {
            return &[];
        }
        if segment == self.active.base {
            return &self.active.index.offsets;
        }
        self.sealed_floor_segment(segment).map_or(&[], SealedSegment::offset_index)
    }

    /// Returns an offset that is greater than that of every record before `to` in a segment
    /// (`LocalLog#addAbortedTransactions`). Too high a bound does no harm, but too low a bound
    /// would let consumers see aborted records.
    ///
    /// The bound comes from an index entry at or after `to`. Without one it is the segment's end.
    pub fn offset_bound(&self, segment: Offset, file: FileId, to: Position) -> Offset {
        if self.open_log(segment) != Some(file) {
            // Compaction has replaced the file.
            return self.cursors().next;
        }
        let offset_index = self.offset_index_in_memory(segment, file);
        if let Some(entry) = index::upper_position(offset_index, index_position(to)) {
            return entry.offset(segment);
        }
        match self.sealed_number_of_base(segment) {
            Some(number) => self.sealed[number].next_base,
            None => self.cursors().next,
        }
    }
}
