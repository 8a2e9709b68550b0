//! Keeps a segment's offset index and time index if they match its batches, and rebuilds them
//! otherwise.

use bytes::Bytes;

use super::directory::Seen;
use super::report::OpenError;
use super::segments::Examination;
use super::walk::{Walk, Walked, Window};
use crate::disk::Step;
use crate::format::batch::HEADER_BYTES;
use crate::format::durable_points::Prefix;
use crate::format::index::{self, TIME_ENTRY_BYTES};
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::mismatches::Mismatch;
use crate::log::segment::{Extras, IndexBytes, RecoveredSegment};
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count, u64_of};

impl Examination<'_, '_> {
    /// Whether the indexes of a segment that is not walked are ordered and within its bounds. They
    /// are read only after an unclean stop, and only if no durable point covers them. The check is
    /// cheap; Kafka omits it and keeps a corrupt index.
    pub(super) fn are_indexes_sound(
        &mut self,
        base: Offset,
        next_base: Offset,
        segment: Seen,
    ) -> Result<bool, OpenError> {
        if self.clean || self.is_covered(base) {
            return Ok(true);
        }
        let found = self.existing(base, segment)?;
        let is_whole =
            |length: Option<ByteCount>, found: &[u8]| length == Some(byte_count(found.len()));
        let span = next_base.0 - base.0;
        let offset = index::offset_entries(&found.offsets).last();
        let time = index::time_entries(&found.times).last();
        Ok(is_whole(segment.index_bytes, &found.offsets)
            && is_whole(segment.time_index_bytes, &found.times)
            && index::check_offset_index(&found.offsets).is_ok()
            && index::check_time_index(&found.times).is_ok()
            && offset.is_none_or(|it| {
                u64::from(it.relative_offset) < span && u64::from(it.position) < segment.log_bytes.0
            })
            && time.is_none_or(|it| u64::from(it.relative_offset) < span))
    }

    /// Whether a segment with an empty time index may have timestamps. Only its first and last
    /// batches are read, so that a start does not read all data of format 0. That suffices because
    /// timestamps begin with an upgrade and then continue.
    pub(super) fn may_have_times(
        &mut self,
        base: Offset,
        segment: Seen,
    ) -> Result<bool, OpenError> {
        let name = |kind| SegmentFile::new(base, kind).to_string();
        let indexed = segment.index_bytes.map_or(0, |it| it.0);
        let length = indexed.min(u64_of(index::OFFSET_ENTRY_BYTES));
        let entry = self.files.read_range(&name(FileKind::Index), indexed - length, length)?;
        let last = index::offset_entries(&entry).last().map_or(0, |it| u64::from(it.position));
        let mut window = Window::new(self.files.open(&name(FileKind::Log))?, segment.log_bytes);
        let end = window.length;
        let is_untimed = Position(last) <= end
            && window.is_untimed(self.files, Position(0)..end.min(Position(1)))?
            && window.is_untimed(self.files, Position(last)..end)?;
        self.files.close(window.file)?;
        Ok(!is_untimed)
    }

    /// Reads the entries of both index files, without trailing zeros. The files may be
    /// preallocated, so the read is limited to as many entries as the `.log` can have.
    pub(super) fn existing(
        &mut self,
        base: Offset,
        segment: Seen,
    ) -> Result<IndexBytes, OpenError> {
        let entries_max = segment.log_bytes.0 / u64_of(HEADER_BYTES) + 2;
        let mut read = |kind: FileKind, length: Option<ByteCount>, entry_bytes: usize| {
            let length = length.map_or(0, |length| length.0);
            let length = length.min(entries_max * u64_of(entry_bytes));
            let name = SegmentFile::new(base, kind).to_string();
            self.files.read_range(&name, 0, length)
        };
        let offsets = read(FileKind::Index, segment.index_bytes, index::OFFSET_ENTRY_BYTES)?;
        let times = read(FileKind::TimeIndex, segment.time_index_bytes, TIME_ENTRY_BYTES)?;
        let offsets = offsets[..index::offset_index_used(&offsets)].to_vec();
        let times = times[..index::time_index_used(&times)].to_vec();
        Ok(IndexBytes { offsets, times })
    }

    /// Walks a segment and compares its indexes with its batches. `is_flushed` says that the
    /// indexes were complete and synced, as they also are after a clean stop.
    pub(super) fn walk_and_compare(
        &mut self,
        walk: Walk<'_>,
        window: &mut Window,
        segment: Seen,
        is_flushed: bool,
    ) -> Result<Walked, OpenError> {
        let is_closed =
            (self.clean || is_flushed) && walk.from.is_none() && has_whole_entries(segment);
        let base = walk.base;
        let closing = walk.existing.last_time(walk.base);
        // An entry for time 0 at the base offset is all zeros, and so looks absent.
        let is_cut =
            |it: &Walked| is_closed && closing.timestamp.max(Timestamp(0)) < it.largest.timestamp;
        let mut walked = walk.run(self.files, window, self.rebuilt)?;
        // The fault may be in a header's timestamp, which only the batch's checksum shows.
        let disagrees =
            is_cut(&walked) || (!walked.are_times_right && closing.offset < walked.next);
        if disagrees && walk.from.is_none() && Position(0) < walk.checked_from {
            let checking = Walk { checked_from: Position(0), ..walk };
            walked = checking.run(self.files, window, self.rebuilt)?;
        }
        walked.are_times_right &= !is_cut(&walked);
        walked.is_existing_right &= walked.are_times_right;
        // Even correct indexes do not cover a marker that this recovery has written.
        let has_new_marker =
            self.report.lost_markers.iter().any(|it| (base..walked.next).contains(&it.offset));
        if is_closed && !has_new_marker && !walked.is_existing_right && walked.end == window.length
        {
            let kind = if walked.are_times_right { FileKind::Index } else { FileKind::TimeIndex };
            self.rebuilt.mismatches.push(Mismatch::rebuilt_index(base, kind));
        }
        Ok(walked)
    }

    /// Chooses a walked segment's indexes: the existing ones if Kafka would not recover the segment
    /// and each entry matches a batch, otherwise the rebuilt ones. Adds the closing time entry as
    /// Kafka's recovery does, unless a clean stop has written it.
    pub(super) fn reindex(
        &mut self,
        base: Offset,
        segment: Seen,
        walked: Walked,
        existing: Option<IndexBytes>,
    ) -> RecoveredSegment {
        let is_right = has_whole_entries(segment) && walked.is_existing_right;
        if !is_right {
            self.report.indexes_rebuilt.push(base);
        }
        let is_kept = |it: &IndexBytes| is_right && (self.clean || has_most_of(it, &walked.index));
        let kept = existing.filter(is_kept);
        let is_closed = self.clean && kept.is_some();
        let mut index = kept.unwrap_or(walked.index);
        if !is_closed {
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
        segment: Seen,
        index: &IndexBytes,
    ) -> Result<(), OpenError> {
        self.write_index(base, FileKind::Index, segment.index_bytes, &index.offsets)?;
        self.write_index(base, FileKind::TimeIndex, segment.time_index_bytes, &index.times)
    }

    fn write_index(
        &mut self,
        base: Offset,
        kind: FileKind,
        length: Option<ByteCount>,
        bytes: &[u8],
    ) -> Result<(), OpenError> {
        let file = SegmentFile::new(base, kind);
        let name = file.to_string();
        if let Some(length) = length.filter(|it| *it == byte_count(bytes.len())) {
            if !self.clean {
                self.files.forget(&name, Position(0), length)?;
            }
            let found = self.files.read_range(&name, 0, length.0)?;
            if found == bytes {
                return Ok(());
            }
        }
        let cleaned = file.with(Suffix::Cleaned).to_string();
        let target = self.files.create(&cleaned)?;
        self.files.truncate(target, ByteCount(0))?;
        self.files.write(target, Position(0), Bytes::copy_from_slice(bytes))?;
        self.files.step(Step::Sync { file: target })?;
        self.files.close(target)?;
        self.files.rename(&cleaned, &name)
    }
}

/// Whether both index files exist and neither ends inside an entry.
pub(super) fn has_whole_entries(segment: Seen) -> bool {
    let is_whole = |length: Option<ByteCount>, entry_bytes: usize| {
        length.is_some_and(|length| length.0.is_multiple_of(u64_of(entry_bytes)))
    };
    is_whole(segment.index_bytes, index::OFFSET_ENTRY_BYTES)
        && is_whole(segment.time_index_bytes, TIME_ENTRY_BYTES)
}

/// Whether an offset index has about as many entries as the rebuilt one. Restarts explain a few
/// missing entries, since each resets the index interval. A power cut may have emptied the file.
fn has_most_of(existing: &IndexBytes, walked: &IndexBytes) -> bool {
    const RESTARTS: usize = 4;
    let entries = |index: &IndexBytes| index.offsets.len() / index::OFFSET_ENTRY_BYTES;
    let existing = entries(existing);
    let walked = entries(walked);
    walked <= (existing + RESTARTS).max(2 * existing)
}
