//! Tells which part of a log is in its files, for checks that read the files on other threads. A
//! file's length is no guide to that: the newest batches may be only in the write cache, and a
//! preallocated file is longer than its batches.

use std::ops::Range;

use super::index_page::{IndexPage, IndexedBatch, index_position};
use crate::disk::FileId;
use crate::format::index;
use crate::log::partition::PartitionLog;
use crate::log::segments::corrupt_ranges::Boundary;
use crate::log::segments::list::SegmentInfo;
use crate::log::state::LogState;
use crate::units::{ByteCount, Offset, Position};

impl PartitionLog {
    /// The synced part of the active segment, and the segment's `.log`. Returns `None` if no part
    /// is synced or the log is offline.
    pub fn synced_part(&self) -> Option<(SegmentInfo, FileId)> {
        let synced = self.file_target();
        let has_synced_part = synced.segment == self.active.base && synced.at > Position(0);
        let is_offline = matches!(self.state, LogState::Offline(_));
        if !has_synced_part || is_offline {
            return None;
        }

        let part = SegmentInfo {
            base: synced.segment,
            size: ByteCount(synced.at.0),
            largest_timestamp: synced.largest.timestamp,
            modified_ms: self.active.modified_ms,
            next_base: synced.next,
        };
        Some((part, self.active.files.log))
    }

    /// The segment's base offset and the position up to which the log is written to its files.
    pub(crate) fn written_end(&self) -> (Offset, Position) {
        (self.boundaries.written().segment, self.boundaries.written().at)
    }

    /// Whether a segment still has this file open. Retention, the cleaner and a resume close or
    /// replace a segment's file.
    pub fn has_file(&self, segment: Offset, file: FileId) -> bool {
        self.open_log(segment) == Some(file)
    }

    /// Whether a segment still has this file open, and the file still has the segment's name.
    pub fn is_named(&self, segment: Offset, file: FileId) -> bool {
        self.has_file(segment, file) && !self.is_swapping(segment) && self.check_readable().is_ok()
    }

    /// The length of a sealed segment's file, once it is final.
    pub(crate) fn final_size(&self, segment: Offset) -> Option<ByteCount> {
        self.complete_segment(segment).map(|sealed| sealed.size)
    }

    /// The written range of a segment that surrounds `at`. It starts after the previous corrupt
    /// range, and ends at the next corrupt range or at the end of the written batches.
    pub(crate) fn stored_around(&self, segment: Offset, at: Position) -> Range<Boundary> {
        let start = self.sound_from(segment, at);
        let next_corrupt = self.corrupt_ranges_of(segment).find(|range| at < range.to.at);
        let written = self.boundaries.written();
        let end = if let Some(corrupt) = next_corrupt {
            corrupt.from
        } else if let Some(sealed) = self.complete_segment(segment) {
            Boundary { at: Position(sealed.size.0), offset: sealed.next_base }
        } else if written.segment == segment {
            Boundary { at: written.at, offset: written.next }
        } else {
            // Nothing of the segment is written yet.
            start
        };
        start..end
    }

    /// A segment's last index entry at or before `limit`, from memory or else from `page`.
    pub(crate) fn floor_entry(
        &self,
        segment: Offset,
        file: FileId,
        page: &IndexPage,
        limit: Position,
    ) -> Option<IndexedBatch> {
        let offset_index = self.offset_index_in_memory(segment, file);
        match index::floor_by_position(offset_index, index_position(limit)) {
            Some(entry) => Some(IndexedBatch::of(segment, entry)),
            None => page.floor_by_position(limit),
        }
    }

    /// The sealed segment with this base, if the plan that ends its `.log` has completed.
    fn complete_segment(&self, base: Offset) -> Option<SegmentInfo> {
        let index = self.sealed_floor(base)?;
        let sealed = &self.sealed[index];
        (sealed.base == base && sealed.is_seal_complete).then(|| sealed.info())
    }
}
