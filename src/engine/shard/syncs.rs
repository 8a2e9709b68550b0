//! The background syncs of a shard. A timer of the shard's owner, such as the server, drives them.

use std::time::Instant;

use crate::log::SyncPolicy;
use crate::shard::engine::{Core, now};

/// The owner's uptime when it last scheduled the syncs, and the instant of that call.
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

    /// Does a part of the periodic work on the logs, while the device is busy with the plans of the
    /// turn that has just ended.
    pub(super) fn spread_timers(&self, turn_end: Instant) {
        let Some(uptime) = self.uptime.get() else { return };
        let elapsed = turn_end.saturating_duration_since(uptime.at);
        let uptime_ms = uptime.ms + u64::try_from(elapsed.as_millis()).expect("an uptime");
        self.in_turn(|logs| logs.spread_timers(uptime_ms, now()));
    }

    /// Sets the priority of the disk's writeback according to how far the syncs are lagging.
    pub fn prioritize_syncs(&self, policy: SyncPolicy, uptime_ms: u64) {
        let priority = self.in_turn(|logs| logs.writeback_priority(policy, uptime_ms));
        self.set_writeback_priority(priority);
    }
}
