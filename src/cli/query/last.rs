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
    unread: Range<i64>,
    step: i64,
    /// The last records of the range that is being read.
    earlier: VecDeque<Mark>,
    /// The records after that range, in the order of offsets.
    found: VecDeque<Mark>,
}

impl Tail {
    pub(crate) fn new(offsets: Range<i64>, count: usize) -> Tail {
        let step = i64::try_from(count).unwrap_or(i64::MAX);
        Tail { count, unread: offsets, step, earlier: VecDeque::new(), found: VecDeque::new() }
    }

    /// Ends the current range and returns the next one to read, or `None` if the search is over.
    pub(crate) fn step_back(&mut self) -> Option<Range<i64>> {
        if !self.earlier.is_empty() {
            self.earlier.append(&mut self.found);
            self.found = std::mem::take(&mut self.earlier);
        }
        if self.count <= self.found.len() || self.unread.is_empty() {
            return None;
        }
        let Range { start, end } = self.unread;
        self.unread.end = end.saturating_sub(self.step).max(start);
        self.step = self.step.saturating_mul(STEP_FACTOR);
        Some(self.unread.end..end)
    }

    /// Adds the current range's next record. Returns `false` if it has replaced an older one.
    pub(crate) fn push(&mut self, mark: Mark) -> bool {
        self.earlier.push_back(mark);
        let has_room = self.earlier.len() + self.found.len() <= self.count;
        if !has_room {
            self.earlier.pop_front();
        }
        has_room
    }
}

/// The offset at which each partition's share of the last `count` records begins, if it has one.
/// All searches must be over.
pub(crate) fn begins(mut tails: Vec<Tail>, count: usize) -> Vec<Option<i64>> {
    let mut begins = vec![None; tails.len()];
    // Partitions have no common order, so the one whose last record is the newest gives it up.
    let last_of = |(at, tail): (usize, &mut Tail)| Some((tail.found.pop_back()?, at));
    let mut newest: BinaryHeap<_> = tails.iter_mut().enumerate().filter_map(last_of).collect();
    for _ in 0..count {
        let Some((mark, at)) = newest.pop() else { break };
        begins[at] = Some(mark.offset);
        newest.extend(tails[at].found.pop_back().map(|mark| (mark, at)));
    }
    begins
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each partition has the offsets 0 to 99, and each record's time is its offset.
    fn check(partitions: &[&[i64]], count: usize, expected: &[Option<i64>]) {
        let search = |records: &&[i64]| {
            let mut tail = Tail::new(0..100, count);
            while let Some(range) = tail.step_back() {
                for &offset in records.iter().filter(|it| range.contains(*it)) {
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
