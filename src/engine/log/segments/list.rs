//! The list of a log's segments: their sizes, and the search for one by its base offset.
//!
//! A segment's *number* is its index among the sealed segments.

use super::segment::SealedSegment;
use crate::disk::FileId;
use crate::log::partition::PartitionLog;
use crate::log::state::LogState;
use crate::units::{ByteCount, Offset, Position, Timestamp};

/// The facts about a segment that retention needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentInfo {
    /// The base offset.
    pub base: Offset,
    /// The size of the `.log`. As in Kafka, the indexes do not count.
    pub size: ByteCount,
    /// The largest timestamp of the records, -1 if they have none, or [`SegmentInfo::UNREAD`].
    pub largest_timestamp: Timestamp,
    /// The time at which the `.log` was last written. It is used if no record has a timestamp.
    pub modified_ms: i64,
    /// The base offset of the next segment. For the active segment it is the end of the log.
    pub next_base: Offset,
}

impl SegmentInfo {
    /// Stands for a largest timestamp that has not been read. It is an upper bound, so the segment
    /// does not expire and no search by time skips it.
    pub const UNREAD: Timestamp = Timestamp(i64::MAX);

    /// Whether this describes the same segment as `earlier`, whose timestamp may have been unread.
    pub fn is_still(self, earlier: SegmentInfo) -> bool {
        let while_unread = SegmentInfo { largest_timestamp: Self::UNREAD, ..self };
        earlier == self || earlier == while_unread
    }

    /// The timestamp from which retention measures the segment's age.
    pub fn retention_timestamp(&self) -> Timestamp {
        if self.largest_timestamp < Timestamp(0) {
            Timestamp(self.modified_ms)
        } else {
            self.largest_timestamp
        }
    }

    pub(in crate::log) fn has_no_bytes(&self) -> bool {
        self.size == ByteCount(0)
    }
}

impl PartitionLog {
    /// All segments, oldest first; the last one is active.
    pub fn segments(&self) -> impl Iterator<Item = SegmentInfo> + '_ {
        self.segments_from(0)
    }

    /// Like [`PartitionLog::segments`], but without the batches after the log end. Those have
    /// failed or may still fail, so no record must be deleted on their account.
    pub fn stored_segments(&self) -> impl Iterator<Item = SegmentInfo> + '_ {
        let end = self.boundaries.end();
        self.segments().map(move |mut segment| {
            // While the log serves, the staged offsets keep their segment from being deleted.
            if self.state != LogState::Serving {
                segment.next_base = segment.next_base.min(end.next);
            }
            if end.segment < segment.base {
                segment.size = ByteCount(0);
                segment.largest_timestamp = Timestamp::NONE;
            } else if end.segment == segment.base && end.at.0 < segment.size.0 {
                segment.size = ByteCount(end.at.0);
                segment.largest_timestamp = end.largest.timestamp;
            }
            segment
        })
    }

    /// Like [`PartitionLog::segments`], but without the first `skipped` sealed segments.
    pub(in crate::log) fn segments_from(
        &self,
        skipped: usize,
    ) -> impl Iterator<Item = SegmentInfo> + '_ {
        let active = SegmentInfo {
            base: self.active.base,
            size: self.active.size,
            largest_timestamp: self.active.largest.timestamp,
            modified_ms: self.active.modified_ms,
            next_base: self.cursors().next,
        };
        self.sealed.range(skipped..).map(SealedSegment::info).chain([active])
    }

    /// The sealed segments whose flush (the sync of all their files after the roll) has not
    /// completed. They are the newest sealed segments, because flushes run in order.
    pub(in crate::log) fn unflushed(&self) -> impl Iterator<Item = &SealedSegment> {
        let newest_first = self.sealed.iter().rev();
        let count = newest_first.take_while(|segment| segment.unflushed.is_some()).count();
        self.sealed.range(self.sealed.len() - count..)
    }

    /// The number of local segments.
    pub(crate) fn segment_count(&self) -> usize {
        self.sealed.len() + 1
    }

    /// Returns the base offset of the first local segment.
    pub(in crate::log) fn first_base(&self) -> Offset {
        self.sealed.front().map_or(self.active.base, |segment| segment.base)
    }

    /// The base offset of the segment that takes appends.
    pub(crate) fn active_base(&self) -> Offset {
        self.active.base
    }

    /// Whether the segment with this base lies before the segment of the high watermark. Such a
    /// segment gets no more records, and all its records are visible.
    pub fn is_complete(&self, segment: Offset) -> bool {
        segment < self.boundaries.readable().segment
    }

    /// The segment and the position of an offset that begins a segment or is the high watermark.
    pub(crate) fn known_place_of(&self, offset: Offset) -> Option<(Offset, Position)> {
        if offset == self.active.base || self.sealed_with_base(offset).is_some() {
            return Some((offset, Position(0)));
        }
        let readable = self.boundaries.readable();
        (readable.next == offset).then_some((readable.segment, readable.at))
    }

    /// The total size of all `.log` files, including staged batches but not refused ones.
    pub fn size(&self) -> ByteCount {
        let bytes: u64 = self.segments().map(|segment| segment.size.0).sum();
        ByteCount(bytes - self.refused_bytes().0)
    }

    /// The size of the batches from this place on, with those in flight. A log that is out of
    /// service has refused those, and so has none.
    pub(crate) fn accepted_bytes_from(&self, segment: Offset, at: Position) -> ByteCount {
        if self.state != LogState::Serving {
            return ByteCount(0);
        }
        self.bytes_from(segment, at)
    }

    /// The size of the batches that failed when the log went out of service. Its segments count
    /// them until it resumes.
    pub(in crate::log) fn refused_bytes(&self) -> ByteCount {
        if self.state == LogState::Serving {
            return ByteCount(0);
        }
        let end = self.boundaries.end();
        self.bytes_from(end.segment, end.at)
    }

    pub(in crate::log) fn bytes_from(&self, segment: Offset, at: Position) -> ByteCount {
        let sealed = self.sealed.iter().rev().take_while(|sealed| segment <= sealed.base);
        let sealed_bytes: u64 = sealed.map(|sealed| sealed.size.0).sum();
        ByteCount((sealed_bytes + self.active.size.0).saturating_sub(at.0))
    }

    /// The memory that the indexes of a sealed segment take, if its `.log` is open.
    pub fn loaded_bytes(&self, base: Offset) -> Option<ByteCount> {
        self.sealed_with_base(base)?.loaded_bytes()
    }

    /// Whether a `.snapshot` exists at a segment's base offset, or will exist once the previous
    /// segment is finished.
    pub(in crate::log) fn has_snapshot(&self, base: Offset) -> bool {
        if self.active.base == base {
            return self.active.extras.snapshot;
        }
        self.sealed_with_base(base).is_some_and(|segment| segment.extras.snapshot)
    }

    /// The `.log` of the segment with this base offset, if that file is open.
    pub(crate) fn open_log(&self, segment: Offset) -> Option<FileId> {
        if segment == self.active.base {
            return Some(self.active.files.log);
        }
        let number = self.sealed_number_of_base(segment)?;
        self.sealed[number].log
    }

    /// The `.log` that the unwritten bytes belong to.
    ///
    /// The file may be that of a deleted segment: the log may have stopped between a roll and the
    /// roll's plan, and retention may have removed the sealed segment since. The file stays open
    /// and keeps its name until that plan has run.
    pub(in crate::log) fn file_of_unwritten(&self) -> FileId {
        let base = self.boundaries.end().segment;
        if let Some(file) = self.open_log(base) {
            return file;
        }
        let deleted = self.deleted.iter().find(|segment| segment.base == base);
        let file = deleted.and_then(|segment| segment.log);
        file.expect("a segment with unwritten bytes is open")
    }

    /// The index in `self.sealed` of the last segment whose base is at or below the offset.
    pub(in crate::log) fn sealed_floor(&self, offset: Offset) -> Option<usize> {
        self.sealed.partition_point(|segment| segment.base <= offset).checked_sub(1)
    }

    /// The last sealed segment whose base is at or below the offset.
    pub(in crate::log) fn sealed_floor_segment(&self, offset: Offset) -> Option<&SealedSegment> {
        self.sealed_floor(offset).map(|number| &self.sealed[number])
    }

    /// The index in `self.sealed` of the segment with exactly this base offset.
    pub(in crate::log) fn sealed_number_of_base(&self, base: Offset) -> Option<usize> {
        self.sealed.binary_search_by_key(&base, |segment| segment.base).ok()
    }

    fn sealed_with_base(&self, base: Offset) -> Option<&SealedSegment> {
        self.sealed_number_of_base(base).map(|number| &self.sealed[number])
    }
}
