//! Applies the success or the failure of a housekeeping job.

use super::Job;
use crate::disk::errors::is_failed_sync;
use crate::disk::{DiskError, Finished, Plan, Step, StepFailure};
use crate::log::cleanup::compaction::CleanError;
use crate::log::cleanup::compaction::jobs::SliceOutcome;
use crate::log::partition::PartitionLog;
use crate::log::plans::completion::Completed;
use crate::log::segments::file_steps::opened;
use crate::log::segments::index_check::CheckProgress;
use crate::log::state::{Cause, FileName, LogState};
use crate::units::{Offset, Timestamp};

/// The pause after a failed plan, for example on a full disk, before the next attempt.
const RETRY_MS: i64 = 1_000;

impl PartitionLog {
    /// Takes the outcome of the housekeeping plan in flight.
    pub(in crate::log::plans) fn complete_housekeeping(
        &mut self,
        finished: Finished,
        now: Timestamp,
    ) -> Completed {
        let job = self.housekeeping.job.take().expect("one housekeeping plan is under way");
        let Finished { plan, result } = finished;
        let retry_at = Timestamp(now.0.saturating_add(RETRY_MS));
        if let (Job::Catalog, Err(failure)) = (&job, result) {
            self.remote.catalog_failed(failure.error);
        }

        let mut completed = Completed::default();
        match (job, result) {
            // These jobs handle both success and failure themselves.
            (Job::Clean(slice), result) => {
                match self.complete_slice(slice, plan, result, now) {
                    SliceOutcome::Unchanged => {}
                    SliceOutcome::Swapped(offsets) => {
                        completed.swapped = Some((offsets.start, offsets.end))
                    }
                    SliceOutcome::SwapFailed(state) => completed.stopped = Some(self.stop(state)),
                }
                if self.is_swap_interrupted() {
                    self.housekeeping.not_before = Some(retry_at);
                }
            }
            (Job::IndexCheck, result) => {
                let progress = self.complete_index_check(plan, result, now);
                completed = self.follow_index_check(progress, now);
            }
            (Job::ReadFirstHeader(base), result) => self.complete_first_header(base, plan, result),

            // The failures of the other jobs.
            (Job::WriteOut { .. } | Job::SyncBlocks(_), Err(failure)) => {
                self.housekeeping.write_out_not_before = Some(retry_at);
                self.note_not_created(&plan.steps[failure.step..]);
                completed = self.write_out_failed(&plan.steps[failure.step], failure);
            }
            (Job::Finish, Err(failure)) => {
                // The segment stays unfinished, so it is never flushed, and recovery completes it.
                self.close_later(opened(&plan.steps[..failure.step]));
                let state = self.state_after(&plan.steps[failure.step], failure);
                completed.stopped = Some(self.stop(state));
            }
            (job, Err(failure)) if failure.error == DiskError::NoSpace => {
                completed.stopped = self.job_found_disk_full(job, &plan, failure, retry_at);
            }
            (_, Err(failure)) => {
                // Without a pause, a read-only log would retry and report the failure in a loop.
                self.housekeeping.not_before = Some(retry_at);
                let state = self.state_after(&plan.steps[failure.step], failure);
                completed.stopped = Some(self.stop(state));
            }

            // The successes of the other jobs.
            (Job::Flush(_) | Job::SyncSegments(_), Ok(())) if !self.can_sync_segments() => {
                // A sync of the append lane has failed, so the success of a later sync proves
                // nothing. Only the closing of the files counts.
                for step in &plan.steps {
                    if let Step::Close { file } = step {
                        self.not_open.push(*file);
                    }
                }
            }
            (Job::Flush(base), Ok(())) => {
                self.mark_segment_flushed(base);
                completed.sealed.push(base);
            }
            (Job::SyncSegments(target), Ok(())) => self.segments_synced(target),
            (Job::SyncBlocks(sync), Ok(())) => self.block_sync_completed(sync),
            (Job::WriteOut { target, is_synced }, Ok(())) => {
                self.advance_written(target);
                self.active.steps_completed();
                if is_synced && self.can_sync_segments() {
                    self.segments_synced(target);
                }
            }
            (Job::Finish, Ok(())) => {
                self.unfinished.pop_front();
            }
            (Job::SyncIndexes(point_offset), Ok(())) => self.indexes_synced(point_offset),
            (Job::Rename(pending_delete), Ok(())) => self.deletions.renamed(pending_delete),
            (Job::Unlink(_), Ok(())) => completed.has_freed = true,
            (Job::Epochs, Ok(())) => {
                if !self.has_new_epochs {
                    self.remote.log_start_written();
                    self.stop_awaiting_epochs();
                }
            }
            (Job::Catalog, Ok(())) => {
                if !self.has_new_epochs {
                    self.remote.log_start_written();
                }
                self.remote.catalog_written();
            }
            (Job::Close, Ok(())) => {}
        }
        completed
    }

    /// Tells compaction and retention what an index check has found.
    fn follow_index_check(&mut self, progress: CheckProgress, now: Timestamp) -> Completed {
        if let Some(error) = progress.failure {
            self.cleaning.fail(CleanError::Disk(error));
        }
        // A compaction in progress may have chosen its segments by the old timestamp.
        if progress.has_corrected_timestamp {
            self.cleaning.abort();
        }
        let retained = progress.repeats_retention.then(|| self.retain(now));
        Completed { has_checked: progress.has_ended, retained, ..Completed::default() }
    }

    /// Handles a job that failed for lack of space. The job is repeated later, or replaced by one
    /// that needs no space. If neither is possible, the log stops and its new state is returned.
    fn job_found_disk_full(
        &mut self,
        job: Job,
        plan: &Plan,
        failure: StepFailure,
        retry_at: Timestamp,
    ) -> Option<LogState> {
        // A failed rename is replaced by an unlink, which frees space and so needs no pause.
        if !matches!(job, Job::Rename(_)) {
            self.housekeeping.not_before = Some(retry_at);
        }
        self.close_later(opened(&plan.steps[..failure.step]));

        let file = FileName::Other;
        let error = failure.error;
        match job {
            Job::Catalog => return None,
            // The file of the epochs is rewritten as a whole, so even a failed sync is repeatable.
            Job::Epochs => {
                self.remote.count_failed_write();
                self.stop_awaiting_epochs();
            }
            _ if is_failed_sync(&plan.steps[failure.step], error) => {
                return Some(self.stop(LogState::Offline(Cause::Sync { file, error })));
            }
            _ => {}
        }

        let is_requeued = self.requeue(job);
        if is_requeued {
            return None;
        }
        Some(self.stop(LogState::ReadOnly(Cause::Write { file, error })))
    }

    /// Puts back a job that found the disk full. Returns `false` if the job cannot be repeated.
    fn requeue(&mut self, job: Job) -> bool {
        match job {
            Job::Epochs => {
                self.has_new_epochs = true;
                self.housekeeping.epochs_lack_room = true;
            }
            // The state that called for these jobs is unchanged, so they are chosen again.
            Job::Flush(_) | Job::SyncIndexes(_) | Job::Catalog => {}
            Job::SyncSegments(_) => self.housekeeping.wants_segment_sync = true,
            Job::Rename(pending_delete) => self.deletions.unlink_instead(pending_delete),
            Job::Unlink(pending_delete) => self.deletions.unlink_again(pending_delete),
            Job::Finish
            | Job::WriteOut { .. }
            | Job::SyncBlocks(_)
            | Job::Close
            | Job::ReadFirstHeader(_)
            | Job::IndexCheck
            | Job::Clean(_) => return false,
        }
        true
    }

    fn mark_segment_flushed(&mut self, base: Offset) {
        self.housekeeping.not_before = None;
        if let Some(index) = self.sealed_number_of_base(base) {
            let segment = &mut self.sealed[index];
            segment.unflushed = None;
            segment.is_log_durable = true;
        } else {
            // Retention has deleted the segment during the flush. Its rename comes later.
            let mut deleted_segments = self.deleted.iter_mut();
            if let Some(segment) = deleted_segments.find(|segment| segment.base == base) {
                segment.unflushed = None;
            }
        }
        self.advance_ends();
    }
}
