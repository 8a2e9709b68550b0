//! The background syncs of a shard, which its owner's timer drives.

use std::time::Instant;

use crate::log::SyncPolicy;
use crate::shard::engine::{Core, now};

/// The owner's uptime when it last scheduled the syncs.
#[derive(Clone, Copy)]
pub(super) struct Uptime {
    ms: u64,
    at: Instant,
}

impl Core {
    /// Starts the syncs that are due, each of which leads to a recovery checkpoint.
    pub fn schedule_syncs(&self, policy: SyncPolicy, uptime_ms: u64) {
        self.uptime.set(Some(Uptime { ms: uptime_ms, at: Instant::now() }));
        self.in_turn(|logs| logs.schedule_syncs(policy, uptime_ms, now()));
    }

    /// Does some of the timers' work while the device has the plans of the turn that ended `at`.
    pub(super) fn spread_timers(&self, at: Instant) {
        let Some(uptime) = self.uptime.get() else { return };
        let passed = at.saturating_duration_since(uptime.at);
        let uptime_ms = uptime.ms + u64::try_from(passed.as_millis()).expect("an uptime");
        self.in_turn(|logs| logs.spread_timers(uptime_ms, now()));
    }

    /// Tells the disk how far the syncs are behind.
    pub fn prioritize_syncs(&self, policy: SyncPolicy, uptime_ms: u64) {
        let priority = self.in_turn(|logs| logs.writeback_priority(policy, uptime_ms));
        self.set_writeback_priority(priority);
    }
}
