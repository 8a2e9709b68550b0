//! The completion of a plan or a journal record, and the work that had to wait for it.

use smallvec::SmallVec;

use super::Logs;
use super::journal::Journal;
use super::journal::Written;
use crate::disk::Finished;
use crate::log::partition::PartitionLog;
use crate::log::plans::completion::Completed;
use crate::log::state::LogState;
use crate::units::{Offset, Timestamp};

/// The numbers of the logs that a completion concerned, each with what has changed in that log.
pub type Moved = SmallVec<(u32, Completed), 1>;

impl Logs {
    /// Takes the outcome of a plan, which belongs either to a log or to the journal.
    pub fn complete(&mut self, finished: Finished, now: Timestamp) -> Moved {
        let owner = finished.plan.tag.owner;
        let mut changes = Moved::new();
        if self.is_journal(owner) {
            self.complete_record(finished, now, |log, high_watermark| {
                let completed = Completed { high_watermark, ..Completed::default() };
                changes.push((log.number(), completed));
            });
        } else if let Some(entry) = self.entries.get_mut(owner) {
            let completed = entry.log.complete(finished, now);
            changes.push((owner, completed));
            self.follow_up(owner, now);
        }
        changes
    }

    /// Takes the outcome of a plan of the journal.
    ///
    /// `on_log` is called for each log that has data in a record that is now confirmed or lost,
    /// with the log's high watermark if that has moved. The call comes while the log is still in
    /// the processor's cache.
    pub fn complete_record(
        &mut self,
        finished: Finished,
        now: Timestamp,
        mut on_log: impl FnMut(&PartitionLog, Option<Offset>),
    ) {
        self.journal.as_mut().expect("the plan is its own").finish(finished);
        self.dirty.append(&mut self.after_record);
        while let Some(record) = self.journal.as_mut().and_then(Journal::next_written) {
            self.tell_logs(&record, now, &mut on_log);
            self.journal.as_mut().expect("the record was its own").recycle(record);
        }

        let journal = self.journal.as_mut().expect("the plan was its own");
        self.is_end_due |= !self.dirty.is_empty() || !self.aborts.is_empty();
        self.is_end_due |= !self.queue.is_empty() || journal.wants_seal() || journal.wants_sync();
    }

    /// Hands the outcome of a record to the logs that have entries in it.
    fn tell_logs(
        &mut self,
        record: &Written,
        now: Timestamp,
        on_log: &mut impl FnMut(&PartitionLog, Option<Offset>),
    ) {
        for &number in &record.aborts {
            if let Some(entry) = self.entries.get_mut(number) {
                entry.log.abort_completed(record);
            }
        }

        for (index, &number) in record.members.iter().enumerate() {
            if let Some(&next_number) = record.members.get(index + 1) {
                self.prefetch(next_number);
            }
            let Some(entry) = self.entries.get_mut(number) else { continue };
            let high_watermark = entry.log.complete_record(record);
            on_log(&entry.log, high_watermark);
            match entry.log.state() {
                // A record syncs no segment, so the journal has nothing new to learn about a log
                // that still serves.
                LogState::Serving => self.continue_log(number, now),
                LogState::ReadOnly(_) | LogState::Offline(_) => self.follow_up(number, now),
            }
        }
    }

    /// Runs after a completion or a [`PartitionLog::resume`]. The log may have more to write, it
    /// may have freed space, or it may need an abort entry.
    pub fn follow_up(&mut self, number: u32, now: Timestamp) {
        self.list_for_abort(number);
        self.report_synced_to_journal(number);
        self.continue_log(number, now);
        self.release_written(number, now);

        // The queued logs may have been waiting for the space that this log has freed.
        let is_journal_busy = self.journal.as_ref().is_some_and(Journal::is_busy);
        self.is_end_due |= !self.queue.is_empty() && !is_journal_busy;
    }

    /// Starts or lists whatever had to wait for the log's plan or record.
    fn continue_log(&mut self, number: u32, now: Timestamp) {
        if self.log(number).has_staged() {
            self.list_for_planning(number);
        }
        self.continue_scheduled_sync(number, now);

        if self.log(number).has_urgent_housekeeping() {
            let is_started = self.start_housekeeping(number, now);
            if !is_started {
                // Another plan may have synced everything meanwhile.
                self.report_synced_to_journal(number);
            }
        }
        self.count_unwritten(number, now);
    }

    /// Queues the log's next housekeeping plan for the end of this turn. Returns whether the log
    /// had one.
    pub(super) fn start_housekeeping(&mut self, number: u32, now: Timestamp) -> bool {
        let Some(plan) = self.log_mut(number).housekeeping(now) else { return false };
        self.housekeeping_plans.push(plan);
        self.is_end_due = true;
        true
    }

    /// Tells the journal how far the log's own files are synced, so that the journal can release
    /// the records before that.
    pub(super) fn report_synced_to_journal(&mut self, number: u32) {
        let Some(journal) = &mut self.journal else { return };
        let log = &self.entries.expect_mut(number).log;
        let is_requested_sync_over = journal.segments_synced(log);
        let may_start_next_sync = is_requested_sync_over && journal.wants_sync();
        self.is_end_due |= may_start_next_sync || journal.wants_seal();
    }
}
