//! Lets the timers of a store's shard *rest* while no call arrives and no log has work due.
//!
//! The periodic work (`tick`) then pauses for longer and longer, and the other timers wake together
//! with it. A server never rests, because its requests do not pass here.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::Upkeep;
use crate::shard::runtime::now;

/// The timers rest after this time without a call. They also wake no sooner for a due time.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// A rest lasts this part of the time since the last call. Background syncs are as much later.
const IDLE_PARTS: u32 = 2;
const REST_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Rest {
    last_call: Cell<Option<Instant>>,
    is_resting: Cell<bool>,
    call_arrived: Notify,
    ended: Notify,
}

impl Upkeep {
    /// Notes that the host has work for the shard, and ends a rest.
    pub(crate) fn note_call(&self) {
        self.rest.last_call.set(Some(Instant::now()));
        if self.is_resting() {
            self.rest.call_arrived.notify_waiters();
        }
    }

    pub(crate) fn is_resting(&self) -> bool {
        self.rest.is_resting.get()
    }

    /// Sleeps for `interval`, or until a rest is over.
    pub(crate) async fn until_next_check(&self, interval: Duration) {
        if self.is_resting() {
            self.rest.ended.notified().await;
        } else {
            tokio::time::sleep(interval).await;
        }
    }

    /// Sleeps for `interval`, or rests if the shard is idle.
    pub(super) async fn until_next_tick(&self, interval: Duration) {
        let Some(duration) = self.rest_duration() else {
            return tokio::time::sleep(interval).await;
        };
        self.rest.is_resting.set(true);
        let _ = tokio::time::timeout(duration, self.rest.call_arrived.notified()).await;
        self.rest.is_resting.set(false);
        self.rest.ended.notify_waiters();
    }

    fn rest_duration(&self) -> Option<Duration> {
        let idle = self.rest.last_call.get()?.elapsed();
        if idle < IDLE_MIN || self.host.reserve()?.is_disk_full() {
            return None;
        }
        let now = now();
        self.partitions.logs_mut().sort_out_quiet(now);
        if self.partitions.logs().active().next().is_some() {
            return None;
        }

        let cells = self.partitions.cells();
        let due_times = cells.iter().flat_map(|cell| {
            let log = cell.log();
            [log.next_due(), log.next_expiry()]
        });
        let until_due = due_times.flatten().min().map_or(REST_MAX, |due| {
            Duration::from_millis(due.0.saturating_sub(now.0).max(0).unsigned_abs())
        });
        Some((idle / IDLE_PARTS).min(REST_MAX).min(until_due.max(IDLE_MIN)))
    }
}
