//! Damage that stays in a sealed segment. Reads go around it, as if its offsets were compacted
//! away, and the log is not cleaned: a round would copy it or stop at it.

use super::locate::Slice;
use super::partition::{LogState, PartitionLog};
use super::retention::SegmentInfo;
use crate::units::{Offset, Position};

/// A place between two batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Boundary {
    /// Where in the `.log`.
    pub at: Position,
    /// Batches before it have lower offsets, those after it none.
    pub offset: Offset,
}

/// A range of a segment that is not served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CorruptRange {
    /// Base offset of the segment.
    pub segment: Offset,
    /// The end of the last good batch.
    pub from: Boundary,
    /// The start of the next good batch, or the segment's end.
    pub to: Boundary,
}

impl PartitionLog {
    /// The first segment from `base` on whose file is complete, on the device and under its name.
    pub fn resting_segment(&self, base: Offset) -> Option<SegmentInfo> {
        let later = self.sealed.range(self.sealed.partition_point(|it| it.base < base)..);
        let mut resting = later.filter(|it| it.unflushed.is_none() && !self.is_swapping(it.base));
        resting.next().filter(|_| !matches!(self.state, LogState::Offline(_))).map(|it| it.info())
    }

    /// No read gets these bytes from now on.
    pub fn hide(&mut self, corrupt_range: CorruptRange) {
        if !self.corrupt_ranges.contains(&corrupt_range) {
            self.corrupt_ranges.push(corrupt_range);
            self.corrupt_ranges.sort_by_key(|it| (it.segment, it.from.at));
            self.cleaning.abort();
        }
    }

    /// Whether a segment that it still has is known to be damaged.
    pub fn has_corrupt_ranges(&self) -> bool {
        self.corrupt_ranges
            .last()
            .zip(self.sealed.front())
            .is_some_and(|(it, first)| first.base <= it.segment)
    }

    /// The first offset from this one on that is in no corrupt range.
    pub fn offset_past_corruption(&self, offset: Offset) -> Offset {
        let pass =
            |at, it: &CorruptRange| if it.from.offset <= at { it.to.offset.max(at) } else { at };
        self.corrupt_ranges.iter().fold(offset, pass)
    }

    /// The same for a position in a segment.
    pub fn position_past_corruption(&self, segment: Offset, at: Position) -> Position {
        let pass = |at, it: &CorruptRange| if it.from.at <= at { it.to.at.max(at) } else { at };
        self.corrupt_ranges.iter().filter(|it| it.segment == segment).fold(at, pass)
    }

    /// The part of a slice between the corrupt ranges before and after an offset.
    pub(super) fn between_corrupt_ranges(&self, mut slice: Slice, offset: Offset) -> Slice {
        for corrupt_range in self.corrupt_ranges.iter().filter(|it| it.segment == slice.segment) {
            if offset < corrupt_range.to.offset {
                let (at, exact) = (
                    slice.at.min(corrupt_range.from.at),
                    slice.exact && slice.at < corrupt_range.from.at,
                );
                let next_segment = Some(corrupt_range.to.offset);
                return Slice { at, exact, end: corrupt_range.from.at, next_segment, ..slice };
            }
            if slice.at < corrupt_range.to.at {
                (slice.at, slice.exact) = (corrupt_range.to.at, false);
            }
        }
        slice
    }

    /// After a resume: the corrupt ranges of the segments that recovery has left unchanged.
    pub(super) fn inherit_corrupt_ranges(&mut self, before: &PartitionLog) {
        let size = |log: &PartitionLog, base| Some(log.segments().find(|it| it.base == base)?.size);
        let is_left = |it: &&CorruptRange| size(self, it.segment) == size(before, it.segment);
        self.corrupt_ranges = before.corrupt_ranges.iter().filter(is_left).copied().collect();
    }
}
