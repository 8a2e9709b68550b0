//! Write-outs: plans that bring a log's files up to its log end from the write cache.
//!
//! Their bytes are acknowledged already, because the commit journal has them. A write-out and a
//! plan of the append lane write the same files, so they take turns, and an append plan writes what
//! is cached before its own batches. Appends that only go to the journal continue meanwhile.
//!
//! A failed write-out loses nothing. The bytes stay in the cache and in the journal, the log
//! refuses appends, and the write-out is repeated before the log resumes.

use std::ops::Range;

use super::cache::{CachedSuffix, Location};
use super::complete::Completed;
use super::partition::{LogState, PartitionLog};
use super::segment::{Planner, place};
use crate::disk::plan::Steps;
use crate::disk::{BLOCK_BYTES, Disk, DiskError, FileId, Finished, Lane, Plan, Step, StepFailure};
use crate::format::names::FileKind;
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count};

/// A shorter tail costs a roll too little to be worth a write-out of its own.
const EARLY_TAIL_BYTES_MIN: ByteCount = ByteCount(32 << 10);

impl PartitionLog {
    /// From now on every append is in its file before it is acknowledged.
    pub fn write_through(&mut self) {
        self.cache.is_write_through = true;
    }

    /// What the write cache has of the end of a range of one of the log's files.
    pub fn cached(&self, file: FileId, range: Range<Position>) -> CachedSuffix {
        self.cache.suffix(file, range)
    }

    /// Whether the files lack batches before the log end.
    pub fn has_unwritten(&self) -> bool {
        self.cache.written.next < self.end.next
    }

    /// Whether some of those are not in a plan in flight either.
    pub(super) fn has_unplanned_cached(&self) -> bool {
        let planned = self.housekeeping.write_out_target().unwrap_or(self.cache.written);
        planned.next < self.end.next && !self.has_steps_in_flight()
    }

    /// Disk space that a replay of the journal could need for this log.
    pub fn unwritten_bytes(&self) -> ByteCount {
        let in_flight = self.in_flight.filter(|it| !it.has_steps);
        let end = in_flight.map_or(self.end, |it| it.target);
        match end.at - self.cache.written_in(end.segment) {
            ByteCount(0) => ByteCount(0),
            bytes => bytes + byte_count(BLOCK_BYTES),
        }
    }

    /// Copies the staged batches to the write cache. If its chunks are too small for that, returns
    /// where the next chunk starts and how large it should be.
    pub(super) fn cache_staged(&mut self) -> Option<(Location, usize)> {
        // A direct write could not keep a preallocated file's length.
        let is_cached = self.is_device_mode() && !self.active.is_preallocated();
        if !is_cached || self.cache.is_write_through {
            return None;
        }
        self.active.move_to(&mut self.cache)
    }

    /// Asks for a write-out if the cached tail is longer than the room left in its segment, so that
    /// the roll finds little to write. The room halves from one such write-out to the next.
    pub(super) fn write_out_before_roll(&mut self) {
        let planned = self.housekeeping.write_out_target().unwrap_or(self.cache.written);
        if planned.segment != self.end.segment {
            return;
        }
        let tail = self.end.at - planned.at;
        let room = ByteCount(self.config.segment_bytes.0.saturating_sub(self.end.at.0));
        self.housekeeping.wants_write_out |= room.max(EARLY_TAIL_BYTES_MIN) <= tail;
    }

    /// Whether a write-out has to wait: another plan writes the cached bytes or is about to, or the
    /// last attempt has just failed.
    pub(super) fn is_write_out_blocked(&self, now: Timestamp) -> bool {
        let is_early = self.housekeeping.write_out_not_before.is_some_and(|it| now < it);
        is_early || self.has_steps_in_flight() || !self.sealing.is_empty()
    }

    /// Writes the cached bytes before the log end and their index entries, and perhaps syncs.
    pub(super) fn write_out_steps(&mut self, is_synced: bool) -> Steps {
        self.cache.unwritten_since = None;
        self.write_out_steps_to(self.end.at, self.end.next, is_synced)
    }

    /// Writes the cached bytes before `at`, and the index entries of the batches before `next`.
    pub(super) fn write_out_steps_to(
        &mut self,
        at: Position,
        next: Offset,
        is_synced: bool,
    ) -> Steps {
        let segment = self.end.segment;
        let file = self.file_of_unwritten();
        let mut planner = Planner {
            directory: &self.directory,
            cache: &self.cache,
            steps: Steps::new(),
            scratch: &mut self.scratch,
            spare: &mut self.spare,
            has_new_log: false,
        };
        let place = || place(&self.directory, segment, FileKind::Log);
        self.cache.write_steps(Location { segment, file, at }, place, &mut planner.steps);
        // Otherwise recovery, or the plan of the roll, writes the indexes.
        if self.state == LogState::Serving && self.sealing.is_empty() {
            if self.active.are_indexes_postponed() {
                self.active.index_file_steps(&mut planner);
            }
            self.active.written_entry_steps(next, &mut planner);
        }
        let mut steps = planner.steps;
        if is_synced {
            let (_, others) = self.segment_sync_steps();
            steps.push(Step::Sync { file });
            steps.extend(others.into_iter().filter(|step| *step != Step::Sync { file }));
        }
        steps
    }

    /// Writes the cached bytes and waits for that. No plan of the log may be in flight.
    ///
    /// # Errors
    /// Those of the disk; the bytes stay cached.
    pub fn write_out_now(&mut self, disk: &mut dyn Disk) -> Result<(), DiskError> {
        if self.has_unwritten() && !matches!(self.state, LogState::Offline(_)) {
            let plan =
                Plan { steps: self.write_out_steps(false), tag: self.tag(Lane::WriteOut, 0) };
            let Finished { plan, result } = disk.run(plan);
            if let Err(failure) = result {
                self.note_not_created(&plan.steps[failure.step..]);
                return Err(failure.error);
            }
            self.cache.advance_written(self.end);
        }
        Ok(())
    }

    pub(super) fn write_out_failed(&mut self, step: &Step, failure: StepFailure) -> Completed {
        let state = self.state_after(step, failure);
        // Each further attempt on a full disk fails too, which is no news.
        let is_worse = self.state.gravity() < state.gravity();
        Completed { stopped: is_worse.then(|| self.stop(state)), ..Completed::default() }
    }

    /// The log may have stopped between a roll and its plan, and retention may have taken the
    /// sealed segment since. Its file is open and has its name until that plan has run.
    pub(super) fn file_of_unwritten(&self) -> FileId {
        let deleted = self.housekeeping.deleted.iter().find(|it| it.base == self.end.segment);
        let file = self.open_log(self.end.segment).or(deleted.and_then(|it| it.log));
        file.expect("a segment with unwritten bytes is open")
    }
}
