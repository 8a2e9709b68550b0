//! The periodic work of a shard's logs. A tick visits only the logs that were changed since the
//! last one, that have something due, or that are out of service.

use super::Logs;
use super::entries::{Scope, Timer};
use crate::log::LogState;
use crate::units::Timestamp;

impl Logs {
    /// Runs housekeeping, `flush.ms`, eviction from the write cache, and another attempt at a
    /// frozen journal. The caller starts the steps of compaction, with a turn between two of them.
    pub fn tick(&mut self, now: Timestamp, nonce: u64) {
        self.sort_out_quiet(now);
        for number in Vec::from_iter(self.active()) {
            self.list_abort(number);
            let log = self.log(number);
            if log.next_due().is_some_and(|due| due <= now) {
                if !log.is_cleaning() {
                    self.log_mut(number).roll_if_old(now);
                    self.start_housekeeping(number, now);
                }
                self.list(number);
            }
        }
        self.shrink_cache(now);
        if let Some(journal) = &mut self.journal {
            self.housekeeping_plans.extend(journal.restart(nonce));
            self.is_begun = true;
        }
    }

    /// Does a few logs' worth of the work of all timers; to be called when a turn's plans have been
    /// submitted. Among thousands of busy logs, each timer would otherwise hold the shard up for
    /// milliseconds, and start its syncs and write-outs all at once.
    pub fn spread_timers(&mut self, uptime_ms: u64, now: Timestamp) {
        self.set_alarms(Scope::Surplus, now);
        self.continue_look(uptime_ms, now);
        self.evict_old_chunks(now);
        self.write_out(now);
    }

    /// Leaves only those logs active that have something due or are out of service. A log with
    /// later work gets an alarm, which makes it active again.
    pub fn sort_out_quiet(&mut self, now: Timestamp) {
        while let Some(&(_, number)) = self.alarms.first().filter(|(due, _)| *due <= now) {
            self.alarms.pop_first();
            self.entries.known(number).alarm = None;
        }
        self.set_alarms(Scope::All, now);
    }

    fn set_alarms(&mut self, scope: Scope, now: Timestamp) {
        self.entries.visit(Timer::Housekeeping, scope, |entry| {
            self.usage.recount(entry);
            if entry.log.config.cleanup_policy.compact {
                self.compacted.insert(entry.log.number());
            } else {
                self.compacted.remove(&entry.log.number());
            }
            let log = &entry.log;
            let due = entry.log.next_due();
            if let Some(before) = entry.alarm {
                self.alarms.remove(&(before, log.number()));
            }
            entry.alarm = due.filter(|due| now < *due);
            self.alarms.extend(entry.alarm.map(|due| (due, log.number())));
            // These wait for the journal's tail or for disk space, which borrows no log.
            let is_waiting = log.awaits_abort() || log.is_cleaning() || log.is_swap_interrupted();
            is_waiting || log.state() != LogState::Serving || due.is_some_and(|due| due <= now)
        });
    }

    /// The logs that [`Logs::sort_out_quiet`] has left, and those that were changed since.
    pub fn active(&self) -> impl Iterator<Item = u32> {
        self.entries.active(Timer::Housekeeping).map(|it| it.log.number())
    }

    /// The logs whose cleanup policy is to compact.
    pub fn compacted(&mut self, now: Timestamp) -> impl Iterator<Item = u32> {
        self.set_alarms(Scope::All, now);
        self.compacted.iter().copied()
    }

    /// How often a timer has visited a log. The count stands still while all logs are quiet.
    pub fn timer_visits(&self) -> u64 {
        self.entries.visits
    }
}
