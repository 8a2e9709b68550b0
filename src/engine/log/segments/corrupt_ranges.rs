//! Tracks the damaged ranges that stay in a log's segments.
//!
//! Reads skip such a range, as if its offsets were compacted away. A log with a corrupt range is
//! not compacted, because the cleaner would either copy the damage or stop at it.

use std::ops::Range;

use crate::log::partition::PartitionLog;
use crate::units::{Offset, Position};

/// The most corrupt ranges in one segment. The last of them extends to the segment's end.
pub const CORRUPT_RANGES_MAX: usize = 256;

/// A place between two batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Boundary {
    /// The position in the `.log`.
    pub at: Position,
    /// Batches before the boundary have lower offsets. Batches after it have this offset or higher.
    pub offset: Offset,
}

/// A range of a segment that is not served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CorruptRange {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The end of the last good batch.
    pub from: Boundary,
    /// The start of the next good batch, or else the segment's end when the damage was found.
    pub to: Boundary,
}

impl PartitionLog {
    /// Whether a segment that the log still has is known to be damaged.
    pub fn has_corrupt_ranges(&self) -> bool {
        self.corrupt_ranges.last().is_some_and(|range| self.first_base() <= range.segment)
    }

    /// Returns the offsets of all corrupt ranges.
    pub(crate) fn corrupt_offsets(&self) -> impl Iterator<Item = Range<Offset>> {
        self.corrupt_ranges.iter().map(|range| range.from.offset..range.to.offset)
    }

    /// Returns the corrupt ranges of one segment, in the order of their positions.
    pub fn corrupt_ranges_of(&self, segment: Offset) -> impl Iterator<Item = &CorruptRange> {
        self.corrupt_ranges.iter().filter(move |range| range.segment == segment)
    }

    /// Returns the start of the undamaged part that leads up to `at`: the end of the last corrupt
    /// range before `at`, or else the start of the segment.
    pub fn sound_from(&self, segment: Offset, at: Position) -> Boundary {
        let segment_start = Boundary { at: Position(0), offset: segment };
        let range_ends = self.corrupt_ranges_of(segment).map(|range| range.to);
        let last_end = range_ends.filter(|end| end.at <= at).max_by_key(|end| end.at);
        last_end.unwrap_or(segment_start)
    }

    /// Returns the first offset from `offset` on that is in no corrupt range.
    pub fn offset_past_corruption(&self, mut offset: Offset) -> Offset {
        for range in &self.corrupt_ranges {
            if (range.from.offset..range.to.offset).contains(&offset) {
                offset = range.to.offset;
            }
        }
        offset
    }

    /// Returns the first position of a segment, from `at` on, that is in no corrupt range.
    pub fn position_past_corruption(&self, segment: Offset, mut at: Position) -> Position {
        for range in self.corrupt_ranges_of(segment) {
            if (range.from.at..range.to.at).contains(&at) {
                at = range.to.at;
            }
        }
        at
    }

    /// Takes over the corrupt ranges of `old_log`, which this log replaces after a resume. Ranges
    /// that recovery has cut out of their segments are dropped.
    pub(in crate::log) fn inherit_corrupt_ranges(&mut self, old_log: &PartitionLog) {
        let still_exists = |range: &CorruptRange| {
            let segment = self.segments().find(|segment| segment.base == range.segment);
            segment.is_some_and(|segment| range.to.at.0 <= segment.size.0)
        };
        self.corrupt_ranges = old_log.corrupt_ranges.iter().copied().filter(still_exists).collect();
    }

    /// The offset at which readers would meet the first corrupt range. A truncation to this offset
    /// removes that range and all later ones.
    pub fn first_damage(&self) -> Option<Offset> {
        let log_start = self.cursors().log_start;
        let first_range = self.corrupt_ranges.iter().find(|range| log_start < range.to.offset)?;
        Some(first_range.from.offset.max(log_start))
    }
}
