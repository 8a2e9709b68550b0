//! Finds where the last N records of several partitions begin, for `--from -N` and `from=-N`.
//!
//! Offsets don't count records: transaction markers, aborted records and compaction leave gaps. So
//! each partition is read backwards in growing steps, until it has shown enough records. This
//! module chooses the ranges, and its caller fetches them.

use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

/// Each step back is this many times as long as the one before.
const STEP_FACTOR: i64 = 4;

/// A record's timestamp and offset, ordered by timestamp first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub time: i64,
    pub offset: i64,
}

/// The search for the last `count` records of one partition.
pub(crate) struct Tail {
    count: usize,
    /// The offsets before the ranges that were handed out so far.
    unread: Range<i64>,
    /// The length of the next range.
    step: i64,
    /// The last records of the range that is being read.
    in_current_range: VecDeque<Mark>,
    /// The records of the finished ranges, in the order of offsets. They follow the current range.
    collected: VecDeque<Mark>,
}

impl Tail {
    pub(crate) fn new(offsets: Range<i64>, count: usize) -> Tail {
        let step = i64::try_from(count).unwrap_or(i64::MAX);
        Tail {
            count,
            unread: offsets,
            step,
            in_current_range: VecDeque::new(),
            collected: VecDeque::new(),
        }
    }

    /// Ends the current range and returns the next one to read, or `None` if the search is over.
    pub(crate) fn step_back(&mut self) -> Option<Range<i64>> {
        if !self.in_current_range.is_empty() {
            self.in_current_range.append(&mut self.collected);
            self.collected = std::mem::take(&mut self.in_current_range);
        }
        if self.count <= self.collected.len() || self.unread.is_empty() {
            return None;
        }
        let Range { start, end } = self.unread;
        self.unread.end = end.saturating_sub(self.step).max(start);
        self.step = self.step.saturating_mul(STEP_FACTOR);
        Some(self.unread.end..end)
    }

    /// Adds the current range's next record. Returns whether the number of kept records has grown.
    /// Otherwise the record has replaced an older one.
    pub(crate) fn push(&mut self, mark: Mark) -> bool {
        self.in_current_range.push_back(mark);
        let has_room = self.in_current_range.len() + self.collected.len() <= self.count;
        if !has_room {
            self.in_current_range.pop_front();
        }
        has_room
    }
}

/// Returns for each partition the offset of its first record among the last `count` records, or
/// `None` if it has none of them. All searches must be over.
pub(crate) fn begins(mut tails: Vec<Tail>, count: usize) -> Vec<Option<i64>> {
    // Partitions have no common order, so their records are merged backwards by timestamp. The heap
    // holds each partition's last record that has not been taken yet.
    let mut candidates = BinaryHeap::new();
    for (index, tail) in tails.iter_mut().enumerate() {
        if let Some(mark) = tail.collected.pop_back() {
            candidates.push((mark, index));
        }
    }

    let mut first_offsets = vec![None; tails.len()];
    for _ in 0..count {
        let Some((newest, index)) = candidates.pop() else { break };
        first_offsets[index] = Some(newest.offset);
        if let Some(previous) = tails[index].collected.pop_back() {
            candidates.push((previous, index));
        }
    }
    first_offsets
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each partition has the offsets 0 to 99, and each record's time is its offset.
    fn check(partitions: &[&[i64]], count: usize, expected: &[Option<i64>]) {
        let search = |records: &&[i64]| {
            let mut tail = Tail::new(0..100, count);
            while let Some(range) = tail.step_back() {
                for &offset in records.iter().filter(|offset| range.contains(*offset)) {
                    tail.push(Mark { time: offset, offset });
                }
            }
            tail
        };
        assert_eq!(begins(partitions.iter().map(search).collect(), count), expected);
    }

    #[test]
    fn gaps_do_not_count_as_records() {
        check(&[&[1, 2, 3, 90, 99]], 3, &[Some(3)]);
        check(&[&[0, 99]], 5, &[Some(0)]);
        check(&[&[5, 99], &[], &[6, 50]], 3, &[Some(99), None, Some(6)]);
        check(&[&[99]], 0, &[None]);
    }
}
