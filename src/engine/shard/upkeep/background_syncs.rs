//! The timers of a host's shard: they schedule the background syncs, and write the durable points
//! that those syncs reach. A bare engine has neither.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use super::Upkeep;
use crate::format::durable_points::Frame;
use crate::format::journal::PartitionName;
use crate::log::{Logs, OpenError, SyncPolicy};
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::{now, on, supervision};

const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The state of a shard's timers.
#[derive(Default)]
pub(super) struct BackgroundSyncs {
    /// The instant from which the syncs count their time. It is `None` until the first are due.
    clock_origin: Cell<Option<Instant>>,
    /// This lock makes the durable points reach their file in the order in which they were taken.
    point_writes: Mutex<()>,
}

impl Upkeep {
    /// Starts the timers, which run until the engine stops. The syncs begin when `are_logs_open`
    /// returns true, or after one interval. A short recovery thus has the device to itself.
    pub fn begin_syncs(
        self: &Rc<Self>,
        policy: SyncPolicy,
        are_logs_open: impl Fn() -> bool + 'static,
    ) {
        let Some(directory) = self.host.directory() else { return };
        let origin = directory.opened_at();
        supervision::spawn(schedule_syncs(self.clone(), policy, origin, are_logs_open));
        supervision::spawn(record_points(self.clone()));
    }

    /// Does a part of the periodic work on the logs, while the device is busy with the plans of the
    /// turn that has just ended.
    pub(crate) fn spread_timers(&self, turn_end: Instant) {
        let Some(origin) = self.syncs.clock_origin.get() else { return };
        self.runner.in_turn(|logs| logs.spread_timers(ms_between(origin, turn_end), now()));
    }

    /// Writes the last durable point of each log that was closed in order.
    pub(crate) async fn write_closing_points(&self, cells: &[Rc<PartitionCell>]) {
        let frames = cells.iter().filter_map(|cell| cell.log_mut().closing_checkpoint());
        self.write_points(frames.collect()).await;
    }

    /// Voids a partition's durable points, including those that are still being written.
    pub(super) async fn void_points(&self, name: PartitionName) -> Result<(), OpenError> {
        let Some(directory) = self.host.directory().as_deref().cloned() else { return Ok(()) };
        let _guard = self.syncs.point_writes.lock().await;
        on(self.host.workers(), move || directory.durable_points().void(name)).await
    }

    async fn write_points(&self, mut frames: Vec<Frame>) {
        let _guard = self.syncs.point_writes.lock().await;
        let Some(directory) = self.host.directory().as_deref().cloned() else { return };
        if let Some(keeps_points) = &self.host.hooks().keeps_points {
            frames.retain(|(name, _)| keeps_points(*name));
        }
        if !frames.is_empty() {
            on(self.host.workers(), move || directory.durable_points().add(frames)).await;
        }
    }
}

async fn schedule_syncs(
    upkeep: Rc<Upkeep>,
    policy: SyncPolicy,
    origin: Instant,
    are_logs_open: impl Fn() -> bool,
) {
    let mut plans_held_before = 0;
    while !upkeep.partitions.is_stopped() {
        let uptime_ms = ms_between(origin, Instant::now());
        if are_logs_open() || policy.interval_ms <= uptime_ms {
            upkeep.syncs.clock_origin.set(Some(origin));
            upkeep.runner.in_turn(|logs| logs.schedule_syncs(policy, uptime_ms, now()));
        }

        let tail_bytes = upkeep.runner.in_turn(|logs| logs.tail_bytes());
        upkeep.stats.recovery_tail_bytes.set(tail_bytes.0);
        let unsynced_ms = upkeep.runner.in_turn(|logs| logs.unsynced_ms(uptime_ms));
        upkeep.stats.unsynced_age_seconds.set(Duration::from_millis(unsynced_ms).as_secs());
        let plans_held = upkeep.runner.in_turn(|logs| logs.plans_throttled());
        upkeep.stats.plans_held.add(plans_held - plans_held_before);
        plans_held_before = plans_held;

        let priority = upkeep.runner.in_turn(|logs| logs.writeback_priority(policy, uptime_ms));
        upkeep.runner.set_writeback_priority(priority);
        upkeep.until_next_check(CHECK_EVERY).await;
    }
}

/// Writes the new durable points. This is a task of its own because the file's sync may take
/// seconds, while throttled producers wait for the next scheduling of syncs.
async fn record_points(upkeep: Rc<Upkeep>) {
    while !upkeep.partitions.is_stopped() {
        let frames = upkeep.runner.in_turn(Logs::take_checkpoints);
        upkeep.write_points(frames).await;
        upkeep.until_next_check(CHECK_EVERY).await;
    }
}

fn ms_between(earlier: Instant, later: Instant) -> u64 {
    u64::try_from(later.saturating_duration_since(earlier).as_millis()).expect("an uptime")
}
