//! The queue in which producers' small appends wait for the journal, and for space.
//!
//! Logs enter a journal record in the order of their arrival. When the journal or the write cache
//! is short of space, the first log waits and all others wait behind it, so overload slows
//! producers evenly.
//!
//! A log waits only while a plan is in flight that leads to more space, and the queue is checked
//! again after each completion. So the wait cannot deadlock. If the space belongs to a log that
//! cannot be written or synced, there is no such plan, and the append goes to its own file instead.

use super::Logs;
use super::journal::Journal;
use super::table::Listed;
use super::write_behind::WriteBehind;
use crate::disk::Plan;
use crate::log::state::LogState;
use crate::units::Timestamp;

impl Logs {
    /// Lets a log's appends bypass the producers' queue, so that they never wait for space.
    pub fn prioritize(&mut self, number: u32) {
        self.entries.expect_mut(number).has_priority = true;
    }

    /// The number of turns that have ended with appends waiting for space.
    pub fn space_waits(&self) -> u64 {
        self.space_waits
    }

    pub(crate) fn is_waiting_for_space(&self) -> bool {
        self.is_waiting_for_space
    }

    /// Whether appends wait, or are about to wait, for a background plan of this log: its own
    /// appends that the journal does not take, or any that need the space which it frees.
    pub(crate) fn is_awaited(&self, number: u32) -> bool {
        let Some(entry) = self.entries.get(number) else { return true };
        let is_blocked =
            entry.log.has_staged() && !entry.log.is_planned() && entry.listed != Listed::Queued;
        let is_cache_short = self.write_behind.as_ref().is_some_and(WriteBehind::is_short);
        is_blocked
            || entry.log.housekeeping.is_segment_sync_requested()
            || self.is_waiting_for_space
            || (is_cache_short && entry.log.has_unwritten())
    }

    /// Plans the queued logs, until the record is full or space runs short.
    pub(super) fn plan_queued(&mut self, now: Timestamp, plans: &mut Vec<Plan>) {
        let Some(journal) = &self.journal else { return };
        if journal.is_busy() {
            return;
        }

        self.is_waiting_for_space = false;
        while let Some(&number) = self.queue.front() {
            if let Some(&next_number) = self.queue.get(1) {
                self.prefetch(next_number);
            }
            // The log may have been removed, or moved to `dirty`, since it was queued.
            let entry = self.entries.get(number);
            let is_still_queued = entry.is_some_and(|entry| entry.listed == Listed::Queued);
            if is_still_queued {
                let must_wait =
                    self.wait_for_journal(number, now) || self.wait_for_cache(number, now);
                if must_wait {
                    self.space_waits += 1;
                    self.is_waiting_for_space = true;
                    self.note_busy(now);
                    return;
                }
                if !self.try_plan(number, now, plans) {
                    return;
                }
            }
            self.queue.pop_front();
        }
    }

    /// If the journal lacks space for the log, starts the sync that frees some. Returns whether
    /// the log has to wait, which it does only while a plan leads to more space.
    fn wait_for_journal(&mut self, number: u32, now: Timestamp) -> bool {
        let journal = self.journal.as_mut().expect("only a journal has a queue");
        if !journal.lacks_space(&self.entries.expect_mut(number).log) {
            return false;
        }
        // A record that is in flight, or about to be, releases space.
        if journal.is_writing() || journal.wants_seal() {
            return true;
        }

        // Otherwise space comes only from a sync of the log that needs the oldest record.
        let Some(dependent) = journal.oldest_dependent() else { return false };
        if self.entries.expect_mut(dependent).log.state() != LogState::Serving {
            return false;
        }
        if journal.begin_segment_sync(dependent) {
            self.start_segment_sync(dependent, now);
        }
        self.log(dependent).is_in_flight()
    }

    /// If the log's batches exceed the write cache's limit on unwritten bytes, starts write-outs.
    /// Returns whether the log has to wait, which it does only while a plan leads to more space.
    fn wait_for_cache(&mut self, number: u32, now: Timestamp) -> bool {
        let entry = self.entries.expect_mut(number);
        let Some(cache) = &self.write_behind else { return false };
        if !cache.lacks_space(entry) {
            return false;
        }

        let is_writing_out = self.write_out_oldest(now);
        // The logs of a record can be written out once that record has completed.
        let has_record =
            self.cached_logs > 0 || self.journal.as_ref().is_some_and(Journal::is_writing);
        is_writing_out || has_record
    }

    /// Starts the syncs that the journal needs in order to free space as fast as it fills.
    pub(super) fn start_due_syncs(&mut self, now: Timestamp) {
        while let Some(number) = self.journal.as_mut().and_then(Journal::next_segment_sync) {
            let is_syncing = self.start_segment_sync(number, now);
            // A log whose first record is still in flight has nothing to sync yet, and the journal
            // would choose it again. The next completion continues this loop.
            if !is_syncing {
                return;
            }
        }
    }

    /// Syncs a log's segments for the journal. Returns whether the sync is in flight, or will
    /// follow the log's current plan.
    fn start_segment_sync(&mut self, number: u32, now: Timestamp) -> bool {
        self.note_deferred_durable_point(number);
        self.log_mut(number).sync_for_journal();
        let is_started = self.start_housekeeping(number, now);
        if !is_started {
            self.report_synced_to_journal(number);
        }
        self.log(number).is_syncing_segments()
    }
}
