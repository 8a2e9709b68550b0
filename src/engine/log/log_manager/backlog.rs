//! Sums over the logs of a shard of what is not synced yet, and since when.
//!
//! Each log remembers what it has contributed. When it has changed, the difference is applied, so
//! no query has to visit the logs that have not.

use std::collections::BTreeSet;

use super::Logs;
use super::entries::{Entry, Scope, Timer};
use super::sync_scheduler::{LARGE_BYTES, SyncPolicy};
use crate::disk::writeback::WritebackPriority;
use crate::log::{LogState, PartitionLog};
use crate::units::ByteCount;

/// Syncs hurry from here on, or from three eighths of the limit: before producers are slowed.
const LARGE_BYTES_MAX: u64 = 384 << 20;
/// From here on `flush.messages` and `flush.ms` mean never.
const FLUSH_NEVER: u64 = (1 << 31) - 1;

/// The sums of all [`Contribution`]s. Times are the caller's uptime.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub tail_bytes: u64,
    large_bytes: u64,
    pub throttled_bytes: u64,
    awaited_logs: usize,
    /// The logs with unsynced records, oldest first.
    unsynced: BTreeSet<(u64, u32)>,
    /// Those of them that have much to sync.
    large_unsynced: BTreeSet<(u64, u32)>,
}

/// One log's part of the [`Backlog`], as of its last visit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Contribution {
    /// The bytes after its newest point.
    pub tail_bytes: u64,
    /// Its unsynced bytes, if they are so many that their sync is not rationed.
    large_bytes: u64,
    /// These are the large bytes too, if the throttle applies to the log.
    throttled_bytes: u64,
    /// Whether it has large bytes, and a sync that the topic asks for would wait for theirs.
    is_awaited: bool,
    /// No acknowledged record that the device lacks is older, but for one look.
    unsynced_since_ms: Option<u64>,
}

impl Logs {
    /// Bytes behind the newest points.
    pub fn tail_bytes(&self) -> ByteCount {
        let mut bytes = self.backlog.tail_bytes;
        for entry in self.entries.active(Timer::Syncs) {
            bytes = bytes - entry.contribution.tail_bytes + entry.log.tail_bytes().0;
        }
        ByteCount(bytes)
    }

    /// For how long the oldest acknowledged record has been waiting for its sync; to be asked after
    /// each [`Logs::schedule_syncs`].
    pub fn unsynced_ms(&mut self, uptime_ms: u64) -> u64 {
        self.entries.visit(Timer::Syncs, Scope::All, |entry| {
            self.backlog.recount(entry, uptime_ms);
            true
        });
        self.backlog.unsynced.first().map_or(0, |(since_ms, _)| uptime_ms - since_ms)
    }

    /// How soon the syncs of large tails are needed; to be asked after [`Logs::unsynced_ms`] or
    /// [`Logs::schedule_syncs`].
    pub fn writeback_priority(&self, policy: SyncPolicy, uptime_ms: u64) -> WritebackPriority {
        let backlog = &self.backlog;
        let late_ms = policy.interval_ms + policy.interval_ms / 2;
        let oldest = backlog.large_unsynced.first();
        let limit = policy.unsynced_max.map_or(u64::MAX, |bytes| bytes.0 / 8 * 3);
        if oldest.is_some_and(|(since_ms, _)| late_ms <= uptime_ms - since_ms) {
            WritebackPriority::Full
        } else if 0 < backlog.awaited_logs || backlog.large_bytes == 0 {
            WritebackPriority::Awaited
        } else if limit.min(LARGE_BYTES_MAX) <= backlog.large_bytes {
            WritebackPriority::Behind
        } else {
            WritebackPriority::None
        }
    }
}

impl Backlog {
    /// Brings the sums up to date with a log that may have changed.
    pub fn recount(&mut self, entry: &mut Entry, uptime_ms: u64) {
        let since_ms = entry.contribution.unsynced_since_ms.unwrap_or(uptime_ms);
        let contribution = Contribution::of(&entry.log, since_ms);
        self.replace(entry, contribution);
    }

    /// Notes that the log's records from before this time are synced.
    pub fn synced_until(&mut self, entry: &mut Entry, uptime_ms: u64) {
        let mut contribution = entry.contribution;
        if let Some(since_ms) = &mut contribution.unsynced_since_ms {
            *since_ms = uptime_ms.max(*since_ms);
        }
        self.replace(entry, contribution);
    }

    /// Takes a removed log out of the sums.
    pub fn forget(&mut self, entry: &mut Entry) {
        self.replace(entry, Contribution::default());
    }

    fn replace(&mut self, entry: &mut Entry, new: Contribution) {
        let old = std::mem::replace(&mut entry.contribution, new);
        self.tail_bytes = self.tail_bytes - old.tail_bytes + new.tail_bytes;
        self.large_bytes = self.large_bytes - old.large_bytes + new.large_bytes;
        self.throttled_bytes = self.throttled_bytes - old.throttled_bytes + new.throttled_bytes;
        self.awaited_logs -= usize::from(old.is_awaited);
        self.awaited_logs += usize::from(new.is_awaited);
        let number = entry.log.number();
        reorder(&mut self.unsynced, number, old.unsynced_since_ms, new.unsynced_since_ms);
        reorder(&mut self.large_unsynced, number, old.large_since_ms(), new.large_since_ms());
    }
}

impl Contribution {
    /// `since_ms` is the age to give to unsynced records.
    fn of(log: &PartitionLog, since_ms: u64) -> Contribution {
        let unsynced_bytes = log.unsynced_bytes().0;
        let is_large = LARGE_BYTES <= unsynced_bytes && log.state() == LogState::Serving;
        let large_bytes = if is_large { unsynced_bytes } else { 0 };
        let asks_for_syncs = log.config.flush_messages.min(log.config.flush_ms) < FLUSH_NEVER;
        let is_unsynced = log.cursors().durable_end < log.stored_end();
        Contribution {
            tail_bytes: log.tail_bytes().0,
            large_bytes,
            throttled_bytes: if log.is_device_mode() { 0 } else { large_bytes },
            is_awaited: is_large && asks_for_syncs,
            unsynced_since_ms: is_unsynced.then_some(since_ms),
        }
    }

    fn large_since_ms(&self) -> Option<u64> {
        if self.large_bytes == 0 { None } else { self.unsynced_since_ms }
    }
}

fn reorder(logs: &mut BTreeSet<(u64, u32)>, number: u32, old_ms: Option<u64>, new_ms: Option<u64>) {
    if old_ms == new_ms {
        return;
    }
    if let Some(since_ms) = old_ms {
        logs.remove(&(since_ms, number));
    }
    if let Some(since_ms) = new_ms {
        logs.insert((since_ms, number));
    }
}
