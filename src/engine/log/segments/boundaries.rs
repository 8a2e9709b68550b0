//! The *boundaries* of a log: how far its batches are appended, written, durable and readable.
//!
//! The [`Cursors`] are offsets, and keep their own order. The other boundaries are [`Target`]s,
//! which also have a position in a segment. None of them lies after `end`. They have no order among
//! themselves, because each [route](crate::log::plans::route) moves other ones.

use std::cmp::Ordering;
use std::ops::Range;

use super::cursors::Cursors;
use super::segment::Largest;
use crate::format::batch::BatchHeader;
use crate::log::partition::PartitionLog;
use crate::units::{Offset, Position};

/// All boundaries of one log. The fields are private, so that a cursor and its location always move
/// together.
#[derive(Debug)]
pub(in crate::log) struct Boundaries {
    cursors: Cursors,
    end: Target,
    readable: Target,
    synced: Target,
    journaled: Target,
    written: Target,
}

impl Boundaries {
    /// The boundaries of a log whose batches, from `log_start` to `end`, are all on the device.
    pub fn new(log_start: Offset, end: Target, recovery_point: Offset) -> Boundaries {
        let cursors = Cursors::recovered(log_start, end.next, recovery_point);
        Boundaries { cursors, end, readable: end, synced: end, journaled: end, written: end }
    }

    pub fn cursors(&self) -> Cursors {
        self.cursors
    }

    /// The location of the log end.
    pub fn end(&self) -> Target {
        self.end
    }

    /// The location of the high watermark, where consumers' reads stop.
    pub fn readable(&self) -> Target {
        self.readable
    }

    /// The boundary up to which a plan has last synced the log.
    pub fn synced(&self) -> Target {
        self.synced
    }

    /// The end of the log's batches in the newest durable journal record. All earlier batches are
    /// durable too.
    pub fn journaled(&self) -> Target {
        self.journaled
    }

    /// The `.log` files have every byte before this boundary. The write cache has the later ones.
    pub fn written(&self) -> Target {
        self.written
    }
}

// The changes in a running log.
impl Boundaries {
    /// Notes that the offsets before `next` are assigned.
    pub fn advance_next(&mut self, next: Offset) {
        assert!(self.cursors.next <= next);
        self.cursors.set_next(next);
    }

    /// Takes back the offsets after the log end, whose appends have failed.
    pub fn rewind_next(&mut self) {
        self.cursors.set_next(self.cursors.log_end);
    }

    /// Notes that the appends before `target` have completed.
    pub fn advance_end(&mut self, target: Target) {
        self.cursors.set_log_end(target.next);
        self.end = target;
    }

    /// Notes that a plan has written everything before `target`.
    pub fn advance_written(&mut self, target: Target) {
        assert!(target.next <= self.end.next);
        self.written = target;
    }

    /// Notes that a plan has synced the log up to `target`.
    pub fn advance_synced(&mut self, target: Target) {
        assert!(target.next <= self.end.next);
        self.synced = target;
    }

    /// Notes that the journal record with the batches before `target` is durable.
    pub fn advance_journaled(&mut self, target: Target) {
        assert!(self.journaled.next <= target.next);
        assert!(target.next <= self.end.next);
        self.journaled = target;
    }

    /// Raises `durable_end` to `offset`, unless it is further already.
    pub fn raise_durable_end(&mut self, offset: Offset) {
        if offset > self.cursors.durable_end {
            self.cursors.set_durable_end(offset);
        }
    }

    /// Moves the high watermark and its location to `target`.
    pub fn advance_readable(&mut self, target: Target) {
        self.cursors.set_high_watermark(target.next);
        self.readable = target;
    }

    /// Raises the recovery point to `offset`, unless it is further already.
    pub fn raise_recovery_point(&mut self, offset: Offset) {
        if offset > self.cursors.recovery_point {
            self.cursors.set_recovery_point(offset);
        }
    }

    /// Moves the log start to `offset`. As in Kafka, the recovery point follows it.
    pub fn advance_log_start(&mut self, offset: Offset) {
        self.cursors.set_log_start(offset);
        self.raise_recovery_point(offset);
    }

    /// Notes that compaction has replaced the segments with these base offsets. A position in an
    /// old file means nothing in the new one, so it becomes the start of the next segment.
    pub fn move_past_replaced(&mut self, bases: Range<Offset>) {
        for target in [&mut self.end, &mut self.readable, &mut self.synced, &mut self.journaled] {
            if bases.contains(&target.segment) {
                *target = Target::base_of(bases.end);
            }
        }
    }
}

// The corrections that recovery makes before the log serves.
impl Boundaries {
    /// Notes that the batches after `target` are only in the page cache.
    pub fn lower_durable_end(&mut self, target: Target) {
        self.cursors = self.cursors.durable_only_to(target.next);
        self.synced = target;
        self.journaled = target;
    }

    /// Notes that a replica's batches after `target` may not be committed.
    pub fn lower_readable(&mut self, target: Target) {
        self.cursors = self.cursors.shown_only_to(target.next);
        self.readable = target;
    }

    /// Notes that the log begins in tiered storage, at `offset`.
    pub fn lower_log_start(&mut self, offset: Offset) {
        self.cursors = self.cursors.starting_at(offset);
    }
}

/// A boundary between two batches, as an offset and as a position in a segment. A plan's target is
/// the boundary up to which it stores the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct Target {
    /// The first offset after the boundary.
    pub next: Offset,
    /// The base offset of the segment that contains the boundary.
    pub segment: Offset,
    /// The boundary's position in that segment's `.log`.
    pub at: Position,
    /// The largest timestamp in the segment before `at`.
    pub largest: Largest,
}

impl Target {
    /// The boundary at the start of the segment with this base offset.
    pub fn base_of(segment: Offset) -> Target {
        Target { next: segment, segment, at: Position(0), largest: Largest::none(segment) }
    }

    /// The position that this boundary has reached in its own segment or in a later one.
    pub fn position_in(self, segment: Offset) -> Position {
        if self.segment == segment { self.at } else { Position(0) }
    }

    /// The end of the part of a segment that lies before this boundary. `size` is the length of the
    /// whole segment.
    pub fn end_in(self, segment: Offset, size: Position) -> Position {
        match segment.cmp(&self.segment) {
            Ordering::Less => size,
            Ordering::Equal => self.at,
            Ordering::Greater => Position(0),
        }
    }

    /// Returns the end of the batch that begins at this place, or `None` if the batch's offsets go
    /// backwards.
    pub fn after(self, header: &BatchHeader) -> Option<Target> {
        let last_offset = header.last_offset()?;
        if header.base()? < self.next {
            return None;
        }
        let largest = if header.max_timestamp > self.largest.timestamp {
            Largest { timestamp: header.max_timestamp, offset: last_offset }
        } else {
            self.largest
        };
        let next = Offset(last_offset.0 + 1);
        Some(Target { next, segment: self.segment, at: self.at + header.size, largest })
    }
}

impl PartitionLog {
    /// The offsets at which the log starts and ends, and up to which it is durable.
    pub fn cursors(&self) -> Cursors {
        self.boundaries.cursors()
    }

    /// The boundary after all batches appended so far, including the staged ones.
    pub(in crate::log) fn active_target(&self) -> Target {
        Target {
            next: self.cursors().next,
            segment: self.active.base,
            at: Position(self.active.size.0),
            largest: self.active.largest,
        }
    }

    /// The boundary up to which the segment files are synced without a gap. A sync of the active
    /// segment counts only if all earlier segments are synced too.
    pub(in crate::log) fn file_target(&self) -> Target {
        let end = self.boundaries.end();
        let synced = self.boundaries.synced();

        // A segment that a failed plan sealed starts after the log end, and does not count.
        let first_unsynced =
            self.unflushed().find(|segment| !segment.is_log_durable && segment.base <= end.next);
        if let Some(segment) = first_unsynced {
            let is_partly_synced = synced.segment == segment.base;
            return if is_partly_synced { synced } else { Target::base_of(segment.base) };
        }

        // All sealed segments are synced, which may reach further than the last synced plan.
        let last_sealed = self.sealed.iter().rev().find(|segment| segment.is_seal_complete);
        match last_sealed {
            Some(segment) if segment.next_base > synced.next => Target::base_of(segment.next_base),
            _ => synced,
        }
    }

    /// The offset up to which the log's own files are known to be synced.
    pub fn files_synced_end(&self) -> Offset {
        self.file_target().next
    }

    /// The offset up to which the log is durable, through its last sync or through the journal.
    pub(in crate::log) fn durable_offset(&self) -> Offset {
        self.boundaries.synced().next.max(self.boundaries.journaled().next)
    }
}
