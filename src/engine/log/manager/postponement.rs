//! Decides whether a shard *postpones* the durable points of records that its journal has.
//!
//! A point costs several syncs, each with a transaction of the file system. Under a light load that
//! is ten times what the journal writes, and it wears out flash. The point only shortens the
//! replay, so it can wait while the replay is short anyway.
//!
//! The points are made when the appends have ended, so that an idle shard writes nothing later. If
//! an append follows soon after all, the shard waits twice as long the next time.

use super::journal::Journal;
use super::sync_scheduler::SyncPolicy;
use crate::units::ByteCount;

/// A short replay reads at most this much of a journal.
const REPLAY_BYTES_MAX: ByteCount = ByteCount(4 << 20);
/// A short replay syncs at most this many logs.
const REPLAY_LOGS_MAX: usize = 32;

/// A shard's estimate of the pauses between its appends.
#[derive(Debug, Default)]
pub(super) struct Postponement {
    /// The appends count as ended after a pause of the sync interval, doubled so many times.
    doublings: u32,
}

impl Postponement {
    /// Notes that an append has ended a pause of this length.
    pub fn note_pause(&mut self, pause_ms: u64, policy: SyncPolicy) {
        if pause_ms >= policy.postponed_interval_ms() {
            self.doublings = 0;
        } else if self.have_appends_ended(pause_ms, policy) {
            self.doublings += 1;
        }
    }

    /// Whether points are postponed, `pause_ms` after the last append.
    pub fn applies(&self, journal: &Journal, pause_ms: u64, policy: SyncPolicy) -> bool {
        let is_allowed = policy.interval_ms < policy.journaled_interval_ms;
        let is_replay_short =
            journal.used() <= REPLAY_BYTES_MAX && journal.dependent_count() <= REPLAY_LOGS_MAX;
        is_allowed && is_replay_short && !self.have_appends_ended(pause_ms, policy)
    }

    fn have_appends_ended(&self, pause_ms: u64, policy: SyncPolicy) -> bool {
        pause_ms >> self.doublings >= policy.interval_ms.max(1)
    }
}
