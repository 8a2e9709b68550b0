//! The completion of a plan or a journal record, and the work that had to wait for it.

use smallvec::SmallVec;

use super::Logs;
use crate::disk::Finished;
use crate::log::{Completed, Journal, LogState, PartitionLog};
use crate::units::{Offset, Timestamp};

/// The logs that a completion concerned, with what changed in each.
pub type Moved = SmallVec<[(u32, Completed); 1]>;

impl Logs {
    /// Takes the outcome of a plan: of a log, or of the journal.
    pub fn complete(&mut self, finished: Finished, now: Timestamp) -> Moved {
        let owner = finished.plan.tag.owner;
        let mut moved = Moved::new();
        if self.is_journal(owner) {
            self.complete_record(finished, now, |log, high_watermark| {
                moved.push((log.number(), Completed { high_watermark, ..Completed::default() }));
            });
        } else if let Some(entry) = self.entries.get_mut(owner) {
            moved.push((owner, entry.log.complete(finished, now)));
            self.follow_up(owner, now);
        }
        moved
    }

    /// Takes the outcome of a plan of the journal. `moved` gets each log of the record, with its
    /// high watermark if that has moved, while the processor still caches the log.
    pub fn complete_record(
        &mut self,
        finished: Finished,
        now: Timestamp,
        mut moved: impl FnMut(&PartitionLog, Option<Offset>),
    ) {
        let written = self.journal.as_mut().expect("the plan is its own").finish(finished);
        for number in &written.aborts {
            let Some(entry) = self.entries.get_mut(*number) else { continue };
            entry.log.abort_completed(written.is_durable);
        }
        self.dirty.append(&mut self.later);
        self.is_begun |= !self.dirty.is_empty() || !self.aborts.is_empty();
        for (at, number) in written.members.iter().copied().enumerate() {
            written.members.get(at + 1).iter().for_each(|next| self.prefetch(**next));
            let Some(entry) = self.entries.get_mut(number) else { continue };
            let high_watermark = entry.log.record_over(written.is_durable);
            moved(&entry.log, high_watermark);
            // A record syncs no segment, so it leaves the journal's needs of a sound log as they
            // are.
            match entry.log.state() {
                LogState::Serving => self.continue_log(number, now),
                LogState::ReadOnly(_) | LogState::Offline(_) => self.follow_up(number, now),
            }
        }
        let journal = self.journal.as_mut().expect("the plan was its own");
        journal.recycle(written);
        self.is_begun |= !self.queue.is_empty() || journal.wants_seal() || journal.wants_sync();
    }

    /// Runs after a completion or a [`PartitionLog::resume`]. The log may have more to write, it
    /// may have freed space, or it may need an abort entry.
    pub fn follow_up(&mut self, number: u32, now: Timestamp) {
        self.list_abort(number);
        self.tell_journal(number);
        self.continue_log(number, now);
        self.release_written(number, now);
        let is_writing = self.journal.as_ref().is_some_and(Journal::is_writing);
        self.is_begun |= !self.queue.is_empty() && !is_writing;
    }

    /// Starts or lists whatever had to wait for the log's plan or record.
    fn continue_log(&mut self, number: u32, now: Timestamp) {
        if self.log(number).has_staged() {
            self.list(number);
        }
        self.continue_scheduled_sync(number, now);
        let log = self.log(number);
        let is_wanted = log.housekeeping.wants_segment_sync || log.housekeeping.wants_write_out;
        if (is_wanted || log.has_roll_to_complete()) && !self.start_housekeeping(number, now) {
            // Another plan may have synced everything meanwhile.
            self.tell_journal(number);
        }
        self.count_unwritten(number, now);
    }

    pub(super) fn start_housekeeping(&mut self, number: u32, now: Timestamp) -> bool {
        let Some(plan) = self.log_mut(number).housekeeping(now) else { return false };
        self.housekeeping_plans.push(plan);
        self.is_begun = true;
        true
    }

    pub(super) fn tell_journal(&mut self, number: u32) {
        let Some(journal) = &mut self.journal else { return };
        let log = &self.entries.known(number).log;
        let is_over = journal.segments_synced(log);
        self.is_begun |= (is_over && journal.wants_sync()) || journal.wants_seal();
    }
}
