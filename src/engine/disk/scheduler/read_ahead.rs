//! The decisions of a *cursor*, which follows consecutive reads of one file: how much a read gets,
//! which range is loaded next, and which [`Way`] that load takes.
//!
//! ```text
//!    read_to        needed_to     requested_to            goal
//!       |               |              |                    |
//! ------+---------------+--------------+--------------------+------> positions in the file
//!       \-- a reader waits for it --/  \-- the next loads --/
//! ```

use std::ops::Range;

use super::lag::Lag;
use super::queue::Request;
use crate::disk::aligned::whole_blocks;

/// Loads end at multiples of this size, which is one of every block size.
const STEP_BYTES: u64 = 16 << 10;
/// A cursor whose reads have asked for less than this only *looks up* records.
const LOOKUP_BYTES_MAX: u64 = 64 << 10;
/// A cursor loads at most this far ahead of its reader.
const AHEAD_BYTES_MAX: u64 = 8 << 20;
/// All cursors of a shard load at most this much ahead into the page cache.
const PAGE_CACHE_AHEAD_BYTES_MAX: u64 = 128 << 20;
/// With a smaller share of the buffers than this, a cursor's loads would be too short to be cheap.
const SHARE_BYTES_MIN: u64 = 256 << 10;
/// A share must allow reads of this length, if the reader asks for as much.
const READ_BYTES_MIN: u64 = 512 << 10;
/// The longest direct load. Its reader gets the first batch only when all of it has arrived.
const DIRECT_LOAD_BYTES_MAX: u64 = 1 << 20;

/// The path of a load's bytes from the device to a reader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    /// The load bypasses the page cache, and its buffers keep the bytes until they are sent.
    Direct,
    /// The page cache keeps the bytes, and the buffers are free once those are checked.
    PageCache,
}

/// The facts from which the [`Way`] of a load follows.
#[derive(Clone, Copy, Debug)]
pub struct Circumstances {
    /// Whether the settings, the log's durability mode and the file system allow direct reads.
    pub is_direct_allowed: bool,
    pub is_device_fast: bool,
    /// Whether the same records have lately been read directly.
    pub is_read_again: bool,
}

/// The memory that the cursors of a shard divide.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    pub buffer_bytes: u64,
    /// The bytes that can be expected to stay in the page cache until they are sent.
    pub page_cache_bytes: u64,
    /// The number of cursors, without those that look up records.
    pub cursors: u64,
}

/// One cursor's part of the [`Memory`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Share {
    /// The bytes that a read waits for, if it wants them and the file has them.
    pub read_bytes: u64,
    /// The limit for the read-ahead. It is 0 if the cursors are crowded.
    pub ahead_bytes: u64,
}

/// The progress of one cursor.
#[derive(Clone, Copy, Debug)]
pub struct ReadAhead {
    /// The end of the furthest read.
    read_to: u64,
    needed_to: u64,
    requested_to: u64,
    goal: u64,
    /// The end of the latest load that leaves its bytes only in the page cache.
    unkept_to: u64,
    /// The bytes that reads have got, also from the cursors that this one has succeeded.
    consumed: u64,
    /// The limit of the latest read.
    asked: u64,
    lag: Lag,
}

impl Memory {
    /// The buffers that read-ahead, and the further partitions of a response, leave to reads that
    /// have got nothing yet.
    pub fn reserve_for_waiting(self) -> u64 {
        self.buffer_bytes / 4
    }

    /// The buffers that direct loads leave to loads through the page cache. Those free their
    /// buffers without the help of a client, so no client can hold up another.
    pub fn reserve_for_page_cache(self) -> u64 {
        self.buffer_bytes / 8
    }

    /// A response that holds this many bytes of buffers begins no further cold read.
    pub fn response_bytes(self) -> u64 {
        self.buffer_bytes / 16
    }

    /// The limit for the loads that stay for other readers after the furthest one has passed them.
    pub fn released_bytes(self) -> u64 {
        self.buffer_bytes / 2
    }

    /// Returns a cursor's part of the memory, for a reader that asks for `asked` bytes at a time.
    ///
    /// A cursor holds the bytes that are being sent, the next ones, and the load in which its
    /// reader has stopped. If the cursors are too many for that, they are *crowded*: each read gets
    /// one long load, and no cursor loads ahead.
    pub fn share(self, way: Way, asked: u64) -> Share {
        let cursors = self.cursors.max(1);
        let (bytes, ahead_max) = match way {
            Way::Direct => {
                ((self.buffer_bytes - self.reserve_for_waiting()) / cursors, AHEAD_BYTES_MAX)
            }
            Way::PageCache => (
                self.page_cache_bytes / cursors,
                AHEAD_BYTES_MAX.min(PAGE_CACHE_AHEAD_BYTES_MAX / cursors),
            ),
        };
        let read_bytes = asked.min((bytes / 3).max(bytes.saturating_sub(2 * ahead_max)));
        if bytes < SHARE_BYTES_MIN || read_bytes < asked.min(READ_BYTES_MIN) {
            return Share { read_bytes: self.load_bytes_max(Way::Direct), ahead_bytes: 0 };
        }
        Share { read_bytes, ahead_bytes: ahead_max.min((bytes - read_bytes) / 2) }
    }

    /// The longest load. A disk that seeks needs long ones.
    pub fn load_bytes_max(self, way: Way) -> u64 {
        let bytes_max = match way {
            Way::Direct => DIRECT_LOAD_BYTES_MAX,
            Way::PageCache => AHEAD_BYTES_MAX,
        };
        bytes_max.min(self.reserve_for_page_cache())
    }
}

impl ReadAhead {
    /// Begins at a position, for a log that has had `inflow` bytes appended.
    pub fn new(at: u64, inflow: u64) -> ReadAhead {
        ReadAhead {
            read_to: at,
            needed_to: at,
            requested_to: at,
            goal: at,
            unkept_to: at,
            consumed: 0,
            asked: 0,
            lag: Lag::new(inflow),
        }
    }

    /// Takes over the pace of a cursor whose reader continues here.
    pub fn succeed(&mut self, earlier: &ReadAhead) {
        self.consumed = earlier.consumed;
        self.lag = earlier.lag;
    }

    /// Notes the limit of a read that begins.
    pub fn begin_read(&mut self, bytes_max: u64) {
        self.asked = bytes_max;
    }

    /// Whether the reads so far are too short to show a reader that goes through the log.
    pub fn is_lookup(&self) -> bool {
        self.consumed.saturating_add(self.asked) < LOOKUP_BYTES_MAX
    }

    /// The way of the next loads. The page cache costs processor time, and pays for that if it
    /// spares a slow device, or if the records are likely to be read once more.
    pub fn way(&self, circumstances: Circumstances) -> Way {
        let Circumstances { is_direct_allowed, is_device_fast, is_read_again } = circumstances;
        if is_direct_allowed && is_device_fast && !is_read_again && !self.is_lookup() {
            Way::Direct
        } else {
            Way::PageCache
        }
    }

    /// Whether the kernel may read ahead of the loads through the page cache. Only its own
    /// read-ahead gets large folios, which halve the work, but no scheduler can limit it.
    pub fn allows_kernel_read_ahead(&self, memory: Memory, is_device_spare: bool) -> bool {
        let has_room = memory.share(Way::PageCache, self.asked).ahead_bytes == AHEAD_BYTES_MAX;
        is_device_spare && has_room && DIRECT_LOAD_BYTES_MAX <= self.consumed
    }

    /// Notes that a reader waits for the bytes before `end`.
    pub fn need(&mut self, end: u64) {
        self.needed_to = self.needed_to.max(end);
    }

    /// Notes that a reader has got a range, and moves the goal. A cursor loads ahead only once its
    /// reader has come back, and then as much as that reader had consumed before.
    pub fn end_read(&mut self, range: Range<u64>, inflow: u64, ahead_bytes_max: u64) {
        if range.end <= self.read_to {
            return;
        }
        let ahead = self.consumed.min(ahead_bytes_max);
        let new_bytes = range.end - range.start.max(self.read_to);
        self.consumed += new_bytes;
        self.lag.advance(new_bytes, inflow);
        self.read_to = range.end;

        // The goal moves in large steps, or short reads would lead to short loads.
        if self.goal < self.read_to + self.asked.clamp(ahead / 2, ahead) {
            self.goal = self.read_to + ahead;
        }
    }

    /// The position at which the next load continues.
    pub fn requested_to(&self) -> u64 {
        self.requested_to
    }

    /// Whether a reader waits for the next load.
    pub fn is_needed(&self) -> bool {
        self.requested_to < self.needed_to
    }

    /// The range of the next load, if one is wanted. The file's batches end at `end`.
    pub fn next_load(&self, end: u64, bytes_max: u64) -> Option<Range<u64>> {
        let wanted_to = self.needed_to.max(self.goal).min(end);
        if wanted_to <= self.requested_to {
            return None;
        }
        let start = whole_blocks(self.requested_to);
        Some(start..wanted_to.next_multiple_of(STEP_BYTES).min(end).min(start + bytes_max))
    }

    /// The scheduler's request for a load.
    pub fn request(&self, load: &Range<u64>) -> Request {
        Request { bytes: load.end - load.start, class: self.lag.class() }
    }

    /// Notes that the range of [`ReadAhead::next_load`] is being loaded up to `end`.
    pub fn begin_load(&mut self, end: u64) {
        assert!(self.requested_to < end);
        self.requested_to = end;
    }

    /// Notes that the load which has just begun will free its buffers.
    pub fn note_unkept(&mut self) {
        self.unkept_to = self.requested_to;
    }

    /// Whether the next load has to keep its buffers, whatever its way. A read can take only one
    /// range from the page cache, and the reader has yet to pass an earlier one.
    pub fn must_keep_buffers(&self) -> bool {
        self.read_to < self.unkept_to && self.unkept_to < self.requested_to
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;
    const MIB: u64 = 1 << 20;
    const END: u64 = 1 << 30;

    fn memory(cursors: u64) -> Memory {
        Memory { buffer_bytes: 64 * MIB, page_cache_bytes: 256 * MIB, cursors }
    }

    /// Starts all loads that are wanted, and returns their ranges.
    fn loads(cursor: &mut ReadAhead, end: u64) -> Vec<Range<u64>> {
        let mut loads = Vec::new();
        while let Some(load) = cursor.next_load(end, MIB) {
            cursor.begin_load(load.end);
            loads.push(load);
        }
        loads
    }

    /// Makes consecutive reads of one size, and returns all loads.
    fn read(cursor: &mut ReadAhead, reads: u64, bytes: u64, ahead_max: u64) -> Vec<Range<u64>> {
        let mut all = Vec::new();
        for _ in 0..reads {
            let range = cursor.read_to..cursor.read_to + bytes;
            cursor.begin_read(bytes);
            cursor.need(range.end);
            all.extend(loads(cursor, END));
            cursor.end_read(range, 0, ahead_max);
            all.extend(loads(cursor, END));
        }
        all
    }

    #[test]
    fn a_second_range_in_the_page_cache_begins_only_after_the_reader_has_passed_the_first() {
        let mut cursor = ReadAhead::new(0, 0);
        cursor.begin_load(MIB);
        assert!(!cursor.must_keep_buffers());
        cursor.begin_load(2 * MIB);
        cursor.note_unkept();
        assert!(!cursor.must_keep_buffers());
        cursor.begin_load(3 * MIB);
        cursor.end_read(0..2 * MIB - 1, 0, 0);
        assert!(cursor.must_keep_buffers());
        cursor.end_read(2 * MIB - 1..2 * MIB, 0, 0);
        assert!(!cursor.must_keep_buffers());
    }

    #[test]
    fn a_single_read_loads_only_its_blocks() {
        let mut cursor = ReadAhead::new(5_000, 0);
        assert_eq!(read(&mut cursor, 1, 20_000, 8 * MIB), vec![4 * KIB..32 * KIB]);
    }

    #[test]
    fn read_ahead_grows_with_what_was_consumed_up_to_its_limit() {
        let mut cursor = ReadAhead::new(0, 0);
        let mut ahead = Vec::new();
        for _ in 0..6 {
            read(&mut cursor, 1, MIB, 3 * MIB);
            ahead.push((cursor.requested_to - cursor.read_to) / MIB);
        }
        assert_eq!(ahead, [0, 1, 2, 3, 2, 3]);
    }

    #[test]
    fn short_reads_lead_to_long_loads_without_a_gap_or_an_overlap() {
        let mut cursor = ReadAhead::new(0, 0);
        read(&mut cursor, 1_000, 1_000, MIB);
        let loads = read(&mut cursor, 10_000, 1_000, MIB);
        assert!(loads.iter().all(|load| 240 * KIB <= load.end - load.start), "{loads:?}");
        assert!(loads.windows(2).all(|pair| pair[0].end == pair[1].start));
    }

    #[test]
    fn a_second_reader_of_the_same_bytes_moves_nothing() {
        let mut cursor = ReadAhead::new(0, 0);
        read(&mut cursor, 1, MIB, 8 * MIB);
        cursor.end_read(0..MIB, 0, 8 * MIB);
        assert_eq!((cursor.consumed, cursor.next_load(END, MIB)), (MIB, None));
    }

    #[test]
    fn loads_stop_at_the_end_and_repeat_its_block_when_the_file_has_grown() {
        let mut cursor = ReadAhead::new(0, 0);
        cursor.need(MIB);
        assert_eq!(loads(&mut cursor, 5_000), vec![0..5_000]);
        assert_eq!(loads(&mut cursor, 9_000), vec![4 * KIB..9_000]);
    }

    #[test]
    fn only_a_first_pass_over_a_fast_device_is_direct() {
        let first_pass =
            Circumstances { is_direct_allowed: true, is_device_fast: true, is_read_again: false };
        let mut cursor = ReadAhead::new(0, 0);
        read(&mut cursor, 1, KIB, 0);
        assert_eq!(cursor.way(first_pass), Way::PageCache, "a lookup");
        read(&mut cursor, 100, KIB, 0);
        assert_eq!(cursor.way(first_pass), Way::Direct);
        for other in [
            Circumstances { is_direct_allowed: false, ..first_pass },
            Circumstances { is_device_fast: false, ..first_pass },
            Circumstances { is_read_again: true, ..first_pass },
        ] {
            assert_eq!(cursor.way(other), Way::PageCache, "{other:?}");
        }
    }

    #[test]
    fn the_kernel_reads_ahead_only_of_few_long_readers_on_a_spare_device() {
        let mut cursor = ReadAhead::new(0, 0);
        assert!(!cursor.allows_kernel_read_ahead(memory(4), true));
        read(&mut cursor, 2, MIB, 0);
        assert!(cursor.allows_kernel_read_ahead(memory(4), true));
        assert!(!cursor.allows_kernel_read_ahead(memory(4), false));
        assert!(!cursor.allows_kernel_read_ahead(memory(96), true));
    }

    #[test]
    fn the_shares_of_all_cursors_fit_and_a_crowd_still_reads() {
        for (way, bytes_max) in [(Way::Direct, 48 * MIB), (Way::PageCache, 256 * MIB)] {
            for cursors in [1, 7, 32, 96, 192, 10_000] {
                for asked in [KIB, 64 * KIB, MIB, 50 * MIB] {
                    let Share { read_bytes, ahead_bytes } = memory(cursors).share(way, asked);
                    assert!(asked.min(READ_BYTES_MIN) <= read_bytes, "{cursors} {asked}");
                    let held = if ahead_bytes == 0 { 0 } else { read_bytes + 2 * ahead_bytes };
                    assert!(cursors * held <= bytes_max, "{cursors} {asked}");
                }
            }
        }
        let ahead_bytes = |cursors, asked| memory(cursors).share(Way::Direct, asked).ahead_bytes;
        assert_eq!(ahead_bytes(1, MIB), AHEAD_BYTES_MAX);
        assert_eq!([ahead_bytes(96, MIB), ahead_bytes(96, 64 * KIB)], [0, 224 * KIB]);
    }
}
