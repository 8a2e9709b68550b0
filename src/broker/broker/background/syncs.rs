//! Background syncs. Each shard has two tasks: one schedules the syncs, and the other adds the
//! recovery checkpoints that the syncs have reached to the file `durable-points`.

use std::rc::Rc;
use std::time::Duration;

use crate::broker::files::startup_state::keeps_points;
use crate::broker::state::BrokerShard;
use crate::format::durable_points::Frame;
use crate::internals::EngineInternals;
use crate::log::Logs;
use crate::shard::runtime;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the task that schedules a shard's syncs, until the shard's engine stops.
pub async fn run(broker: Rc<BrokerShard>) {
    let core = broker.engine.core();
    let Some(policy) = broker.shared.config.sync else { return };
    broker.served().await;
    runtime::spawn(record_checkpoints(broker.clone()));

    let mut plans_held_before = 0;
    while !core.is_stopped() {
        let uptime = broker.shared.started.elapsed();
        let uptime_ms = u64::try_from(uptime.as_millis()).expect("an uptime");

        // Syncs begin when all partitions are open, or after one interval. A short recovery thus
        // has the cores and the device to itself.
        let (opened_count, partition_count) = broker.shared.progress.counts();
        if opened_count == partition_count || policy.interval_ms <= uptime_ms {
            core.schedule_syncs(policy, uptime_ms);
        }

        let (tail_bytes, plans_held) = core.in_turn(|logs| (logs.tail_bytes(), logs.plans_held()));
        core.stats.recovery_tail_bytes.set(tail_bytes.0);
        let unsynced_ms = core.in_turn(|logs| logs.unsynced_ms(uptime_ms));
        core.prioritize_syncs(policy, uptime_ms);
        core.stats.unsynced_age_seconds.set(Duration::from_millis(unsynced_ms).as_secs());
        core.stats.plans_held.add(plans_held - plans_held_before);
        plans_held_before = plans_held;

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Runs the task that writes the recovery checkpoints. It is separate from [`run`] because the
/// file's sync may take seconds, while throttled producers wait for the next scheduling of syncs.
async fn record_checkpoints(broker: Rc<BrokerShard>) {
    let core = broker.engine.core();
    while !core.is_stopped() {
        let frames = core.in_turn(Logs::take_checkpoints);
        write_checkpoints(&broker, frames).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Adds recovery checkpoints to the file, after all that this shard has submitted earlier.
pub async fn write_checkpoints(broker: &BrokerShard, mut frames: Vec<Frame>) {
    let _write_lock = broker.checkpoint_writes.lock().await;
    let image = broker.image();
    frames.retain(|(name, _)| keeps_points(&image, *name));
    if frames.is_empty() {
        return;
    }
    let shared = broker.shared.clone();
    let add_frames = move || shared.log_dir().startup_state().points.add(frames);
    broker.engine.spawn_blocking(add_frames).await;
}
