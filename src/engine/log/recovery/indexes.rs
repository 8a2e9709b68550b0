//! Keeps a segment's offset index and time index if they match its batches, and rebuilds them
//! otherwise.
//!
//! To *walk* a segment is to read all of its batch headers. A *closing time entry* is the entry for
//! the segment's largest timestamp, which the time index gets when the segment is closed.

use bytes::Bytes;

use super::directory::ListedSegment;
use super::report::OpenError;
use super::segments::Examination;
use super::walk::{Walk, Walked, Window};
use crate::disk::Step;
use crate::format::batch::HEADER_BYTES;
use crate::format::durable_points::Prefix;
use crate::format::index::{self, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::segments::mismatches::Mismatch;
use crate::log::segments::segment::{Extras, IndexBytes, RecoveredSegment};
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count, u64_of};

/// The number of entries at the end of an index that are checked without a walk.
const LAST_ENTRIES_MAX: u64 = 512;

impl Examination<'_, '_> {
    /// Whether the indexes of a segment that is not walked end in entries that are ordered and
    /// within its bounds. They are read only after an unclean stop, and only if no durable point
    /// covers them. Kafka omits this check and keeps a corrupt index.
    ///
    /// Whole indexes are half a percent of the log, which is too much for a start. So the earlier
    /// entries are left to the readers and the scrubber, as they are after a clean stop.
    pub(super) fn are_indexes_valid(
        &mut self,
        base: Offset,
        next_base: Offset,
        segment: ListedSegment,
    ) -> Result<bool, OpenError> {
        if self.clean || self.is_covered_by_point(base) {
            return Ok(true);
        }
        let IndexBytes { offsets, times } = self.read_last_entries(base, segment)?;
        let have_only_entries = index::offset_index_used(&offsets) == offsets.len()
            && index::time_index_used(&times) == times.len();
        let are_ordered =
            index::check_offset_index(&offsets).is_ok() && index::check_time_index(&times).is_ok();

        let offset_count = next_base.0 - base.0;
        let are_offsets_in_bounds = index::offset_entries(&offsets).last().is_none_or(|entry| {
            u64::from(entry.relative_offset) < offset_count
                && u64::from(entry.position) < segment.log_bytes.0
        });
        let are_times_in_bounds = index::time_entries(&times)
            .last()
            .is_none_or(|entry| u64::from(entry.relative_offset) < offset_count);
        Ok(have_only_entries && are_ordered && are_offsets_in_bounds && are_times_in_bounds)
    }

    /// Reads the last entries of both index files, which must not end inside an entry.
    fn read_last_entries(
        &mut self,
        base: Offset,
        segment: ListedSegment,
    ) -> Result<IndexBytes, OpenError> {
        let mut read_end = |kind: FileKind, length: Option<ByteCount>, entry_bytes: usize| {
            let file_bytes = length.unwrap_or_default().0;
            let read_bytes = file_bytes.min(LAST_ENTRIES_MAX * u64_of(entry_bytes));
            let name = SegmentFile::new(base, kind).to_string();
            self.files.read_range(&name, file_bytes - read_bytes, read_bytes)
        };
        let offsets = read_end(FileKind::Index, segment.index_bytes, OFFSET_ENTRY_BYTES)?;
        let times = read_end(FileKind::TimeIndex, segment.time_index_bytes, TIME_ENTRY_BYTES)?;
        Ok(IndexBytes { offsets: offsets.into(), times: times.into() })
    }

    /// Whether a segment with an empty time index may have timestamps. Only its first and last
    /// batches are read, so that a start does not read all data of format 0. That suffices because
    /// timestamps begin with an upgrade and then continue.
    pub(super) fn may_have_timestamps(
        &mut self,
        base: Offset,
        segment: ListedSegment,
    ) -> Result<bool, OpenError> {
        let last_indexed = self.last_indexed_position(base, segment)?;
        let file = self.files.open(&SegmentFile::new(base, FileKind::Log).to_string())?;
        let mut window = Window::new(file, segment.log_bytes);
        let end = window.length;

        // Only the first batch begins within the file's first byte.
        let first_byte = Position(0)..end.min(Position(1));
        let lacks_timestamps = last_indexed <= end
            && window.lacks_timestamps(self.files, first_byte)?
            && window.lacks_timestamps(self.files, last_indexed..end)?;
        self.files.close(file)?;
        Ok(!lacks_timestamps)
    }

    /// Returns the position in the last entry of a segment's offset index, or 0 if there is none.
    pub(super) fn last_indexed_position(
        &mut self,
        base: Offset,
        segment: ListedSegment,
    ) -> Result<Position, OpenError> {
        let name = SegmentFile::new(base, FileKind::Index).to_string();
        let index_bytes = segment.index_bytes.unwrap_or_default().0;
        let entry_bytes = index_bytes.min(u64_of(OFFSET_ENTRY_BYTES));
        let bytes = self.files.read_range(&name, index_bytes - entry_bytes, entry_bytes)?;
        let last_entry = index::offset_entries(&bytes).last();
        Ok(last_entry.map_or(Position(0), |entry| Position(u64::from(entry.position))))
    }

    /// Reads the entries of both index files, without trailing zeros. The files may be
    /// preallocated, so the read is limited to as many entries as the `.log` can have.
    pub(super) fn read_indexes(
        &mut self,
        base: Offset,
        segment: ListedSegment,
    ) -> Result<IndexBytes, OpenError> {
        let entries_max = segment.log_bytes.0 / u64_of(HEADER_BYTES) + 2;
        let mut read_index = |kind: FileKind, length: Option<ByteCount>, entry_bytes: usize| {
            let file_bytes = length.unwrap_or_default().0;
            let read_bytes = file_bytes.min(entries_max * u64_of(entry_bytes));
            let name = SegmentFile::new(base, kind).to_string();
            self.files.read_range(&name, 0, read_bytes)
        };
        let offsets = read_index(FileKind::Index, segment.index_bytes, OFFSET_ENTRY_BYTES)?;
        let times = read_index(FileKind::TimeIndex, segment.time_index_bytes, TIME_ENTRY_BYTES)?;
        Ok(IndexBytes {
            offsets: offsets[..index::offset_index_used(&offsets)].to_vec(),
            times: times[..index::time_index_used(&times)].to_vec(),
        })
    }

    /// Walks a segment and compares its indexes with its batches. `is_flushed` says that the
    /// indexes were complete and synced, as they also are after a clean stop.
    pub(super) fn walk_and_compare(
        &mut self,
        walk: Walk<'_>,
        window: &mut Window,
        segment: ListedSegment,
        is_flushed: bool,
    ) -> Result<Walked, OpenError> {
        let base = walk.base;
        let walks_from_start = walk.start_point.is_none();
        // The indexes of a closed segment must be complete, so no crash explains a fault in them.
        let is_closed =
            (self.clean || is_flushed) && walks_from_start && has_whole_entries(segment);
        let last_time_entry = walk.existing_index.last_time(base);
        // An entry for time 0 at the base offset is all zeros, and so looks absent.
        let largest_indexed = last_time_entry.timestamp.max(Timestamp(0));
        let lacks_closing_entry =
            |walked: &Walked| is_closed && largest_indexed < walked.largest.timestamp;

        let mut walked = walk.run(self.files, window, self.rebuilt)?;
        let has_wrong_time_entry =
            !walked.is_time_index_right && last_time_entry.offset < walked.next;
        let times_disagree = lacks_closing_entry(&walked) || has_wrong_time_entry;
        if times_disagree && walks_from_start && walk.checked_from > Position(0) {
            // The fault may be in a header's timestamp, which only the batch's checksum shows.
            let verifying_walk = Walk { checked_from: Position(0), ..walk };
            walked = verifying_walk.run(self.files, window, self.rebuilt)?;
        }
        if lacks_closing_entry(&walked) {
            walked.is_time_index_right = false;
        }
        walked.are_indexes_right &= walked.is_time_index_right;

        // Even correct indexes do not cover a marker that this recovery has written.
        let walked_offsets = base..walked.next;
        let has_new_marker =
            self.report.lost_markers.iter().any(|marker| walked_offsets.contains(&marker.offset));
        let is_log_intact = walked.end == window.length;
        // A segment before the log start may have been deleted without ever being synced.
        let is_served = self.log_start < walked.next;
        let is_wrong = is_closed && is_log_intact && !has_new_marker && !walked.are_indexes_right;
        if is_wrong && is_served {
            let wrong_file =
                if walked.is_time_index_right { FileKind::Index } else { FileKind::TimeIndex };
            self.rebuilt.mismatches.push(Mismatch::rebuilt_index(base, wrong_file));
        }
        Ok(walked)
    }

    /// Chooses a walked segment's indexes, and returns the segment with them.
    ///
    /// `existing` has the indexes from the files, and is `None` if Kafka would recover the segment.
    /// Those indexes are kept if each entry matches a batch. Otherwise the rebuilt indexes are
    /// used. The closing time entry is added as in Kafka's recovery, unless a clean stop has
    /// written it.
    pub(super) fn choose_indexes(
        &mut self,
        base: Offset,
        segment: ListedSegment,
        walked: Walked,
        existing: Option<IndexBytes>,
    ) -> RecoveredSegment {
        let are_files_right = has_whole_entries(segment) && walked.are_indexes_right;
        if !are_files_right {
            self.report.indexes_rebuilt.push(base);
        }

        let usable_existing = existing.filter(|existing| {
            are_files_right && (self.clean || has_enough_entries(existing, &walked.index))
        });
        let has_closing_entry = self.clean && usable_existing.is_some();
        let mut index = usable_existing.unwrap_or(walked.index);
        if !has_closing_entry {
            index.push_time(base, walked.largest);
        }

        RecoveredSegment {
            size: ByteCount(walked.end.0),
            index,
            largest: walked.largest,
            first_timestamp: walked.first_timestamp,
            modified_ms: segment.modified_ms,
            extras: Extras { snapshot: false, txn_index: segment.txn_index_bytes.is_some() },
            last_batch: walked.last_batch,
            txn_index: Prefix::default(),
        }
    }

    /// Rewrites each index file of a sealed segment that differs from `index`. Syncs the files, but
    /// not the directory.
    pub(super) fn write_indexes(
        &mut self,
        base: Offset,
        segment: ListedSegment,
        index: &IndexBytes,
    ) -> Result<(), OpenError> {
        self.write_index(base, FileKind::Index, segment.index_bytes, &index.offsets)?;
        self.write_index(base, FileKind::TimeIndex, segment.time_index_bytes, &index.times)
    }

    /// Replaces an index file atomically, unless it already holds `bytes`.
    fn write_index(
        &mut self,
        base: Offset,
        kind: FileKind,
        existing_length: Option<ByteCount>,
        bytes: &[u8],
    ) -> Result<(), OpenError> {
        let file = SegmentFile::new(base, kind);
        let name = file.to_string();
        let length = byte_count(bytes.len());
        if existing_length == Some(length) {
            if !self.clean {
                self.files.sync_and_evict(&name, Position(0), length)?;
            }
            let existing_bytes = self.files.read_range(&name, 0, length.0)?;
            if existing_bytes == bytes {
                return Ok(());
            }
        }

        let temporary_name = file.with(Suffix::Cleaned).to_string();
        let temporary = self.files.create(&temporary_name)?;
        self.files.truncate(temporary, ByteCount(0))?;
        self.files.write(temporary, Position(0), Bytes::copy_from_slice(bytes))?;
        self.files.step(Step::Sync { file: temporary })?;
        self.files.close(temporary)?;
        self.files.rename(&temporary_name, &name)
    }
}

/// Whether both index files exist and neither ends inside an entry.
pub(super) fn has_whole_entries(segment: ListedSegment) -> bool {
    let is_whole = |length: Option<ByteCount>, entry_bytes: usize| {
        length.is_some_and(|length| length.0.is_multiple_of(u64_of(entry_bytes)))
    };
    is_whole(segment.index_bytes, OFFSET_ENTRY_BYTES)
        && is_whole(segment.time_index_bytes, TIME_ENTRY_BYTES)
}

/// Whether an offset index has about as many entries as the rebuilt one. Restarts explain a few
/// missing entries, since each resets the index interval. A power cut may have emptied the file.
fn has_enough_entries(existing: &IndexBytes, rebuilt: &IndexBytes) -> bool {
    const RESTARTS_TOLERATED: usize = 4;
    let existing_entries = existing.offsets.len() / OFFSET_ENTRY_BYTES;
    let rebuilt_entries = rebuilt.offsets.len() / OFFSET_ENTRY_BYTES;
    let lacks_only_a_few = rebuilt_entries <= existing_entries + RESTARTS_TOLERATED;
    let has_at_least_half = rebuilt_entries <= 2 * existing_entries;
    lacks_only_a_few || has_at_least_half
}
