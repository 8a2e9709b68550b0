//! Damage that stays in a segment. Reads go around it, as if its offsets were compacted away,
//! and the log is not cleaned: a round would copy it or stop at it.

use std::ops::Range;

use super::locate::{Notes, Slice};
use super::partition::{LogState, PartitionLog};
use super::retention::SegmentInfo;
use crate::sorting::DynSort;
use crate::units::{Offset, Position};

/// The last of so many in a segment covers its rest.
pub const CORRUPT_RANGES_MAX: usize = 256;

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
    /// The start of the next good batch, or where the segment ended when it was found.
    pub to: Boundary,
}

impl PartitionLog {
    /// The first segment from `base` on whose file is complete, on the device and under its name.
    pub fn resting_segment(&self, base: Offset) -> Option<SegmentInfo> {
        let later = self.sealed.range(self.sealed.partition_point(|it| it.base < base)..);
        let mut resting = later.filter(|it| it.unflushed.is_none() && !self.is_swapping(it.base));
        resting.next().filter(|_| !matches!(self.state, LogState::Offline(_))).map(|it| it.info())
    }

    /// No read gets these bytes from now on. Says whether any could before.
    pub fn hide(&mut self, corrupt_range: CorruptRange) -> bool {
        let CorruptRange { segment, from, to } = corrupt_range;
        let is_new = self.position_past_corruption(segment, from.at) < to.at;
        if is_new {
            self.corrupt_ranges.push(corrupt_range);
            self.corrupt_ranges.dyn_sort_by_key(|it| (it.segment, it.from.at));
            self.cleaning.abort();
            // A walk over the damage may have come to a wrong place.
            self.notes = Notes::default();
        }
        is_new
    }

    /// Whether a segment that it still has is known to be damaged.
    pub fn has_corrupt_ranges(&self) -> bool {
        let first = self.sealed.front().map_or(self.active.base, |it| it.base);
        self.corrupt_ranges.last().is_some_and(|it| first <= it.segment)
    }

    /// The offsets of all corrupt ranges.
    pub(crate) fn corrupt_offsets(&self) -> impl Iterator<Item = Range<Offset>> {
        self.corrupt_ranges.iter().map(|it| it.from.offset..it.to.offset)
    }

    /// Those of one segment, in their order.
    pub fn corrupt_ranges_of(&self, segment: Offset) -> impl Iterator<Item = &CorruptRange> {
        self.corrupt_ranges.iter().filter(move |it| it.segment == segment)
    }

    /// The end of the last corrupt range before a position, or the start of the segment.
    pub fn sound_from(&self, segment: Offset, at: Position) -> Boundary {
        let ends = self.corrupt_ranges_of(segment).map(|it| it.to).filter(|it| it.at <= at);
        ends.max_by_key(|it| it.at).unwrap_or(Boundary { at: Position(0), offset: segment })
    }

    /// The first offset from this one on that is in no corrupt range.
    pub fn offset_past_corruption(&self, offset: Offset) -> Offset {
        let pass =
            |at, it: &CorruptRange| if it.from.offset <= at { it.to.offset.max(at) } else { at };
        self.corrupt_ranges.iter().fold(offset, pass)
    }

    /// The first position of a segment, from `at` on, that is in no corrupt range.
    pub fn position_past_corruption(&self, segment: Offset, at: Position) -> Position {
        let pass = |at, it: &CorruptRange| if it.from.at <= at { it.to.at.max(at) } else { at };
        self.corrupt_ranges_of(segment).fold(at, pass)
    }

    /// The part of a slice between the corrupt ranges before and after an offset.
    pub(super) fn between_corrupt_ranges(&self, mut slice: Slice, offset: Offset) -> Slice {
        for corrupt_range in self.corrupt_ranges_of(slice.segment) {
            if offset < corrupt_range.to.offset {
                let (at, exact) = match slice.at < corrupt_range.from.at {
                    true => (slice.at, slice.exact),
                    // A wrong index entry must not skip the batches before the damage.
                    false => (self.sound_from(slice.segment, corrupt_range.from.at).at, false),
                };
                // The high watermark may not have reached it yet.
                let end = slice.end.min(corrupt_range.from.at);
                let next_segment = Some(corrupt_range.to.offset);
                return Slice { at, exact, end, next_segment, ..slice };
            }
            if slice.at < corrupt_range.to.at {
                slice.at = corrupt_range.to.at;
                slice.exact = false;
            }
        }
        slice
    }

    /// After a resume: the corrupt ranges that recovery has not cut out of their segments.
    pub(super) fn inherit_corrupt_ranges(&mut self, before: &PartitionLog) {
        let size = |base| Some(self.segments().find(|it| it.base == base)?.size.0);
        let is_left = |it: &&CorruptRange| Some(it.to.at.0) <= size(it.segment);
        self.corrupt_ranges = before.corrupt_ranges.iter().filter(is_left).copied().collect();
    }
}
