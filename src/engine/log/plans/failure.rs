//! Takes a log out of service after a failure that no retry mends. Only recovery brings it back.

use crate::disk::errors::is_failed_sync;
use crate::disk::{DiskError, Step, StepFailure};
use crate::log::partition::PartitionLog;
use crate::log::state::{Cause, FileName, LogState};

impl PartitionLog {
    /// The state that the failure of `step` calls for.
    pub(super) fn state_after(&self, step: &Step, failure: StepFailure) -> LogState {
        let file = self.file_of(step);
        let error = failure.error;
        if is_failed_sync(step, error) {
            return LogState::Offline(Cause::Sync { file, error });
        }
        let cause = Cause::Write { file, error };
        match error {
            // A full disk and a full file table are temporary, so the log stays readable.
            DiskError::NoSpace | DiskError::TooManyFiles(_) => LogState::ReadOnly(cause),
            DiskError::Transient(_)
            | DiskError::NotFound
            | DiskError::Denied(_)
            | DiskError::UnexpectedEnd
            | DiskError::Io(_) => LogState::Offline(cause),
        }
    }

    /// Takes the log out of service, and returns its new state.
    ///
    /// Batches that were not acknowledged are dropped, and their offsets are assigned again after
    /// a resume. A read-only log still serves the acknowledged batches.
    pub(in crate::log) fn stop(&mut self, state: LogState) -> LogState {
        // An append and background work may both fail, and the milder failure may come last.
        if state.severity() >= self.state.severity() {
            self.state = state;
        }
        self.cleaning.abort();

        // Drop everything after the log end.
        for segment in self.sealing.drain(..) {
            self.not_open.extend(segment.unopened_files());
        }
        self.active.clear_staged();
        self.cache.truncate(self.boundaries.end());
        self.boundaries.rewind_next();

        // The journal must not bring back the batches of the append plan in flight.
        if self.is_journaled() {
            self.request_journal_abort();
        }
        if self.retry.is_some() {
            // The disk does not have the plan, so no completion will come.
            self.retry = None;
            self.in_flight = None;
        } else if let Some(in_flight) = &mut self.in_flight {
            in_flight.is_given_up = true;
        }
        self.state
    }

    /// Notes the files that these steps of a failed plan would have created, so that no later plan
    /// tries to close them.
    pub(super) fn note_not_created(&mut self, steps: &[Step]) {
        for step in steps {
            if let Step::Create { file, .. } = step {
                self.not_open.push(*file);
            }
        }
    }

    /// The file that a step acts on, for error messages.
    fn file_of(&self, step: &Step) -> FileName {
        let file = match step {
            Step::Create { file, .. }
            | Step::Open { file, .. }
            | Step::Allocate { file, .. }
            | Step::Write { file, .. }
            | Step::WriteDirect { file, .. }
            | Step::Read { file, .. }
            | Step::Truncate { file, .. }
            | Step::Sync { file }
            | Step::Close { file } => *file,
            _ => return FileName::Other,
        };

        if self.active.files.contains(file) {
            return FileName::Segment(self.active.base);
        }
        for segment in self.sealed.iter().rev() {
            let is_unflushed_file = segment.unflushed.is_some_and(|files| files.contains(file));
            if segment.log == Some(file) || is_unflushed_file {
                return FileName::Segment(segment.base);
            }
        }
        FileName::Other
    }
}
