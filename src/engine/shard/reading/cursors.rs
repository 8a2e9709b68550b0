//! The cursors of a shard, and the order in which their released loads are dropped.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use super::cursor::{Cursor, CursorPlace, Failure};
use super::locate::Start;
use crate::disk::read_buffers::BUFFER_BYTES;
use crate::disk::scheduler::read_ahead::ReadAhead;
use crate::units::{Offset, Position, u64_of};

/// The number of cursors that a shard remembers. A further one serves a single read.
const CURSORS_MAX: usize = 4096;
/// The part of those that a mere lookup may take.
const LOOKUP_CURSORS_MAX: usize = CURSORS_MAX / 4;
/// The number of cursors of one log. A further one replaces the one that was read longest ago.
const LOG_CURSORS_MAX: usize = 64;

/// A cursor is forgotten after this time without a read. A fetch of many partitions may take
/// seconds to return to one of them.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// Records count as read lately for this long after their reader has last gone on.
const LATELY: Duration = Duration::from_secs(600);
/// The number of ranges of such records that a partition remembers.
const DIRECT_RANGES_MAX: usize = 8;

/// All cursors of a shard.
#[derive(Default)]
pub(super) struct Cursors {
    /// The cursors, by the number of their log.
    by_log: FxHashMap<u32, Vec<Rc<Cursor>>>,
    count: usize,
    /// Each cursor that has a share of the memory holds a clone of this.
    shares: Rc<()>,
    /// The cursor and the length of each released load, oldest first.
    released: VecDeque<(Weak<Cursor>, u64)>,
    released_bytes: u64,
}

/// The offsets of one partition that have lately been sent from read buffers.
#[derive(Default)]
pub(super) struct DirectReads {
    /// Each range has the time at which it has last grown. The newest is the last one.
    ranges: Vec<(Range<Offset>, Instant)>,
}

impl Cursors {
    /// The number of cursors that divide the memory.
    pub fn share_count(&self) -> u64 {
        u64_of(Rc::strong_count(&self.shares) - 1)
    }

    /// Returns the cursor that a read continues. One that has its first batch is preferred.
    pub fn find(&self, place: CursorPlace, offset: Offset) -> Option<Rc<Cursor>> {
        let of_log = self.by_log.get(&place.file.owner)?.iter();
        let fitting = of_log.filter(|cursor| {
            cursor.file == place.file
                && cursor.cuts == place.cuts
                && cursor.is_awaited == place.is_awaited
                && cursor.state().covers(offset)
        });
        fitting.max_by_key(|cursor| cursor.state().has_verified(offset)).cloned()
    }

    /// Opens a cursor. It succeeds one whose reader has stopped at this offset, as at the end of a
    /// segment.
    pub fn open(
        &mut self,
        place: CursorPlace,
        (start, offset): (Start, Offset),
        mut read_ahead: ReadAhead,
    ) -> Rc<Cursor> {
        let mut of_log = self.by_log.remove(&place.file.owner).unwrap_or_default();
        self.count -= of_log.len();
        let predecessor = of_log.iter().position(|cursor| {
            cursor.is_awaited == place.is_awaited && cursor.state().next_offset == offset
        });
        if let Some(index) = predecessor {
            let earlier = of_log[index].clone();
            read_ahead.succeed(&earlier.state().read_ahead);
            earlier.state().share = None;
            self.release(&earlier, |_load| true);
            if earlier.state().is_empty() {
                of_log.remove(index);
            }
        }
        if LOG_CURSORS_MAX <= of_log.len() {
            let rank = |index: &usize| {
                let state = of_log[*index].state();
                (state.share.is_some(), state.last_read)
            };
            let least_used = (0..of_log.len()).min_by_key(rank).expect("there are cursors");
            of_log.remove(least_used);
        }

        let cursor = Rc::new(Cursor::new(place, start, offset, read_ahead));
        let count_max = if read_ahead.is_lookup() { LOOKUP_CURSORS_MAX } else { CURSORS_MAX };
        if self.count + of_log.len() < count_max {
            of_log.push(cursor.clone());
        }
        self.count += of_log.len();
        self.by_log.insert(place.file.owner, of_log);
        cursor
    }

    /// Notes that a read of a cursor begins.
    pub fn begin_read(&self, cursor: &Cursor, bytes_max: u64) {
        let mut state = cursor.state();
        state.last_read = Instant::now();
        state.read_ahead.begin_read(bytes_max);
        if !state.read_ahead.is_lookup() {
            state.share.get_or_insert_with(|| self.shares.clone());
        }
    }

    /// Releases a cursor's loads for as long as `is_passed` says so.
    pub fn release(&mut self, cursor: &Rc<Cursor>, is_passed: impl Fn(&Range<Position>) -> bool) {
        while let Some(length) = cursor.state().release_next(&is_passed) {
            let bytes = length.next_multiple_of(u64_of(BUFFER_BYTES));
            self.released.push_back((Rc::downgrade(cursor), bytes));
            self.released_bytes += bytes;
        }
    }

    /// Drops the oldest released loads beyond a limit. Their boundaries take memory, even if they
    /// have no buffers.
    pub fn limit_released(&mut self, bytes_max: u64) {
        while bytes_max < self.released_bytes {
            self.evict_oldest();
        }
    }

    /// Drops the load that was released first. Returns `false` if there is none.
    pub fn evict_oldest(&mut self) -> bool {
        let Some((cursor, bytes)) = self.released.pop_front() else { return false };
        self.released_bytes -= bytes;
        if let Some(cursor) = cursor.upgrade() {
            cursor.state().drop_released();
        }
        true
    }

    /// Ends a cursor. The next read opens another one.
    pub fn end(&mut self, cursor: &Rc<Cursor>) {
        self.end_if(cursor.file.owner, |other| Rc::ptr_eq(cursor, other));
    }

    pub fn end_all_of(&mut self, log_number: u32) {
        self.end_if(log_number, |_cursor| true);
    }

    fn end_if(&mut self, log_number: u32, is_ended: impl Fn(&Rc<Cursor>) -> bool) {
        let Some(of_log) = self.by_log.get_mut(&log_number) else { return };
        for cursor in of_log.extract_if(.., |cursor| is_ended(cursor)) {
            cursor.fail(Failure::Ended);
            self.count -= 1;
        }
    }

    /// Forgets the cursors whose readers are gone.
    pub fn expire(&mut self, now: Instant) {
        let is_in_use = |cursor: &Rc<Cursor>| {
            1 < Rc::strong_count(cursor) || now < cursor.state().last_read + IDLE_MAX
        };
        self.by_log.retain(|_, of_log| {
            of_log.retain(is_in_use);
            !of_log.is_empty()
        });
        self.count = self.by_log.values().map(Vec::len).sum();
    }
}

impl DirectReads {
    pub fn contains(&self, offset: Offset, now: Instant) -> bool {
        self.ranges.iter().any(|(range, time)| range.contains(&offset) && now < *time + LATELY)
    }

    /// Adds offsets, and merges them with the ranges that they touch.
    pub fn add(&mut self, mut offsets: Range<Offset>, now: Instant) {
        self.ranges.retain(|(range, time)| {
            let is_recent = now < *time + LATELY;
            let touches = range.start <= offsets.end && offsets.start <= range.end;
            if is_recent && touches {
                offsets = offsets.start.min(range.start)..offsets.end.max(range.end);
            }
            is_recent && !touches
        });
        if self.ranges.len() == DIRECT_RANGES_MAX {
            self.ranges.remove(0);
        }
        self.ranges.push((offsets, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_reads_count_until_their_reader_has_long_stopped() {
        let began = Instant::now();
        let mut reads = DirectReads::default();
        reads.add(Offset(10)..Offset(20), began);
        reads.add(Offset(50)..Offset(60), began);
        reads.add(Offset(20)..Offset(30), began + LATELY / 2);
        let contained = |now| [9, 10, 29, 30, 50].map(|offset| reads.contains(Offset(offset), now));
        assert_eq!(contained(began + LATELY / 2), [false, true, true, false, true]);
        assert_eq!(contained(began + LATELY), [false, true, true, false, false]);
    }
}
