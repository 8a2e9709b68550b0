//! What of a log is in its files, for checks that read them on other threads. The write cache has
//! the rest, and a preallocated file is longer than its batches.

use std::ops::Range;

use super::corrupt_ranges::Boundary;
use super::partition::{LogState, PartitionLog, Target};
use super::retention::SegmentInfo;
use crate::disk::FileId;
use crate::format::index;
use crate::units::{ByteCount, Offset, Position};

impl PartitionLog {
    /// The active segment as far as its file is synced, and that file. `None` while nothing is.
    pub fn synced_part(&self) -> Option<(SegmentInfo, FileId)> {
        let Target { next, segment, at, largest } = self.file_target();
        let part = SegmentInfo {
            base: segment,
            size: ByteCount(at.0),
            largest_timestamp: largest.timestamp,
            modified_ms: self.active.modified_ms,
            next_base: next,
        };
        let is_there = segment == self.active.base && Position(0) < at;
        let is_offline = matches!(self.state, LogState::Offline(_));
        (is_there && !is_offline).then_some((part, self.active.files.log))
    }

    /// The segment and position up to which the files have the log.
    pub(crate) fn written_end(&self) -> (Offset, Position) {
        (self.cache.written.segment, self.cache.written.at)
    }

    /// Whether a segment still has this file open: retention, the cleaner and a resume end that.
    pub fn has_file(&self, segment: Offset, file: FileId) -> bool {
        self.open_log(segment) == Some(file)
    }

    /// Whether a segment still has this file open, and the file still has the segment's name.
    pub fn is_named(&self, segment: Offset, file: FileId) -> bool {
        self.has_file(segment, file) && !self.is_swapping(segment) && self.check_readable().is_ok()
    }

    /// The length of a sealed segment's file, once it is final.
    pub(crate) fn final_size(&self, segment: Offset) -> Option<ByteCount> {
        self.complete_segment(segment).map(|it| it.size)
    }

    /// What a segment's file has between the corrupt ranges before and after a position.
    pub(crate) fn stored_around(&self, segment: Offset, at: Position) -> Range<Boundary> {
        let start = self.sound_from(segment, at);
        let written = self.cache.written;
        let end = match self.complete_segment(segment) {
            Some(it) => Boundary { at: Position(it.size.0), offset: it.next_base },
            None if written.segment == segment => Boundary { at: written.at, offset: written.next },
            None => start,
        };
        let next = self.corrupt_ranges_of(segment).find(|it| at < it.to.at);
        start..next.map_or(end, |it| it.from)
    }

    /// Index entries from a position back to `after`, each twice as far from it as the one before.
    pub(crate) fn entries_before(
        &self,
        segment: Offset,
        file: FileId,
        after: Position,
        at: Position,
    ) -> Vec<(Offset, Position)> {
        let floor = |limit: Position| {
            if segment != self.active.base {
                return self.sealed_entry(segment, file, limit);
            }
            let limit = u32::try_from(limit.0).unwrap_or(u32::MAX);
            let entry = index::floor_by_position(&self.active.index.offsets, limit)?;
            Some((entry.offset(segment), Position(entry.position.into())))
        };
        let earlier = |(_, last): &(Offset, Position)| {
            floor(Position(last.0.checked_sub(1 + at.0.saturating_sub(last.0))?))
        };
        std::iter::successors(floor(at), earlier).take_while(|it| after < it.1).collect()
    }

    fn complete_segment(&self, base: Offset) -> Option<SegmentInfo> {
        let sealed = &self.sealed[self.sealed_floor(base)?];
        (sealed.base == base && sealed.is_seal_complete).then(|| sealed.info())
    }
}
