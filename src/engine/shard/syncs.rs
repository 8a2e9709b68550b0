//! The background syncs of a shard, which its owner's timer drives.

use crate::log::SyncPolicy;
use crate::shard::engine::{Core, now};

impl Core {
    /// Starts the syncs that are due, each of which leads to a recovery checkpoint.
    pub fn schedule_syncs(&self, policy: SyncPolicy, uptime_ms: u64) {
        self.in_turn(|logs| logs.schedule_syncs(policy, uptime_ms, now()));
    }

    /// Tells the disk how far the syncs are behind.
    pub fn prioritize_syncs(&self, policy: SyncPolicy, uptime_ms: u64) {
        let priority = self.in_turn(|logs| logs.writeback_priority(policy, uptime_ms));
        self.set_writeback_priority(priority);
    }
}
