//! The *boundaries* of a log: how far its batches are appended, written, durable and readable.
//!
//! The [`Cursors`] are offsets, and keep their own order. The other boundaries are [`Target`]s,
//! which also have a position in a segment. None of them lies after `end`. They have no order among
//! themselves, because each [route](crate::log::plans::route) moves other ones.

use std::ops::Range;

use super::cursors::Cursors;
use crate::log::partition::Target;
use crate::units::Offset;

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
