//! Bounds the number of a shard's open sealed segments.
//!
//! A sealed segment costs a few dozen bytes until it is read. Then its `.log` is opened. Beyond the
//! limit, the segments that were read longest ago are closed again.
//!
//! A reader pins its file from the moment of the opening, and a pinned file is never closed. So the
//! limit costs only further openings, and no reader waits for room. A pinned file that is due to be
//! closed leaves the list, and its last pin puts it back.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use crate::disk::Plan;
use crate::shard::partitions::{PartitionCell, Partitions};
use crate::units::Offset;

/// A log's number and a segment's base offset.
type SegmentKey = (u32, Offset);

/// The sealed segments that one shard has open, by their last use.
pub struct SealedFiles {
    files_max: usize,
    /// The value of the clock when each segment was last used.
    last_uses: FxHashMap<SegmentKey, u64>,
    /// The segments by their last use. The first one is the next to be closed.
    by_use: BTreeMap<u64, SegmentKey>,
    /// A logical clock, which advances with each use of a segment.
    clock: u64,
}

impl SealedFiles {
    /// Makes an empty list with this limit.
    pub fn new(files_max: usize) -> SealedFiles {
        SealedFiles {
            files_max,
            last_uses: FxHashMap::default(),
            by_use: BTreeMap::new(),
            clock: 0,
        }
    }

    /// Counts a sealed segment's `.log` as open. Returns the plans that close the files beyond the
    /// limit.
    pub fn note_open(
        &mut self,
        cell: &PartitionCell,
        segment: Offset,
        partitions: &Partitions,
    ) -> Vec<Plan> {
        if cell.log().open_log(segment).is_none() {
            return Vec::new();
        }
        self.note(cell.number, segment);
        let closing = |(log_number, segment)| {
            let cell = partitions.cell(log_number)?;
            let file = cell.log().open_log(segment)?;
            if cell.pins.defer_eviction(file) { None } else { cell.log_mut().unload(segment) }
        };
        self.over_limit().into_iter().filter_map(closing).collect()
    }

    /// Notes that a segment is open, and has just been used.
    pub fn note(&mut self, log_number: u32, segment: Offset) {
        let key = (log_number, segment);
        self.clock += 1;
        if let Some(previous_use) = self.last_uses.insert(key, self.clock) {
            self.by_use.remove(&previous_use);
        }
        self.by_use.insert(self.clock, key);
    }

    /// Marks a segment as just read. An active segment is not in the list, and is ignored.
    pub fn touch(&mut self, log_number: u32, segment: Offset) {
        if self.last_uses.contains_key(&(log_number, segment)) {
            self.note(log_number, segment);
        }
    }

    /// Removes segments from the list until the limit holds. Returns them for the caller to close.
    fn over_limit(&mut self) -> Vec<SegmentKey> {
        let mut evicted = Vec::new();
        while self.files_max.max(1) < self.last_uses.len() {
            let (_, key) = self.by_use.pop_first().expect("both maps hold the same keys");
            self.last_uses.remove(&key);
            evicted.push(key);
        }
        evicted
    }

    /// Removes all segments of a log.
    pub fn forget(&mut self, log_number: u32) {
        self.forget_if(|(log, _)| log == log_number);
    }

    /// Removes a log's segments before `first`, which have been deleted.
    pub fn forget_before(&mut self, log_number: u32, first: Offset) {
        self.forget_if(|(log, segment)| log == log_number && segment < first);
    }

    /// Removes a log's segments in `from..to`. The segment that has replaced them is not open yet.
    pub fn forget_range(&mut self, log_number: u32, from: Offset, to: Offset) {
        self.forget_if(|(log, segment)| log == log_number && from <= segment && segment < to);
    }

    fn forget_if(&mut self, is_gone: impl Fn(SegmentKey) -> bool) {
        for (_, last_use) in self.last_uses.extract_if(|key, _| is_gone(*key)) {
            self.by_use.remove(&last_use);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_segment_read_longest_ago_goes_first() {
        let mut sealed = SealedFiles::new(2);
        sealed.note(1, Offset(0));
        sealed.note(1, Offset(5));
        sealed.touch(1, Offset(0));
        sealed.touch(1, Offset(9));
        sealed.note(2, Offset(0));
        assert_eq!(sealed.over_limit(), vec![(1, Offset(5))]);
        sealed.forget(2);
        sealed.note(1, Offset(7));
        sealed.forget_before(1, Offset(7));
        assert_eq!((sealed.last_uses.len(), sealed.by_use.len()), (1, 1));
    }
}
