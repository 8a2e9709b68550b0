//! `durable-points` while the broker runs: every shard syncs in the background and adds what it has
//! reached.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::broker::broker_shard::BrokerShard;
use crate::broker::metadata::image::Image;
use crate::disk::plain::PlainDisk;
use crate::format::durable_points::{FILE_NAME, Frame};
use crate::format::id::CLUSTER_METADATA_ID;
use crate::format::journal::PartitionName;
use crate::log::checkpoints::{CheckpointFile, KeptCheckpoints};
use crate::log::{Logs, OpenError};
use crate::shard::{now, runtime};

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The file. Writing blocks, so no shard's own thread does it.
pub struct RecoveryCheckpoints {
    file: Mutex<CheckpointFile>,
    /// What it said at the start, of partitions that have not been opened.
    found: Mutex<BTreeMap<PartitionName, KeptCheckpoints>>,
    is_failing: AtomicBool,
}

impl RecoveryCheckpoints {
    /// Reads it. One that can't be read counts as empty.
    pub fn load(root: &Path) -> RecoveryCheckpoints {
        let mut file = CheckpointFile::new(0, root.into());
        match file.load(&mut disk()) {
            Ok(None) => {}
            Ok(Some(kept)) => tracing::warn!(
                "{FILE_NAME} is damaged or of another version, and is kept as {kept}; partitions \
                 take longer to open this time"
            ),
            Err(error) => tracing::warn!("{FILE_NAME}: {error}; partitions take longer to open"),
        }
        let found = Mutex::new(file.points().clone());
        RecoveryCheckpoints { file: Mutex::new(file), found, is_failing: AtomicBool::new(false) }
    }

    /// The points of a partition that has not been opened.
    pub fn found(&self, name: PartitionName) -> KeptCheckpoints {
        lock(&self.found).get(&name).cloned().unwrap_or_default()
    }

    /// The partition is open. With `is_short` it ends before one of its points, which other records
    /// must never pass for.
    ///
    /// # Errors
    /// The points could not be voided.
    pub fn opened(&self, name: PartitionName, is_short: bool) -> Result<(), OpenError> {
        if is_short {
            lock(&self.file).write(&mut disk(), vec![(name, None)])?;
        }
        lock(&self.found).remove(&name);
        Ok(())
    }

    /// Forgets the points of topics that the image lacks.
    pub fn follow(&self, image: &Image) {
        lock(&self.file).retain(|name| is_kept(image, *name));
    }

    fn add(&self, frames: Vec<Frame>) {
        let written = lock(&self.file).write(&mut disk(), frames);
        if let (false, Err(error)) =
            (self.is_failing.swap(written.is_err(), Ordering::Relaxed), written)
        {
            tracing::warn!("{FILE_NAME}: {error}; until it can be written a start reads more");
        }
    }
}

/// The shard's task; ends with its engine.
pub async fn keep(broker: Rc<BrokerShard>) {
    let (Some(policy), core) = (broker.shared.config.sync, &broker.engine.core) else { return };
    broker.served().await;
    runtime::spawn(record(broker.clone()));
    let mut counted = 0;
    while !core.is_stopped() {
        let uptime_ms =
            u64::try_from(broker.shared.started.elapsed().as_millis()).expect("an uptime");
        // A short recovery has the cores and the device to itself.
        let (opened, all) = broker.shared.progress.counts();
        if opened == all || policy.interval_ms <= uptime_ms {
            core.in_turn(|logs| logs.schedule_syncs(policy, uptime_ms, now()));
        }
        let (tail, held) = core.in_turn(|logs| (logs.tail_bytes(), logs.plans_held()));
        core.stats.recovery_tail_bytes.set(tail.0);
        let unsynced_ms = core.in_turn(|logs| logs.unsynced_ms(uptime_ms));
        core.set_writeback_priority(
            core.in_turn(|logs| logs.writeback_priority(policy, uptime_ms)),
        );
        core.stats.unsynced_age_seconds.set(Duration::from_millis(unsynced_ms).as_secs());
        core.stats.plans_held.add(held - std::mem::replace(&mut counted, held));
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// A task of its own: the file's sync may take seconds, and held producers wait for the next look.
async fn record(broker: Rc<BrokerShard>) {
    let core = &broker.engine.core;
    while !core.is_stopped() {
        write(&broker, core.in_turn(Logs::take_checkpoints)).await;
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Adds points to the file, behind those that this shard has handed in before.
pub async fn write(broker: &BrokerShard, mut frames: Vec<Frame>) {
    let _turn = broker.checkpoint_writes.lock().await;
    let (shared, image) = (broker.shared.clone(), broker.image());
    frames.retain(|(name, _)| is_kept(&image, *name));
    if !frames.is_empty() {
        broker.engine.spawn_blocking(move || shared.startup_state().points.add(frames)).await;
    }
}

/// The metadata log is read whole at every start, but only its point says how far it had come.
fn is_kept(image: &Image, name: PartitionName) -> bool {
    name.topic == CLUSTER_METADATA_ID || image.topic_by_id(name.topic).is_some()
}

fn disk() -> PlainDisk {
    PlainDisk::new(usize::MAX, None)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
