//! Keeps a shard's part of the [estimate of all state](crate::broker::process_memory) up to date.

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::broker::metadata::memory;
use crate::broker::process_memory::{Estimate, StateSize};
use crate::broker::state::BrokerShard;
use crate::config::MemoryUse;
use crate::internals::EngineInternals;
use crate::units::u64_of;

/// State grows by a few megabytes at most in this time.
const COUNT_EVERY: Duration = Duration::from_millis(100);

/// The number of this broker's replicas. Counting them visits all partitions of a cluster.
#[derive(Default)]
struct Replicas {
    count: u64,
    image_version: Option<u64>,
}

/// The shard's task. It ends at once on a server without a memory budget.
pub async fn run(broker: Rc<BrokerShard>) {
    let shared = &broker.shared;
    let mut estimate = Estimate::default();
    let mut replicas = Replicas::default();
    while shared.config.memory.bytes.is_some() && !shared.is_stopping.load(Ordering::Relaxed) {
        let mut size = if broker.shard == 0 {
            shared_state(&broker, &mut replicas)
        } else {
            StateSize::default()
        };
        size.other_bytes += u64_of(own_bytes(&broker));
        estimate.set(size);
        tokio::time::sleep(COUNT_EVERY).await;
    }
}

fn own_bytes(broker: &BrokerShard) -> usize {
    let usage = broker.engine.core().usage();
    usage.producers * MemoryUse::Producers.unit_bytes()
        + usage.segments * MemoryUse::Segments.unit_bytes()
        + broker.coordinators.share_member_bytes()
        + broker.shares.used_bytes()
}

fn shared_state(broker: &BrokerShard, replicas: &mut Replicas) -> StateSize {
    let image = broker.image();
    let shared = &broker.shared;
    if replicas.image_version != Some(image.version) {
        *replicas = Replicas {
            count: image.replica_count(shared.node),
            image_version: Some(image.version),
        };
    }
    StateSize {
        partitions: replicas.count,
        connections: shared.listeners.limits.open_count().into(),
        other_bytes: u64_of(shared.coordinator_memory.used_bytes() + memory::used_bytes(&image)),
    }
}
