//! Finds the range of a segment in which a ListOffsets request by timestamp has its result.
//!
//! The log only returns the range. The caller reads the batches in it and finds the record
//! (`LogSegment#findOffsetByTimestamp`). Kafka searches a single segment, and reports no result if
//! that segment has lost the matching records. Here the search continues in the later segments.

use super::locate::{Located, ReadError};
use crate::disk::{FileId, Plan};
use crate::format::index;
use crate::log::partition::PartitionLog;
use crate::log::segments::list::SegmentInfo;
use crate::log::segments::segment::{Largest, relative};
use crate::units::{ByteCount, Offset, Position, Timestamp};

/// The next step of a search by timestamp.
#[expect(clippy::large_enum_variant, reason = "a load is rare, and its plan is handed on at once")]
#[derive(Debug, PartialEq)]
pub enum TimestampSearch {
    /// No record has such a timestamp.
    Nothing,
    /// The segment must be loaded first. Run this plan, complete it, and search again.
    Load(Plan),
    /// An earlier plan is loading the segment. Complete that plan, and search again.
    Loading,
    /// Read the batches of this range, in order.
    Scan(Scan),
}

/// A range of batches, and the record to find in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Scan {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The segment's open `.log`.
    pub file: FileId,
    /// The start of the first batch to examine, by the index entries that the log has in memory.
    pub from: Position,
    /// An offset of the first batch that can have the record, by the same entries.
    pub from_offset: Offset,
    /// The readable end of the segment.
    pub to: Position,
    /// Records before this offset are deleted, and must be skipped.
    pub offset_min: Offset,
    /// A search by timestamp wants the first record at or above this timestamp. A search for the
    /// max timestamp wants the first batch with exactly this max timestamp, and in that batch the
    /// first record that has it.
    pub timestamp: Timestamp,
}

/// The record that a search wants.
#[derive(Clone, Copy)]
enum SearchGoal {
    /// The first record at or above this timestamp.
    AtOrAbove(Timestamp),
    /// The first record with the segment's largest timestamp, whose batch is already known.
    Largest(Largest),
}

/// The parts of a segment that a search needs, whether the segment is active or sealed.
struct SearchedSegment<'a> {
    base: Offset,
    file: FileId,
    size: ByteCount,
    offset_index: &'a [u8],
    time_index: &'a [u8],
}

impl PartitionLog {
    /// Searches for the first record, in offset order, with a timestamp at or above `target`.
    ///
    /// # Errors
    /// [`ReadError::Offline`].
    pub fn timestamp_search(&mut self, target: Timestamp) -> Result<TimestampSearch, ReadError> {
        self.timestamp_search_from(target, Offset(0))
    }

    /// Like [`Self::timestamp_search`], but begins at the segment that holds `from`.
    pub(crate) fn timestamp_search_from(
        &mut self,
        target: Timestamp,
        from: Offset,
    ) -> Result<TimestampSearch, ReadError> {
        self.check_readable()?;
        let from = from.max(self.cursors().log_start);
        let first_number = self.sealed.partition_point(|segment| segment.next_base <= from);
        let distance = self
            .segments_from(first_number)
            .position(|segment| segment.size.0 > 0 && segment.largest_timestamp >= target);
        let Some(distance) = distance else { return Ok(TimestampSearch::Nothing) };
        Ok(self.search_segment(first_number + distance, SearchGoal::AtOrAbove(target)))
    }

    /// The segment of a scan that a search has just returned, unless it is the active segment.
    pub(crate) fn sealed_of(&self, scan: &Scan) -> Option<SegmentInfo> {
        let number = self.sealed_number_of_base(scan.segment)?;
        Some(self.sealed[number].info())
    }

    /// Searches for the first record with the largest timestamp among the readable records. A
    /// larger timestamp above the high watermark does not hide that record.
    ///
    /// # Errors
    /// [`ReadError::Offline`].
    pub fn max_timestamp_search(&mut self) -> Result<TimestampSearch, ReadError> {
        self.check_readable()?;
        let mut best: Option<(usize, Largest)> = None;
        for (number, largest) in self.readable_largest_timestamps().enumerate() {
            let is_empty = self.sealed.get(number).is_some_and(|segment| segment.size.0 == 0);
            // In a tie the earlier segment wins, because it has the first such record.
            let is_larger = best.is_none_or(|(_, so_far)| largest.timestamp > so_far.timestamp);
            if is_larger && !is_empty {
                best = Some((number, largest));
            }
        }
        let Some((number, largest)) = best else { return Ok(TimestampSearch::Nothing) };
        Ok(self.search_segment(number, SearchGoal::Largest(largest)))
    }

    /// The largest timestamp in the readable part of each segment, oldest segment first.
    fn readable_largest_timestamps(&self) -> impl Iterator<Item = Largest> + '_ {
        let readable_end = self.boundaries.readable();
        self.sealed
            .iter()
            .map(|segment| (segment.base, segment.largest))
            .chain([(self.active.base, self.active.largest)])
            .take_while(move |&(base, _)| base <= readable_end.segment)
            .map(move |(base, largest)| {
                let is_last_readable = base == readable_end.segment;
                if is_last_readable { readable_end.largest } else { largest }
            })
    }

    /// Finds the range to scan in one segment. `number` is an index in `self.sealed`, or the length
    /// of `self.sealed` for the active segment.
    fn search_segment(&mut self, number: usize, goal: SearchGoal) -> TimestampSearch {
        if number < self.sealed.len() {
            match self.ensure_loaded(number) {
                Some(Located::Load(plan)) => return TimestampSearch::Load(plan),
                Some(_) => return TimestampSearch::Loading,
                None => {}
            }
        }
        let segment = self.searched_segment(number);
        let base = segment.base;
        let log_start = self.cursors().log_start;

        let (start_offset, timestamp) = match goal {
            SearchGoal::AtOrAbove(target) => {
                let entry = index::floor_by_timestamp(segment.time_index, target.0);
                let entry_offset = entry.map_or(base, |entry| entry.offset(base));
                (entry_offset.max(log_start), target)
            }
            SearchGoal::Largest(largest) => (largest.offset, largest.timestamp),
        };
        let from = floor_position(segment.offset_index, base, start_offset);
        let to = self.readable_end(base, Position(segment.size.0));
        if from >= to {
            return TimestampSearch::Nothing;
        }
        TimestampSearch::Scan(Scan {
            segment: base,
            file: segment.file,
            from,
            from_offset: if segment.offset_index.is_empty() { base } else { start_offset },
            to,
            offset_min: log_start,
            timestamp,
        })
    }

    /// Borrows the active segment, or a sealed segment that is loaded.
    fn searched_segment(&self, number: usize) -> SearchedSegment<'_> {
        let Some(sealed) = self.sealed.get(number) else {
            return SearchedSegment {
                base: self.active.base,
                file: self.active.files.log,
                size: self.active.size,
                offset_index: &self.active.index.offsets,
                time_index: &self.active.index.times,
            };
        };
        SearchedSegment {
            base: sealed.base,
            file: sealed.log.expect("it is loaded"),
            size: sealed.size,
            offset_index: sealed.offset_index(),
            time_index: sealed.time_index(),
        }
    }
}

/// The position of the last index entry at or before `offset`, or the start of the segment.
fn floor_position(offset_index: &[u8], base: Offset, offset: Offset) -> Position {
    let relative_offset = relative(base, offset).unwrap_or(u32::MAX);
    let entry = index::floor_by_offset(offset_index, relative_offset);
    entry.map_or(Position(0), |entry| Position(u64::from(entry.position)))
}
