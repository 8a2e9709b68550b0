//! The timers of a host's shard: they schedule the background syncs, and write the durable points
//! that those syncs reach. A bare engine has neither.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use crate::format::durable_points::Frame;
use crate::format::journal::PartitionName;
use crate::log::{Logs, OpenError, SyncPolicy};
use crate::shard::core::Core;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::clock::now;
use crate::shard::runtime::supervision;
use crate::shard::runtime::supervision::on;

const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The state of a shard's timers.
#[derive(Default)]
pub(crate) struct Maintenance {
    /// The instant from which the syncs count their time. It is `None` until the first are due.
    clock_origin: Cell<Option<Instant>>,
    /// This lock makes the durable points reach their file in the order in which they were taken.
    point_writes: Mutex<()>,
}

impl Core {
    /// Starts the timers, which run until the engine stops. The syncs begin when `are_logs_open`
    /// returns true, or after one interval. A short recovery thus has the device to itself.
    pub fn begin_syncs(
        self: &Rc<Self>,
        policy: SyncPolicy,
        are_logs_open: impl Fn() -> bool + 'static,
    ) {
        let Some(setup) = self.setup() else { return };
        let origin = setup.directory.opened_at();
        supervision::spawn(schedule_syncs(self.clone(), policy, origin, are_logs_open));
        supervision::spawn(record_points(self.clone()));
    }

    /// Does a part of the periodic work on the logs, while the device is busy with the plans of the
    /// turn that has just ended.
    pub(crate) fn spread_timers(&self, turn_end: Instant) {
        let Some(origin) = self.maintenance.clock_origin.get() else { return };
        self.in_turn(|logs| logs.spread_timers(ms_between(origin, turn_end), now()));
    }

    /// Writes the last durable point of each log that was closed in order.
    pub(crate) async fn write_closing_points(&self, cells: &[Rc<PartitionCell>]) {
        let frames = cells.iter().filter_map(|cell| cell.log_mut().closing_checkpoint());
        self.write_points(frames.collect()).await;
    }

    /// Voids a partition's durable points, including those that are still being written.
    pub(super) async fn void_points(&self, name: PartitionName) -> Result<(), OpenError> {
        let Some(setup) = self.setup() else { return Ok(()) };
        let _guard = self.maintenance.point_writes.lock().await;
        let directory = setup.directory.clone();
        on(&self.workers, move || directory.durable_points().void(name)).await
    }

    async fn write_points(&self, mut frames: Vec<Frame>) {
        let _guard = self.maintenance.point_writes.lock().await;
        let Some(setup) = self.setup() else { return };
        if let Some(keeps_points) = &self.hooks.borrow().keeps_points {
            frames.retain(|(name, _)| keeps_points(*name));
        }
        if !frames.is_empty() {
            let directory = setup.directory.clone();
            on(&self.workers, move || directory.durable_points().add(frames)).await;
        }
    }
}

async fn schedule_syncs(
    core: Rc<Core>,
    policy: SyncPolicy,
    origin: Instant,
    are_logs_open: impl Fn() -> bool,
) {
    let mut plans_held_before = 0;
    while !core.is_stopped() {
        let uptime_ms = ms_between(origin, Instant::now());
        if are_logs_open() || policy.interval_ms <= uptime_ms {
            core.maintenance.clock_origin.set(Some(origin));
            core.in_turn(|logs| logs.schedule_syncs(policy, uptime_ms, now()));
        }

        let tail_bytes = core.in_turn(|logs| logs.tail_bytes());
        core.stats.recovery_tail_bytes.set(tail_bytes.0);
        let unsynced_ms = core.in_turn(|logs| logs.unsynced_ms(uptime_ms));
        core.stats.unsynced_age_seconds.set(Duration::from_millis(unsynced_ms).as_secs());
        let plans_held = core.in_turn(|logs| logs.plans_held());
        core.stats.plans_held.add(plans_held - plans_held_before);
        plans_held_before = plans_held;

        let priority = core.in_turn(|logs| logs.writeback_priority(policy, uptime_ms));
        core.set_writeback_priority(priority);
        core.until_next_check(CHECK_EVERY).await;
    }
}

/// Writes the new durable points. This is a task of its own because the file's sync may take
/// seconds, while throttled producers wait for the next scheduling of syncs.
async fn record_points(core: Rc<Core>) {
    while !core.is_stopped() {
        let frames = core.in_turn(Logs::take_checkpoints);
        core.write_points(frames).await;
        core.until_next_check(CHECK_EVERY).await;
    }
}

fn ms_between(earlier: Instant, later: Instant) -> u64 {
    u64::try_from(later.saturating_duration_since(earlier).as_millis()).expect("an uptime")
}
