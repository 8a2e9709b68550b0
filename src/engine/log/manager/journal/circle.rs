//! Allocates the space in a journal's file, which is used as a circular buffer.
//!
//! Each record follows the previous one. A record is never split: if it does not fit before the end
//! of the file, it goes to the start and leaves a gap at the end. A record is *live* while a replay
//! would read it, and a live record is never overwritten.

use std::collections::VecDeque;

use crate::units::{ByteCount, Position};

/// The bytes of the file that one record occupies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Span {
    sequence: u64,
    at: u64,
    bytes: u64,
}

/// Tracks which part of the file the live records occupy.
#[derive(Debug)]
pub(super) struct Circle {
    start: u64,
    end: u64,
    /// The end of the newest record. The next record goes here if it fits.
    head: u64,
    /// The live records, oldest first.
    live: VecDeque<Span>,
}

/// The arrangement of the live records in the file.
enum Occupancy {
    /// No record is live.
    Empty,
    /// The live records occupy `oldest..head`. The space on both sides is free.
    Contiguous { oldest: u64 },
    /// The live records occupy `oldest..end` and `start..head`. Only `head..oldest` is free.
    Wrapped { oldest: u64 },
}

impl Circle {
    pub fn new(start: Position, end: Position) -> Circle {
        assert!(start < end, "a journal has room for records");
        Circle { start: start.0, end: end.0, head: start.0, live: VecDeque::new() }
    }

    pub fn capacity(&self) -> ByteCount {
        ByteCount(self.end - self.start)
    }

    /// Returns the bytes from the oldest live record to the head, including a gap at the end.
    pub fn used(&self) -> ByteCount {
        let bytes = match self.occupancy() {
            Occupancy::Empty => 0,
            Occupancy::Contiguous { oldest } => self.head - oldest,
            Occupancy::Wrapped { oldest } => (self.end - oldest) + (self.head - self.start),
        };
        ByteCount(bytes)
    }

    /// Returns the position for a record of `bytes`, such that `reserve` contiguous bytes remain
    /// free. Returns `None` if the live records leave too little space.
    pub fn place(&self, bytes: u64, reserve: u64) -> Option<Position> {
        // Tries the record at the start of the free range `from..to`. The reserve must fit either
        // into the rest of that range, or into another free range of `free_elsewhere` bytes.
        let try_range = |from: u64, to: u64, free_elsewhere: u64| {
            let free_after = (to - from).checked_sub(bytes)?;
            let has_reserve = free_after.max(free_elsewhere) >= reserve;
            has_reserve.then_some(Position(from))
        };
        match self.occupancy() {
            Occupancy::Empty => {
                let at_head = try_range(self.head, self.end, self.head - self.start);
                at_head.or_else(|| try_range(self.start, self.end, 0))
            }
            Occupancy::Contiguous { oldest } => {
                let at_head = try_range(self.head, self.end, oldest - self.start);
                at_head.or_else(|| try_range(self.start, oldest, 0))
            }
            Occupancy::Wrapped { oldest } => try_range(self.head, oldest, 0),
        }
    }

    /// Adds a live record at a position that [`Circle::place`] has just returned.
    pub fn push(&mut self, sequence: u64, at: Position, bytes: u64) {
        assert!(self.is_free(at.0, at.0 + bytes), "a place that was given");
        self.live.push_back(Span { sequence, at: at.0, bytes });
        self.head = at.0 + bytes;
    }

    /// Frees the records whose sequence number is below `tail`.
    pub fn release(&mut self, tail: u64) {
        while self.live.front().is_some_and(|span| span.sequence < tail) {
            self.live.pop_front();
        }
    }

    /// Frees all records, and moves the head back to the start.
    pub fn clear(&mut self) {
        self.live.clear();
        self.head = self.start;
    }

    /// Whether `from..to` lies within the circle and overlaps no live record.
    fn is_free(&self, from: u64, to: u64) -> bool {
        let avoids_live_records = match self.occupancy() {
            Occupancy::Empty => true,
            Occupancy::Contiguous { oldest } => self.head <= from || to <= oldest,
            Occupancy::Wrapped { oldest } => self.head <= from && to <= oldest,
        };
        self.start <= from && to <= self.end && avoids_live_records
    }

    fn occupancy(&self) -> Occupancy {
        match self.live.front() {
            None => Occupancy::Empty,
            Some(span) if span.at < self.head => Occupancy::Contiguous { oldest: span.at },
            Some(span) => Occupancy::Wrapped { oldest: span.at },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn circle() -> Circle {
        Circle::new(Position(8), Position(108))
    }

    /// Pushes a record where it goes.
    fn push(circle: &mut Circle, sequence: u64, bytes: u64) -> Option<u64> {
        let at = circle.place(bytes, 0)?;
        circle.push(sequence, at, bytes);
        Some(at.0)
    }

    #[test]
    fn records_follow_each_other_and_wrap() {
        let mut circle = circle();
        assert_eq!(push(&mut circle, 1, 40), Some(8));
        assert_eq!(push(&mut circle, 2, 40), Some(48));
        assert_eq!(push(&mut circle, 3, 40), None, "only 20 bytes are left");
        assert_eq!(circle.used(), ByteCount(80));
        circle.release(2);
        assert_eq!(push(&mut circle, 3, 40), Some(8), "the first one's place, exactly");
        assert_eq!(circle.used(), ByteCount(100));
        assert_eq!(push(&mut circle, 4, 1), None, "full");
        circle.release(3);
        assert_eq!(push(&mut circle, 4, 60), Some(48));
        circle.release(5);
        assert_eq!(circle.used(), ByteCount(0));
        assert_eq!(push(&mut circle, 5, 101), None, "longer than the circle");
        assert_eq!(push(&mut circle, 5, 100), Some(8));
    }

    #[test]
    fn the_reserve_stays_in_one_piece() {
        let mut circle = circle();
        assert_eq!(circle.place(90, 11), None);
        assert_eq!(circle.place(90, 10), Some(Position(8)));
        circle.push(1, Position(8), 60);
        // 40 bytes are left up to the end, none before the record.
        assert_eq!(circle.place(30, 11), None);
        assert_eq!(circle.place(30, 10), Some(Position(68)));
        circle.push(2, Position(68), 30);
        circle.release(2);
        assert_eq!(circle.place(10, 60), Some(Position(98)), "the reserve is in front");
        assert_eq!(circle.place(11, 50), None);
        assert_eq!(circle.place(11, 49), Some(Position(8)));
    }

    /// Whatever is pushed and released: no two needed records overlap, and none leaves the file.
    #[test]
    fn needed_records_never_overlap() {
        let mut circle = circle();
        let mut sequence = 0;
        let mut tail = 0;
        let mut state = 7_u64;
        for _ in 0..10_000 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let bytes = 1 + (state >> 33) % 50;
            if push(&mut circle, sequence, bytes).is_some() {
                sequence += 1;
            } else {
                tail += 1 + (state >> 50) % 3;
                tail = tail.min(sequence);
                circle.release(tail);
            }
            let mut spans: Vec<Span> = circle.live.iter().copied().collect();
            spans.sort_by_key(|span| span.at);
            assert!(spans.windows(2).all(|pair| pair[0].at + pair[0].bytes <= pair[1].at));
            assert!(spans.iter().all(|span| 8 <= span.at && span.at + span.bytes <= 108));
        }
        assert!(sequence > 1000);
    }
}
