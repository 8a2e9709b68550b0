//! Background syncs: a task on each shard that schedules them, and one that adds the recovery
//! checkpoints that they reach to the file.

use std::rc::Rc;
use std::time::Duration;

use crate::broker::files::startup_state::keeps_points;
use crate::broker::state::BrokerShard;
use crate::format::durable_points::Frame;
use crate::internals::EngineInternals;
use crate::log::Logs;
use crate::shard::runtime;

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The shard's task; ends with its engine.
pub async fn run(broker: Rc<BrokerShard>) {
    let (Some(policy), core) = (broker.shared.config.sync, broker.engine.core()) else { return };
    broker.served().await;
    runtime::spawn(record(broker.clone()));
    let mut counted = 0;
    while !core.is_stopped() {
        let uptime_ms =
            u64::try_from(broker.shared.started.elapsed().as_millis()).expect("an uptime");
        // A short recovery has the cores and the device to itself.
        let (opened, all) = broker.shared.progress.counts();
        if opened == all || policy.interval_ms <= uptime_ms {
            core.schedule_syncs(policy, uptime_ms);
        }
        let (tail, held) = core.in_turn(|logs| (logs.tail_bytes(), logs.plans_held()));
        core.stats.recovery_tail_bytes.set(tail.0);
        let unsynced_ms = core.in_turn(|logs| logs.unsynced_ms(uptime_ms));
        core.prioritize_syncs(policy, uptime_ms);
        core.stats.unsynced_age_seconds.set(Duration::from_millis(unsynced_ms).as_secs());
        core.stats.plans_held.add(held - std::mem::replace(&mut counted, held));
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// A task of its own: the file's sync may take seconds, and held producers wait for the next look.
async fn record(broker: Rc<BrokerShard>) {
    let core = broker.engine.core();
    while !core.is_stopped() {
        write_checkpoints(&broker, core.in_turn(Logs::take_checkpoints)).await;
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Adds points to the file, behind those that this shard has handed in before.
pub async fn write_checkpoints(broker: &BrokerShard, mut frames: Vec<Frame>) {
    let _turn = broker.checkpoint_writes.lock().await;
    let shared = broker.shared.clone();
    let image = broker.image();
    frames.retain(|(name, _)| keeps_points(&image, *name));
    if !frames.is_empty() {
        broker
            .engine
            .spawn_blocking(move || shared.log_dir().startup_state().points.add(frames))
            .await;
    }
}
