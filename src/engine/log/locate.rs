//! Translates an offset into the byte range that a fetch may send.
//!
//! This module does no I/O. A sealed segment must be *loaded* before it is read, which means that
//! its `.log` is open and its indexes are in memory. If it is not, the caller gets a plan to run.

use std::cmp::Ordering;

use bytes::{Bytes, BytesMut};

use super::complete::Completed;
use super::partition::{LogState, PartitionLog, Target};
use super::segment::{Loaded, SealedSegment, place, relative};
use crate::disk::plan::Steps;
use crate::disk::{DiskError, FileId, Finished, Lane, Plan, Step};
use crate::format::index;
use crate::format::names::{FileKind, SegmentFile};
use crate::units::{ByteCount, Offset, Position, usize_of};

/// The number of batch starts that [`Notes`] remembers in addition to the newest.
const NOTES_MAX: usize = 32;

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
    Offline(super::partition::Cause),
}

/// The position at which the read of an offset begins, as in [`Slice`].
struct ReadStart {
    at: Position,
    exact: bool,
}

/// The exact position of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct BatchStart {
    offset: Offset,
    /// The `.log` that holds the batch. The segment's base offset would not identify it, because
    /// compaction gives a segment a new file in which the batches have other positions.
    file: FileId,
    at: Position,
}

/// A small cache of exact batch positions, which spares a sequential reader the scan from an index
/// entry. It holds the positions at which the last append plans and the last fetches ended.
#[derive(Debug, Default)]
pub(super) struct Notes {
    /// The position that was noted last. A reader that keeps up with the log asks for this batch
    /// next.
    newest: Option<BatchStart>,
    /// A ring buffer of the earlier positions. It stays empty until the log is first read.
    earlier: Vec<BatchStart>,
    /// The index in `earlier` that is written next.
    next_index: usize,
    has_readers: bool,
}

impl Notes {
    fn note(&mut self, start: BatchStart) {
        let Some(previous) = self.newest.replace(start) else { return };
        if !self.has_readers || previous == start {
            return;
        }
        if self.earlier.len() < NOTES_MAX {
            self.earlier.push(previous);
        } else {
            self.earlier[self.next_index] = previous;
        }
        self.next_index = (self.next_index + 1) % NOTES_MAX;
    }

    fn starts(&self) -> impl Iterator<Item = &BatchStart> {
        self.newest.iter().chain(&self.earlier)
    }

    fn start_of(&self, offset: Offset, file: FileId) -> Option<Position> {
        let start = self.starts().find(|start| start.offset == offset && start.file == file)?;
        Some(start.at)
    }

    /// The last known batch start in `file` at or before `limit`.
    fn floor(&self, file: FileId, limit: Position) -> Option<Position> {
        self.starts()
            .filter(|start| start.file == file && start.at <= limit)
            .map(|start| start.at)
            .max()
    }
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
        self.notes.has_readers = true;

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

    /// The index in `self.sealed` of the last segment whose base is at or below the offset.
    pub(super) fn sealed_floor(&self, offset: Offset) -> Option<usize> {
        self.sealed.partition_point(|segment| segment.base <= offset).checked_sub(1)
    }

    /// The last sealed segment whose base is at or below the offset.
    fn sealed_floor_segment(&self, offset: Offset) -> Option<&SealedSegment> {
        self.sealed_floor(offset).map(|number| &self.sealed[number])
    }

    /// The index in `self.sealed` of the segment with exactly this base offset.
    pub(super) fn sealed_number_of_base(&self, base: Offset) -> Option<usize> {
        self.sealed.binary_search_by_key(&base, |segment| segment.base).ok()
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
        let (file, indexes) = segment.readable().expect("it was just loaded");
        let start = self.read_start(segment.base, file, &indexes.offsets, offset);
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
        let relative_offset = relative(segment, offset).unwrap_or(u32::MAX);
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
        let offset_index;
        let size;
        let current_file;
        if slice.segment == self.active.base {
            offset_index = self.active.index.offsets.as_slice();
            size = self.active.size;
            current_file = Some(self.active.files.log);
        } else {
            let Some(sealed) = self.sealed_floor_segment(slice.segment) else { return from };
            offset_index = sealed.loaded_offset_index();
            size = sealed.size;
            current_file = sealed.log;
        }
        if current_file != Some(slice.file) {
            // Compaction has replaced the slice's file, so the index describes another file.
            return if limit >= slice.end { slice.end } else { from };
        }

        let end = self.readable_end(slice.segment, Position(size.0)).max(slice.end);
        if limit >= end {
            return end;
        }
        let entry = index::floor_by_position(offset_index, to_index_position(limit));
        let indexed_start = entry.map_or(Position(0), |entry| Position(u64::from(entry.position)));
        let noted_start = self.notes.floor(slice.file, limit).unwrap_or(Position(0));
        indexed_start.max(noted_start).max(from)
    }

    /// The first position at or after `to` at which a batch begins, according to the index.
    pub(crate) fn position_bound(
        &self,
        segment: Offset,
        file: FileId,
        to: Position,
    ) -> Option<Position> {
        if self.open_log(segment) != Some(file) {
            return None;
        }
        let offset_index = if segment == self.active.base {
            self.active.index.offsets.as_slice()
        } else {
            self.sealed_floor_segment(segment)?.loaded_offset_index()
        };
        let entry = index::upper_position(offset_index, to_index_position(to))?;
        Some(Position(entry.position.into()))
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
        let position = to_index_position(to);
        if segment == self.active.base {
            let entry = index::upper_position(&self.active.index.offsets, position);
            return entry.map_or(self.cursors().next, |entry| entry.offset(segment));
        }

        // The index of a sealed segment may be damaged, so the bound comes from the second entry at
        // or after `to`. The entries are in order, so the bound holds even if one of the two is
        // wrong.
        let Some(sealed) = self.sealed_floor_segment(segment) else { return self.cursors().next };
        let offset_index = sealed.loaded_offset_index();
        let first = index::upper_position(offset_index, position);
        let second =
            first.and_then(|first| index::upper_position(offset_index, first.position + 1));
        second.map_or(sealed.next_base, |entry| entry.offset(segment))
    }

    /// The last entry at or before `limit` in the offset index of a sealed segment. Startup accepts
    /// that index without reading it, so the caller must check that the batch at the entry's
    /// position has the entry's offset.
    pub(crate) fn sealed_entry(
        &self,
        segment: Offset,
        file: FileId,
        limit: Position,
    ) -> Option<(Offset, Position)> {
        if segment == self.active.base {
            return None;
        }
        let (current_file, indexes) = self.sealed_floor_segment(segment)?.readable()?;
        if current_file != file {
            return None;
        }
        let entry = index::floor_by_position(&indexes.offsets, to_index_position(limit))?;
        Some((entry.offset(segment), Position(entry.position.into())))
    }

    /// Whether the load of a segment has found an index file with bytes but no usable entries.
    pub(crate) fn has_refused_index(&self, segment: Offset) -> bool {
        let Some(sealed) = self.sealed_floor_segment(segment) else { return false };
        let Some(indexes) = &sealed.loaded else { return false };
        let refused_offset_index = sealed.index_bytes > 0 && indexes.offsets.is_empty();
        let refused_time_index = sealed.time_index_bytes > 0 && indexes.times.is_empty();
        refused_offset_index || refused_time_index
    }

    /// Remembers that the batch with `offset` starts exactly at `at`, for the fetch that follows.
    pub fn note(&mut self, offset: Offset, file: FileId, at: Position) {
        self.notes.note(BatchStart { offset, file, at });
    }

    /// The `.log` of the segment with this base offset, if that file is open.
    pub(super) fn open_log(&self, segment: Offset) -> Option<FileId> {
        if segment == self.active.base {
            return Some(self.active.files.log);
        }
        let number = self.sealed_number_of_base(segment)?;
        self.sealed[number].log
    }

    /// Returns `None` if the sealed segment with this index can be read now. Otherwise it returns
    /// [`Located::Load`] with a plan that loads the segment, or [`Located::Loading`].
    pub(super) fn ensure_loaded(&mut self, number: usize) -> Option<Located> {
        let segment = &self.sealed[number];
        if segment.readable().is_some() {
            return None;
        }
        if segment.is_loading || self.is_swapping(segment.base) {
            return Some(Located::Loading);
        }

        let base = segment.base;
        let index_bytes = segment.index_bytes;
        let time_index_bytes = segment.time_index_bytes;
        let mut steps = Steps::new();
        if segment.log.is_none() {
            let file = self.new_file();
            steps.push(Step::Open { file, place: place(&self.directory, base, FileKind::Log) });
        }
        self.push_index_load(&mut steps, base, FileKind::Index, index_bytes);
        self.push_index_load(&mut steps, base, FileKind::TimeIndex, time_index_bytes);

        if steps.is_empty() {
            // The `.log` is open already, and both indexes are empty.
            self.sealed[number].set_loaded(None, Loaded::default());
            return None;
        }
        self.sealed[number].is_loading = true;
        Some(Located::Load(Plan { tag: self.tag(Lane::Read, base.0), steps }))
    }

    /// Adds the steps that read a whole index file, unless the index is empty.
    fn push_index_load(&mut self, steps: &mut Steps, base: Offset, kind: FileKind, length: u32) {
        if length == 0 {
            return;
        }
        let file = self.new_file();
        let bytes = BytesMut::zeroed(usize_of(u64::from(length)));
        steps.push(Step::Open { file, place: place(&self.directory, base, kind) });
        steps.push(Step::Read { file, at: Position(0), bytes });
        steps.push(Step::Close { file });
    }

    /// Applies the outcome of a plan from [`PartitionLog::ensure_loaded`].
    pub(super) fn complete_load(&mut self, finished: Finished) -> Completed {
        let Finished { plan, result } = finished;
        let successful_steps = match result {
            Ok(()) => &plan.steps[..],
            Err(failure) => &plan.steps[..failure.step],
        };

        let Some(number) = self.sealed_number_of_base(Offset(plan.tag.number)) else {
            // Retention has deleted the segment meanwhile.
            self.housekeeping.close_later(opened(successful_steps));
            return Completed::default();
        };
        let segment = &mut self.sealed[number];
        if segment.trust.is_load_stale {
            // A rebuild has replaced the indexes that the plan has read. The readers load again.
            segment.trust.is_load_stale = false;
            segment.is_loading = false;
            self.housekeeping.close_later(opened(successful_steps));
            return Completed::default();
        }
        if let Err(failure) = result {
            self.housekeeping.close_later(opened(successful_steps));
            return self.load_failed(number, &plan.steps[..=failure.step], failure.error);
        }

        segment.apply_load(plan);
        Completed::default()
    }

    /// Handles a load that has failed at the last of `steps`. If an index is missing or too short,
    /// the segment is read without indexes until the rebuild. Any other error fails the read.
    fn load_failed(&mut self, number: usize, steps: &[Step], error: DiskError) -> Completed {
        let segment = &mut self.sealed[number];
        segment.is_loading = false;
        let failed_file = steps.iter().rev().find_map(|step| match step {
            Step::Open { place, .. } => SegmentFile::parse(&place.name),
            _ => None,
        });
        if let Some(file) = failed_file
            && file.kind != FileKind::Log
            && matches!(error, DiskError::NotFound | DiskError::UnexpectedEnd)
        {
            segment.index_bytes = 0;
            segment.time_index_bytes = 0;
            self.rebuild_indexes(file.base, &[file.kind]);
            return Completed::default();
        }
        Completed { load_failed: Some(error), ..Completed::default() }
    }

    /// Drops a sealed segment's indexes from memory, and returns the plan that closes its `.log`.
    /// Returns `None` if that file is not open, or if the segment is unflushed or being loaded.
    pub fn unload(&mut self, segment: Offset) -> Option<Plan> {
        let number = self.sealed_number_of_base(segment)?;
        let sealed = &mut self.sealed[number];
        if sealed.unflushed.is_some() || sealed.is_loading {
            return None;
        }
        sealed.loaded = None;
        let file = sealed.log.take()?;
        let steps = Steps::from_iter([Step::Close { file }]);
        Some(Plan { tag: self.tag(Lane::Read, u64::MAX), steps })
    }
}

impl Target {
    /// The end of the part of a segment that lies before this boundary. `size` is the length of the
    /// whole segment.
    fn end_in(self, segment: Offset, size: Position) -> Position {
        match segment.cmp(&self.segment) {
            Ordering::Less => size,
            Ordering::Equal => self.at,
            Ordering::Greater => Position(0),
        }
    }
}

impl SealedSegment {
    /// The open `.log` and the indexes, if the segment is loaded.
    pub(super) fn readable(&self) -> Option<(FileId, &Loaded)> {
        self.log.zip(self.loaded.as_deref())
    }

    /// The offset index, or an empty one if the segment is not loaded.
    fn loaded_offset_index(&self) -> &[u8] {
        match &self.loaded {
            Some(indexes) => &indexes.offsets,
            None => &[],
        }
    }

    fn set_loaded(&mut self, opened_log: Option<FileId>, indexes: Loaded) {
        self.is_loading = false;
        self.log = self.log.or(opened_log);
        self.loaded = Some(Box::new(indexes));
    }

    /// Takes over the file and the buffers of a successful load. An invalid index is replaced by an
    /// empty one, since a scan from the start of the segment finds every batch, only more slowly.
    fn apply_load(&mut self, plan: Plan) {
        let mut steps = plan.steps.into_iter();
        let mut opened_log = None;
        // If the `.log` was closed, the first step has opened it.
        if self.log.is_none()
            && let Some(Step::Open { file, .. }) = steps.next()
        {
            opened_log = Some(file);
        }

        // The plan has one read for each index that is not empty.
        let mut buffers = steps.filter_map(|step| match step {
            Step::Read { bytes, .. } => Some(bytes.freeze()),
            _ => None,
        });
        let offset_file = if self.index_bytes > 0 { buffers.next() } else { None };
        let time_file = if self.time_index_bytes > 0 { buffers.next() } else { None };
        let indexes = Loaded {
            offsets: valid_offset_index(&offset_file.unwrap_or_default(), self.size),
            times: valid_time_index(&time_file.unwrap_or_default()),
        };
        self.set_loaded(opened_log, indexes);
    }
}

/// Returns the used part of an offset index file. The result is empty if the entries are out of
/// order or point beyond the end of the `.log`.
fn valid_offset_index(file: &Bytes, log_size: ByteCount) -> Bytes {
    let entries = file.slice(..index::offset_index_used(file));
    let last_entry = index::offset_entries(&entries).next_back();
    let is_within_log = last_entry.is_none_or(|entry| u64::from(entry.position) < log_size.0);
    if is_within_log && index::check_offset_index(&entries).is_ok() {
        entries
    } else {
        Bytes::new()
    }
}

/// Returns the used part of a time index file. The result is empty if the entries are out of order.
fn valid_time_index(file: &Bytes) -> Bytes {
    let entries = file.slice(..index::time_index_used(file));
    if index::check_time_index(&entries).is_ok() { entries } else { Bytes::new() }
}

/// Converts a position to the 32 bits of an index entry, saturating.
fn to_index_position(position: Position) -> u32 {
    u32::try_from(position.0).unwrap_or(u32::MAX)
}

/// The files that these steps open and do not close.
pub(super) fn opened(steps: &[Step]) -> impl Iterator<Item = FileId> + '_ {
    steps
        .iter()
        .filter_map(|step| match step {
            Step::Open { file, .. } | Step::Create { file, .. } => Some(*file),
            _ => None,
        })
        .filter(|&file| !steps.contains(&Step::Close { file }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_with_readers_keeps_more_than_its_newest_note() {
        let file = FileId { owner: 0, number: 0 };
        for (has_readers, kept) in [(false, 1), (true, NOTES_MAX + 1)] {
            let mut notes = Notes { has_readers, ..Notes::default() };
            for at in (0..100).flat_map(|at| [at, at]) {
                notes.note(BatchStart { offset: Offset(at), file, at: Position(at) });
            }
            let is_known = |at: &u64| notes.start_of(Offset(*at), file) == Some(Position(*at));
            assert_eq!((0..100).rev().take_while(is_known).count(), kept);
        }
    }
}
