//! The completion of a plan, which is a list of file operations that the log has asked for.
//!
//! Success moves the log's offsets forward. An append that fails for good takes the log out of
//! service. The housekeeping lane has its own rules, in `housekeeping/job_outcome`.

use smallvec::SmallVec;

use super::append_plan::InFlight;
use super::route::{RecordState, Route};
use crate::disk::{DiskError, Finished, Lane, Plan, Step, StepFailure};
use crate::log::cleanup::retention::pass::Retained;
use crate::log::partition::PartitionLog;
use crate::log::state::{Cause, LogState};
use crate::units::{Offset, Timestamp};

/// The most retries of a plan that fails with a transient error and without any effect.
const TRIES_MAX: u32 = 8;

/// The changes that a completion has made, so that the caller can wake the tasks that wait for
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Completed {
    /// The high watermark, if it has moved.
    pub high_watermark: Option<Offset>,
    /// The new state, if the log went out of service. Appends that were not acknowledged fail.
    pub stopped: Option<LogState>,
    /// The base offsets of sealed segments whose flush has completed. Their indexes are still in
    /// memory, until [`PartitionLog::drop_indexes`] or [`PartitionLog::unload`].
    pub sealed: SmallVec<Offset, 1>,
    /// The range of offsets whose segments compaction has replaced with one segment.
    pub swapped: Option<(Offset, Offset)>,
    /// Whether files were removed, so that there may be more free space.
    pub has_freed: bool,
    /// The error, if a segment could not be loaded. The read that waited for the segment fails.
    pub load_failed: Option<DiskError>,
    /// Whether the check of a segment's indexes has ended.
    pub has_checked: bool,
    /// The result of a retention pass that had waited for this plan.
    pub retained: Option<Retained>,
}

impl PartitionLog {
    /// Takes the outcome of one of this log's plans.
    ///
    /// # Panics
    /// If the plan belongs to another log, or is not in flight.
    pub fn complete(&mut self, finished: Finished, now: Timestamp) -> Completed {
        assert_eq!(finished.plan.tag.owner, self.number, "a plan of another log");
        let old_high_watermark = self.cursors().high_watermark;
        let mut completed = match finished.plan.tag.lane {
            Lane::Append => self.complete_append(finished),
            Lane::WriteOut | Lane::Housekeeping => self.complete_housekeeping(finished, now),
            Lane::Read => {
                Completed { load_failed: self.complete_load(finished), ..Completed::default() }
            }
        };
        completed.high_watermark = self.high_watermark_if_moved(old_high_watermark);
        completed
    }

    fn complete_append(&mut self, finished: Finished) -> Completed {
        match finished.result {
            Ok(()) => self.append_succeeded(finished.plan),
            Err(failure) => self.append_failed(finished.plan, failure),
        }
    }

    /// Keeps the plan for a retry if that is safe, and otherwise takes the log out of service.
    fn append_failed(&mut self, plan: Plan, failure: StepFailure) -> Completed {
        let in_flight = self.in_flight.as_mut().expect("one append plan is in flight");
        let had_no_effect = failure.step == 0 && !failure.partial;
        let is_transient = matches!(failure.error, DiskError::Transient(_));
        if had_no_effect && is_transient && in_flight.tries < TRIES_MAX {
            in_flight.tries += 1;
            self.retry = Some(Box::new(plan));
            return Completed::default();
        }

        let was_already_stopped = in_flight.is_given_up;
        let was_journaled = in_flight.route.record().is_some();
        self.in_flight = None;
        if was_journaled {
            self.request_journal_abort();
        }
        let state = self.state_after(&plan.steps[failure.step], failure);
        self.note_not_created(&plan.steps[failure.step..]);

        // Only a failed sync changes the state of a log that has stopped already.
        let has_sync_failed = matches!(state, LogState::Offline(Cause::Sync { .. }));
        if was_already_stopped && !has_sync_failed {
            return Completed::default();
        }
        let new_state = self.stop(state);
        Completed { stopped: Some(new_state), ..Completed::default() }
    }

    /// Completes the append, unless it still has to wait for its journal record.
    fn append_succeeded(&mut self, plan: Plan) -> Completed {
        self.recycle(plan);
        let in_flight = self.in_flight.as_mut().expect("one append plan is in flight");
        if in_flight.route == Route::JournalAndWrite(RecordState::InFlightWithPlan) {
            in_flight.route = Route::JournalAndWrite(RecordState::InFlightAlone);
        } else {
            self.in_flight_done();
        }
        Completed::default()
    }

    /// Moves the log end to the target of the append plan. Runs when the plan and its journal
    /// record, if it has one, have both completed.
    pub(super) fn in_flight_done(&mut self) {
        let in_flight = self.in_flight.take().expect("one append plan is in flight");
        if in_flight.is_given_up {
            return;
        }
        let InFlight { target, route, .. } = in_flight;
        let is_in_journal = route.record() == Some(RecordState::Written);

        self.boundaries.advance_end(target);
        if route.has_steps() {
            // The last plan of a log that is out of service only closes files, and writes nothing.
            let has_written = self.state == LogState::Serving || route.is_synced();
            if has_written {
                self.advance_written(target);
            }
            self.active.steps_completed();
        } else {
            self.write_out_before_roll();
        }
        self.complete_seals(&in_flight);

        if route.is_synced() {
            self.boundaries.advance_synced(target);
            self.has_unsynced_name = false;
        }
        if is_in_journal {
            self.boundaries.advance_journaled(target);
        }
        // The plan of a clean stop has synced every file.
        if self.state == LogState::Offline(Cause::Closed) && route.is_synced() {
            for segment in &mut self.sealed {
                segment.unflushed = None;
                segment.is_seal_complete = true;
                segment.is_log_durable = true;
            }
        }
        self.advance_ends();
    }

    /// Marks the sealed segments whose `.log` has got its last bytes from the completed plan.
    fn complete_seals(&mut self, plan: &InFlight) {
        let sealed = self.sealed.iter_mut().rev().take_while(|segment| !segment.is_seal_complete);
        // A retention pass may have deleted a segment while it was being sealed.
        let deleted = self.deleted.iter_mut().rev();
        let deleted = deleted.take_while(|segment| !segment.is_seal_complete);
        for segment in sealed.chain(deleted) {
            if segment.next_base <= plan.target.segment {
                segment.is_seal_complete = true;
                segment.is_log_durable = plan.route.is_synced();
            }
        }
    }

    /// Keeps the plan's largest heap-allocated list of buffers for later appends, which saves an
    /// allocation for each plan.
    fn recycle(&mut self, plan: Plan) {
        for step in plan.steps {
            if let Step::Write { mut parts, .. } = step
                && parts.spilled()
                && self.spare.capacity() < parts.capacity()
            {
                parts.clear();
                self.spare = parts;
            }
        }
    }
}
