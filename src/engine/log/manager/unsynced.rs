//! The backlog of a shard: how many bytes of its logs are not synced yet, and since when.
//!
//! Each log remembers what it has contributed to the sums. When a log has changed, only the
//! difference is applied, so no query has to visit the unchanged logs.
//!
//! The *tail* of a log is what follows its newest durable point. All times are the caller's uptime.

use std::collections::BTreeSet;

use super::Logs;
use super::sync_scheduler::{LARGE_BYTES, SyncPolicy};
use super::table::{Activity, Entry, Scope, Timer};
use crate::disk::writeback::WritebackPriority;
use crate::log::partition::PartitionLog;
use crate::log::state::LogState;
use crate::units::ByteCount;

/// Syncs speed up when the large tails have this many unsynced bytes, or three eighths of
/// [`SyncPolicy::unsynced_max`] if that is less. Either threshold is reached before producers are
/// slowed.
const LARGE_BYTES_MAX: u64 = 384 << 20;
/// A `flush.messages` or `flush.ms` of at least this value means "never".
const FLUSH_NEVER: u64 = (1 << 31) - 1;

/// The sums of the [`Contribution`]s of all logs.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub tail_bytes: u64,
    large_bytes: u64,
    pub throttled_bytes: u64,
    /// The number of logs with [`Contribution::is_awaited`].
    awaited_logs: usize,
    /// The logs that have unsynced records.
    unsynced: LogsByAge,
    /// The logs that have unsynced records and [`Contribution::large_bytes`].
    large_unsynced: LogsByAge,
}

/// One log's part of the [`Backlog`], as of the last time that the log was counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Contribution {
    /// The bytes after the log's newest durable point.
    pub tail_bytes: u64,
    /// The log's unsynced bytes, if the log is in service and they reach [`LARGE_BYTES`]. Otherwise
    /// it is 0.
    large_bytes: u64,
    /// Equal to `large_bytes` if the throttle applies to the log, and otherwise 0.
    throttled_bytes: u64,
    /// Whether `large_bytes` is not 0, and the topic asks for syncs with `flush.messages` or
    /// `flush.ms`. Such a sync would have to wait for the background sync of those bytes.
    is_awaited: bool,
    /// The time of the oldest acknowledged record that the device lacks. That record may be older
    /// by at most the interval between two passes of the sync scheduler.
    unsynced_since_ms: Option<u64>,
}

/// Log numbers, each with the time since which the log is unsynced, oldest first.
#[derive(Debug, Default)]
struct LogsByAge {
    logs: BTreeSet<(u64, u32)>,
}

impl Logs {
    /// The bytes after the newest durable points of all logs.
    pub fn tail_bytes(&self) -> ByteCount {
        let mut bytes = self.backlog.tail_bytes;
        for entry in self.entries.active(Timer::Syncs) {
            bytes = bytes - entry.contribution.tail_bytes + entry.log.tail_bytes().0;
        }
        ByteCount(bytes)
    }

    /// Returns how long the oldest acknowledged record has been waiting for its sync. Call this
    /// after each [`Logs::schedule_syncs`].
    pub fn unsynced_ms(&mut self, uptime_ms: u64) -> u64 {
        self.entries.visit(Timer::Syncs, Scope::All, |entry| {
            self.backlog.recount(entry, uptime_ms);
            Activity::Active
        });
        self.backlog.unsynced.oldest_age_ms(uptime_ms).unwrap_or(0)
    }

    /// Returns how urgent the syncs of large tails are. Call this after [`Logs::unsynced_ms`] or
    /// [`Logs::schedule_syncs`].
    pub fn writeback_priority(&self, policy: SyncPolicy, uptime_ms: u64) -> WritebackPriority {
        let backlog = &self.backlog;
        let overdue_ms = policy.interval_ms + policy.interval_ms / 2;
        let oldest_age_ms = backlog.large_unsynced.oldest_age_ms(uptime_ms);
        let speed_up_bytes = match policy.unsynced_max {
            Some(limit) => (limit.0 / 8 * 3).min(LARGE_BYTES_MAX),
            None => LARGE_BYTES_MAX,
        };

        if oldest_age_ms.is_some_and(|age_ms| age_ms >= overdue_ms) {
            WritebackPriority::Full
        } else if backlog.awaited_logs > 0 || backlog.large_bytes == 0 {
            WritebackPriority::Awaited
        } else if backlog.large_bytes >= speed_up_bytes {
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
        self.unsynced.update(number, old.unsynced_since_ms, new.unsynced_since_ms);
        self.large_unsynced.update(number, old.large_since_ms(), new.large_since_ms());
    }
}

impl Contribution {
    /// Computes a log's contribution. Any unsynced records count as unsynced since `since_ms`.
    fn of(log: &PartitionLog, since_ms: u64) -> Contribution {
        let unsynced_bytes = log.unsynced_bytes().0;
        let is_large = unsynced_bytes >= LARGE_BYTES && log.state() == LogState::Serving;
        let large_bytes = if is_large { unsynced_bytes } else { 0 };
        let asks_for_syncs =
            log.config.flush_messages < FLUSH_NEVER || log.config.flush_ms < FLUSH_NEVER;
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

impl LogsByAge {
    fn oldest_age_ms(&self, uptime_ms: u64) -> Option<u64> {
        let (since_ms, _) = self.logs.first()?;
        Some(uptime_ms - since_ms)
    }

    /// Changes the time of a log. A log whose time is `None` is not in the set.
    fn update(&mut self, number: u32, old_ms: Option<u64>, new_ms: Option<u64>) {
        if old_ms == new_ms {
            return;
        }
        if let Some(since_ms) = old_ms {
            self.logs.remove(&(since_ms, number));
        }
        if let Some(since_ms) = new_ms {
            self.logs.insert((since_ms, number));
        }
    }
}
