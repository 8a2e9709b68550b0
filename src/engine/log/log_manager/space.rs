//! The queue of producers' small appends for the journal, and their wait for space.
//!
//! Logs enter a record in the order of their arrival. When the journal or the write cache is short
//! of space, the first log waits and all others wait behind it, so overload slows producers evenly.
//!
//! A log waits only while a plan is in flight that leads to more space, and each completion makes
//! it look again. So the wait cannot deadlock. Where there is no such plan, because the space
//! belongs to a log that cannot be written or synced, the append goes to its own file instead.

use super::Logs;
use super::entries::Listed;
use crate::disk::Plan;
use crate::log::{Journal, LogState};
use crate::units::Timestamp;

impl Logs {
    /// Lets a log's appends pass the producers' queue, and never wait for space.
    pub fn prioritize(&mut self, number: u32) {
        self.entries.known(number).has_priority = true;
    }

    /// How many turns have ended with appends that waited for space.
    pub fn space_waits(&self) -> u64 {
        self.space_waits
    }

    /// Plans the queued logs, until the record is full or space runs short.
    pub(super) fn plan_queued(&mut self, now: Timestamp, plans: &mut Vec<Plan>) {
        if self.journal.as_ref().is_none_or(Journal::is_writing) {
            return;
        }
        while let Some(&number) = self.queue.front() {
            self.queue.get(1).iter().for_each(|next| self.prefetch(**next));
            if self.entries.get(number).is_some_and(|it| it.listed == Listed::Queued) {
                if self.waits_for_journal(number, now) || self.waits_for_cache(number, now) {
                    self.space_waits += 1;
                    return self.note_busy(now);
                }
                if !self.plan(number, now, plans) {
                    return;
                }
            }
            self.queue.pop_front();
        }
    }

    /// Whether the journal lacks space for the log, and a plan in flight leads to more.
    fn waits_for_journal(&mut self, number: u32, now: Timestamp) -> bool {
        let journal = self.journal.as_mut().expect("only a journal has a queue");
        if !journal.lacks_space(&self.entries.known(number).log) {
            return false;
        }
        if journal.wants_seal() {
            return true;
        }
        let Some(oldest) = journal.oldest_holder() else { return false };
        if self.entries.known(oldest).log.state() != LogState::Serving {
            return false;
        }
        if journal.begin_segment_sync(oldest) {
            self.start_segment_sync(oldest, now);
        }
        self.log(oldest).is_in_flight()
    }

    /// Whether the log's batches exceed the limit on unwritten bytes, and a plan in flight leads to
    /// fewer of those. The logs of the open record can be written out once it has completed.
    fn waits_for_cache(&mut self, number: u32, now: Timestamp) -> bool {
        let entry = self.entries.known(number);
        self.write_behind.as_ref().is_some_and(|it| it.lacks_space(entry))
            && (self.write_out_oldest(now) || 0 < self.cached)
    }

    /// Starts the syncs that the journal needs to keep up with its inflow.
    pub(super) fn start_due_syncs(&mut self, now: Timestamp) {
        while let Some(number) = self.journal.as_mut().and_then(Journal::next_segment_sync) {
            // A log whose first record is still in flight has nothing to sync yet, and the journal
            // would choose it again. The next completion continues this loop.
            if !self.start_segment_sync(number, now) {
                return;
            }
        }
    }

    /// Returns whether the sync is in flight, or follows the log's present plan.
    fn start_segment_sync(&mut self, number: u32, now: Timestamp) -> bool {
        self.note_deferred_checkpoint(number);
        self.log_mut(number).sync_for_journal();
        if !self.start_housekeeping(number, now) {
            self.tell_journal(number);
        }
        self.log(number).is_syncing_segments()
    }
}
