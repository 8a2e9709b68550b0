//! Write-outs: plans that write batches from the write cache to a log's files, up to the log end.
//!
//! These batches are acknowledged already, because the commit journal has them. A write-out and an
//! append plan write the same files, so only one of the two is in flight at a time. An append plan
//! writes the cached bytes before its own batches. Appends that go only to the journal continue
//! during a write-out.
//!
//! A failed write-out loses nothing. The bytes stay in the cache and in the journal, the log
//! refuses appends, and the write-out is repeated before the log resumes.

use super::completion::Completed;
use crate::disk::plan::Steps;
use crate::disk::{BLOCK_BYTES, Disk, DiskError, Finished, Lane, Plan, Step, StepFailure};
use crate::format::names::FileKind;
use crate::log::partition::PartitionLog;
use crate::log::segments::boundaries::Target;
use crate::log::segments::cache::Location;
use crate::log::segments::segment::{Planner, place};
use crate::log::state::LogState;
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count};

/// The fewest unwritten bytes for which a write-out precedes a roll. Fewer bytes delay the roll too
/// little to be worth a separate plan.
const EARLY_TAIL_BYTES_MIN: ByteCount = ByteCount(32 << 10);

impl PartitionLog {
    /// Whether the files lack batches before the log end.
    pub fn has_unwritten(&self) -> bool {
        self.boundaries.written().next < self.boundaries.end().next
    }

    /// Whether the write cache has unwritten batches that no plan in flight is writing.
    pub(in crate::log) fn has_unplanned_cached(&self) -> bool {
        self.written_or_planned().next < self.boundaries.end().next && !self.has_steps_in_flight()
    }

    /// The boundary up to which the files are written once a write-out in flight has completed.
    fn written_or_planned(&self) -> Target {
        self.housekeeping.write_out_target().unwrap_or(self.boundaries.written())
    }

    /// The disk space that a replay of the journal could need for this log.
    pub fn unwritten_bytes(&self) -> ByteCount {
        let end = self.recorded_end();
        let unwritten = end.at - self.boundaries.written().position_in(end.segment);
        if unwritten == ByteCount(0) {
            return ByteCount(0);
        }
        // The file system allocates whole blocks.
        unwritten + byte_count(BLOCK_BYTES)
    }

    /// Copies the staged batches to the write cache, if the log uses the cache. If they do not fit
    /// into the log's chunks, returns the location and the desired size of the next chunk.
    pub(in crate::log) fn cache_staged(&mut self) -> Option<(Location, usize)> {
        // A preallocated file is not cached, because a direct write could not keep its length.
        let is_cached = self.is_device_mode() && !self.active.is_preallocated();
        if !is_cached || self.cache.is_write_through {
            return None;
        }
        self.active.move_to(&mut self.cache, self.boundaries.written())
    }

    /// Requests a write-out if the unwritten bytes exceed the room left in their segment, so that
    /// the roll finds little to write. The room halves from one such write-out to the next.
    pub(super) fn write_out_before_roll(&mut self) {
        let end = self.boundaries.end();
        let planned = self.written_or_planned();
        if planned.segment != end.segment {
            return;
        }
        let unwritten = end.at - planned.at;
        let room = ByteCount(self.segment_bytes().0.saturating_sub(end.at.0));
        if unwritten >= room && unwritten >= EARLY_TAIL_BYTES_MIN {
            self.housekeeping.wants_write_out = true;
        }
    }

    /// Whether a write-out has to wait. It waits if the last attempt has just failed, or if another
    /// plan is writing the cached bytes or is about to.
    pub(super) fn is_write_out_blocked(&self, now: Timestamp) -> bool {
        let retry_time = self.housekeeping.write_out_not_before;
        let is_early = retry_time.is_some_and(|retry_time| now < retry_time);
        is_early || self.has_steps_in_flight() || !self.sealing.is_empty()
    }

    /// The steps that write the cached bytes before the log end and their index entries. With
    /// `is_synced` they end with a sync.
    pub(super) fn write_out_steps(&mut self, is_synced: bool) -> Steps {
        let end = self.boundaries.end();
        self.cache.unwritten_since = None;
        self.write_out_steps_to(end.at, end.next, is_synced)
    }

    /// The steps that write the cached bytes before `at`, and the index entries of the batches
    /// before `next`. With `is_synced` they end with a sync.
    pub(super) fn write_out_steps_to(
        &mut self,
        at: Position,
        next: Offset,
        is_synced: bool,
    ) -> Steps {
        let segment = self.boundaries.end().segment;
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

        // If the log is out of service, recovery writes the indexes. If it has rolled, the plan of
        // the roll does.
        if self.state == LogState::Serving && self.sealing.is_empty() {
            if self.active.are_indexes_postponed() {
                self.active.index_file_steps(&mut planner);
            }
            self.active.written_entry_steps(next, &mut planner);
        }

        let mut steps = planner.steps;
        if is_synced {
            // This file is synced first and only once. Other segments and the directory follow.
            let (_, all_syncs) = self.segment_sync_steps();
            steps.push(Step::Sync { file });
            steps.extend(all_syncs.into_iter().filter(|step| *step != Step::Sync { file }));
        }
        steps
    }

    /// Writes the cached bytes, and blocks until they are written. No plan of the log may be in
    /// flight.
    ///
    /// # Errors
    /// The disk's error. The bytes then stay in the cache.
    pub fn write_out_now(&mut self, disk: &mut dyn Disk) -> Result<(), DiskError> {
        let is_offline = matches!(self.state, LogState::Offline(_));
        if is_offline || !self.has_unwritten() {
            return Ok(());
        }

        let is_synced = false;
        let steps = self.write_out_steps(is_synced);
        let tag = self.tag(Lane::WriteOut, 0);
        let Finished { plan, result } = disk.run(Plan { tag, steps });
        if let Err(failure) = result {
            self.note_not_created(&plan.steps[failure.step..]);
            return Err(failure.error);
        }
        self.advance_written(self.boundaries.end());
        Ok(())
    }

    /// Notes that a plan has written everything before `target`.
    pub(super) fn advance_written(&mut self, target: Target) {
        self.cache.note_write(self.boundaries.written(), target);
        self.boundaries.advance_written(target);
    }

    /// Takes the log out of service after `step` of a write-out has failed.
    pub(super) fn write_out_failed(&mut self, step: &Step, failure: StepFailure) -> Completed {
        let state = self.state_after(step, failure);
        // On a full disk every further attempt fails too. Only a worse state is reported.
        if state.severity() <= self.state.severity() {
            return Completed::default();
        }
        let new_state = self.stop(state);
        Completed { stopped: Some(new_state), ..Completed::default() }
    }

    /// Returns the active segment's base offset, and the bytes with which its `.index` and
    /// `.timeindex` should begin. Returns `None` while a plan may be writing those files.
    pub fn written_indexes(&self) -> Option<(Offset, [Vec<u8>; 2])> {
        let is_at_rest = self.append_refusal().is_none()
            && !self.is_paused()
            && !self.has_steps_in_flight()
            && !self.housekeeping.is_writing_out();
        if !is_at_rest {
            return None;
        }
        let contents = self.active.written_entries().map(<[u8]>::to_vec);
        Some((self.active.base, contents))
    }
}
