//! The completion of a plan. Success moves the log's offsets forward; failure takes the log out of
//! service.

use smallvec::SmallVec;

use super::housekeeping::Retained;
use super::journaled::InRecord;
use super::partition::{Cause, LogState, PartitionLog, Target};
use super::segment::SealedSegment;
use crate::disk::errors::is_failed_sync;
use crate::disk::{DiskError, Finished, Lane, Plan, Step, StepFailure};
use crate::units::{Offset, Timestamp};

/// How often a plan is submitted again that failed with nothing done and a transient error.
const TRIES_MAX: u32 = 8;

/// What a completion has changed, so that the caller can wake whoever waits for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Completed {
    /// The high watermark, when it moved.
    pub high_watermark: Option<Offset>,
    /// The new state, if the log went out of service. Appends that were not acknowledged fail.
    pub stopped: Option<LogState>,
    /// Base offsets of segments that were sealed and flushed: they are still in memory, and from
    /// now on [`PartitionLog::unload`] may be called for them.
    pub sealed: SmallVec<[Offset; 1]>,
    /// Compaction has replaced the segments in this range of offsets with one.
    pub swapped: Option<(Offset, Offset)>,
    /// Whether files were removed, so that there may be more free space.
    pub has_freed: bool,
    /// Why a load failed; the read that waited for it fails.
    pub load_failed: Option<DiskError>,
    /// Whether the check of a segment's indexes is over.
    pub has_checked: bool,
    /// What the retention pass did that had waited for it.
    pub retained: Option<Retained>,
}

impl PartitionLog {
    /// Takes the outcome of one of this log's plans.
    ///
    /// # Panics
    /// When the plan isn't one that this log gave and that is still in flight.
    pub fn complete(&mut self, finished: Finished, now: Timestamp) -> Completed {
        assert_eq!(finished.plan.tag.owner, self.number, "a plan of another log");
        let before = self.cursors.high_watermark;
        let mut completed = match finished.plan.tag.lane {
            Lane::Append => self.complete_append(finished),
            Lane::WriteOut | Lane::Housekeeping => self.complete_housekeeping(finished, now),
            Lane::Read => self.complete_load(finished),
        };
        let after = self.cursors.high_watermark;
        completed.high_watermark = (after != before).then_some(after);
        completed
    }

    fn complete_append(&mut self, finished: Finished) -> Completed {
        let Finished { plan, result } = finished;
        let Err(failure) = result else { return self.append_done(plan) };
        let in_flight = self.in_flight.as_mut().expect("one append plan is in flight");
        let is_untouched = failure.step == 0 && !failure.partial;
        let is_transient = matches!(failure.error, DiskError::Transient(_));
        if is_untouched && is_transient && in_flight.tries < TRIES_MAX {
            in_flight.tries += 1;
            self.retry = Some(Box::new(plan));
            return Completed::default();
        }
        let is_given_up = in_flight.is_given_up;
        let was_journaled = in_flight.record.is_some();
        self.in_flight = None;
        if was_journaled {
            self.roll_back();
        }
        let state = self.state_after(&plan.steps[failure.step], failure);
        self.note_not_created(&plan.steps[failure.step..]);
        if is_given_up && !matches!(state, LogState::Offline(Cause::Sync { .. })) {
            return Completed::default();
        }
        Completed { stopped: Some(self.stop(state)), ..Completed::default() }
    }

    /// Notes the files that these steps of a failed plan would have opened.
    pub(super) fn note_not_created(&mut self, steps: &[Step]) {
        self.not_open.extend(steps.iter().filter_map(|step| match step {
            Step::Create { file, .. } => Some(*file),
            _ => None,
        }));
    }

    fn append_done(&mut self, plan: Plan) -> Completed {
        self.recycle(plan);
        let in_flight = self.in_flight.as_mut().expect("one append plan is in flight");
        match &mut in_flight.record {
            Some(record @ InRecord::InFlight) => {
                *record = InRecord::Awaited;
                return Completed::default();
            }
            _ => self.in_flight_done(),
        }
        Completed::default()
    }

    /// Runs when the append plan and its journal record, if it has one, have both completed.
    pub(super) fn in_flight_done(&mut self) {
        let in_flight = self.in_flight.take().expect("one append plan is in flight");
        if in_flight.is_given_up {
            return;
        }
        let target = in_flight.target;
        if !in_flight.has_steps && in_flight.record == Some(InRecord::Written) {
            self.note_record_boundary(target);
        }
        self.end = target;
        // The last plan of a log that is out of service only closes its files.
        if in_flight.has_steps && (self.state == LogState::Serving || in_flight.is_synced) {
            self.cache.advance_written(target);
        }
        self.cursors.set_log_end(target.next);
        if in_flight.has_steps {
            self.active.steps_completed();
        } else {
            self.write_out_before_roll();
        }
        // A retention pass may have deleted the segment while it was being sealed.
        let deleted = self.housekeeping.deleted.iter_mut().rev();
        let sealed = self.sealed.iter_mut().rev().take_while(|segment| !segment.is_seal_complete);
        for segment in sealed.chain(deleted.take_while(|segment| !segment.is_seal_complete)) {
            if segment.next_base <= target.segment {
                segment.is_seal_complete = true;
                segment.is_log_durable = in_flight.is_synced;
            }
        }
        if in_flight.is_synced {
            self.synced = target;
            self.has_unsynced_name = false;
        }
        if in_flight.record == Some(InRecord::Written) {
            self.journaled.end = target;
        }
        if self.state == LogState::Offline(Cause::Closed) && in_flight.is_synced {
            for segment in &mut self.sealed {
                segment.unflushed = None;
                segment.is_seal_complete = true;
                segment.is_log_durable = true;
            }
        }
        self.advance_ends();
    }

    /// Advances three offsets: `durable_end` to what is synced or journaled, the high watermark to
    /// what the mode promises (in a replica only as far as it is committed), and the recovery point
    /// to what is synced with its indexes.
    pub(super) fn advance_ends(&mut self) {
        let on_file = self.file_target();
        let is_ahead = self.journaled.end.next > on_file.next;
        let durable = if is_ahead { self.journaled.end } else { on_file };
        if durable.next > self.cursors.durable_end {
            self.cursors.set_durable_end(durable.next);
        }
        let stored = if self.is_device_mode() { durable } else { self.end };
        let shown = self.store(stored);
        self.show(shown);
        // Kafka does not read the journal, so its recovery point follows the files alone.
        let flushed = self.unflushed().next().map_or(on_file.next, |segment| segment.base);
        let point = self.recovery_point_for(flushed.min(on_file.next));
        if point > self.cursors.recovery_point {
            self.cursors.set_recovery_point(point);
        }
    }

    /// Moves the high watermark up to an end, and with it the position where reads stop.
    pub(super) fn show(&mut self, shown: Target) {
        if shown.next > self.cursors.high_watermark {
            let Target { next, segment, at, .. } = self.readable;
            if let Some(file) = self.open_log(segment) {
                self.note(next, file, at);
            }
            self.cursors.set_high_watermark(shown.next);
            self.producers.replicated(shown.next);
            self.readable = shown;
        } else if shown.next == self.cursors.high_watermark && shown.segment > self.readable.segment
        {
            self.readable = shown;
        }
    }

    /// How far the segment files are synced. A sync of the active segment counts only if all
    /// earlier segments are synced too.
    pub(super) fn file_target(&self) -> Target {
        // A segment that a failed plan sealed starts after the log end, and does not count.
        let is_behind =
            |segment: &&SealedSegment| !segment.is_log_durable && segment.base <= self.end.next;
        let Some(first) = self.unflushed().find(is_behind) else {
            let last = self.sealed.iter().rev().find(|segment| segment.is_seal_complete);
            let base = last.map(|segment| Target::base_of(segment.next_base));
            return base.filter(|base| base.next > self.synced.next).unwrap_or(self.synced);
        };
        if self.synced.segment == first.base { self.synced } else { Target::base_of(first.base) }
    }

    /// Keeps the largest list of buffers for later appends, which saves an allocation for each
    /// plan.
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

    pub(super) fn state_after(&self, step: &Step, failure: StepFailure) -> LogState {
        let file = self.file_of(step);
        let error = failure.error;
        if is_failed_sync(step, error) {
            return LogState::Offline(Cause::Sync { file, error });
        }
        let cause = Cause::Write { file, error };
        // A full disk and a full file table are temporary, so the log stays readable.
        match error {
            DiskError::NoSpace | DiskError::TooManyFiles(_) => LogState::ReadOnly(cause),
            DiskError::Transient(_)
            | DiskError::NotFound
            | DiskError::Denied(_)
            | DiskError::UnexpectedEnd
            | DiskError::Io(_) => LogState::Offline(cause),
        }
    }

    /// Takes the log out of service. Batches that were not acknowledged are dropped, and their
    /// offsets are assigned again after a resume. A read-only log still serves the others.
    pub(super) fn stop(&mut self, state: LogState) -> LogState {
        // Both lanes may fail, and the milder failure may come last.
        if self.state.gravity() <= state.gravity() {
            self.state = state;
        }
        self.cleaning.abort();
        for segment in self.sealing.drain(..) {
            self.not_open.extend(segment.files_by_presence().1);
        }
        self.active.clear_staged();
        self.cache.truncate(self.end);
        self.cursors.set_next(self.cursors.log_end);
        if self.retry.take().is_some() {
            let in_flight = self.in_flight.take();
            if in_flight.is_some_and(|it| it.record.is_some()) {
                self.roll_back();
            }
        }
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.is_given_up = true;
            if in_flight.record.is_some() {
                self.roll_back();
            }
        }
        self.state
    }
}
