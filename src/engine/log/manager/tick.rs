//! The periodic work of a shard's logs.
//!
//! A tick visits only the *active* logs: those that were changed since the last tick, that have
//! work due, or that are out of service. The other logs are *quiet*.

use super::Logs;
use super::table::{Activity, Scope, Timer};
use super::usage::ForgottenProducers;
use crate::log::state::LogState;
use crate::units::Timestamp;

impl Logs {
    /// Starts the housekeeping and the syncs for `flush.ms` that are due, evicts from the write
    /// cache, and tries to restart a journal that is frozen after a failed write. `nonce` is a
    /// random number for that restart.
    ///
    /// The steps of compaction are left to the caller, which lets a turn pass between two of them.
    pub fn tick(&mut self, now: Timestamp, nonce: u64) {
        self.sort_out_quiet(now);
        let active_logs: Vec<u32> = self.active().collect();
        for number in active_logs {
            self.list_for_abort(number);
            let log = self.log(number);
            let has_work_due = log.next_due().is_some_and(|due_at| due_at <= now);
            if !has_work_due {
                continue;
            }
            if !log.is_cleaning() {
                self.log_mut(number).roll_if_old(now);
                self.start_housekeeping(number, now);
            }
            self.list_for_planning(number);
        }

        self.shrink_cache(now);
        if let Some(journal) = &mut self.journal {
            if let Some(plan) = journal.restart(nonce) {
                self.housekeeping_plans.push(plan);
            }
            self.is_end_due = true;
        }
    }

    /// Does the work of all timers for a few logs. Call this after a turn's plans are submitted.
    ///
    /// Among thousands of busy logs, each timer would otherwise hold the shard up for milliseconds,
    /// and start its syncs and write-outs all at once.
    pub fn spread_timers(&mut self, uptime_ms: u64, now: Timestamp) {
        self.visit_for_housekeeping(Scope::Surplus, now);
        self.run_partial_pass(uptime_ms, now);
        self.evict_old_chunks(now);
        self.write_out(now);
    }

    /// Leaves only those logs active that have work due or are out of service. A log with later
    /// work gets an alarm, which makes it active again at that time.
    pub fn sort_out_quiet(&mut self, now: Timestamp) {
        while let Some(&(alarm, number)) = self.alarms.first()
            && alarm <= now
        {
            self.alarms.pop_first();
            // The mutable borrow makes the log active.
            self.entries.expect_mut(number).alarm = None;
        }
        self.visit_for_housekeeping(Scope::All, now);
    }

    /// Brings the sums, the sets of logs and the alarms up to date with the active logs.
    /// Logs with nothing to do now become quiet.
    fn visit_for_housekeeping(&mut self, scope: Scope, now: Timestamp) {
        self.entries.visit(Timer::Housekeeping, scope, |entry| {
            self.usage.recount(entry);
            ForgottenProducers::collect(&mut self.forgotten_producers, &mut entry.log);
            self.space_claim.recount(entry);
            let log = &entry.log;
            let number = log.number();
            if log.config.cleanup_policy.compact {
                self.compacted.insert(number);
            } else {
                self.compacted.remove(&number);
            }
            if entry.is_oversized() {
                self.oversized.insert(number);
            } else {
                self.oversized.remove(&number);
            }

            let next_due = log.next_due();
            if let Some(old_alarm) = entry.alarm {
                self.alarms.remove(&(old_alarm, number));
            }
            entry.alarm = next_due.filter(|due_at| now < *due_at);
            if let Some(new_alarm) = entry.alarm {
                self.alarms.insert((new_alarm, number));
            }

            // A log in these states waits for the journal's tail to advance or for disk space.
            // Neither event borrows the log, so it stays active: nothing would make it active
            // again.
            let is_waiting = log.awaits_abort() || log.is_cleaning() || log.is_swap_interrupted();
            let is_out_of_service = log.state() != LogState::Serving;
            let has_work_due = next_due.is_some_and(|due_at| due_at <= now);
            if is_waiting || is_out_of_service || has_work_due {
                Activity::Active
            } else {
                Activity::Quiet
            }
        });
    }

    /// The logs that [`Logs::sort_out_quiet`] has left active, and those that were changed since.
    pub fn active(&self) -> impl Iterator<Item = u32> {
        self.entries.active(Timer::Housekeeping).map(|entry| entry.log.number())
    }

    /// The logs whose cleanup policy is to compact.
    pub fn compacted(&mut self, now: Timestamp) -> impl Iterator<Item = u32> {
        self.visit_for_housekeeping(Scope::All, now);
        self.compacted.iter().copied()
    }

    /// The number of times that a timer has visited a log. It stands still while all logs are
    /// quiet.
    pub fn timer_visits(&self) -> u64 {
        self.entries.visits
    }
}
