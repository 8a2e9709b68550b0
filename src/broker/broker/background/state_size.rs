//! Keeps a shard's part of the [estimate of all state](crate::broker::process_memory) up to date.
//! While the process is full, idle producers give up their memory.

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::broker::metadata::memory;
use crate::broker::process_memory::{self, Estimate, StateSize};
use crate::broker::state::BrokerShard;
use crate::config::MemoryUse;
use crate::internals::EngineInternals;
use crate::units::u64_of;

/// State grows by a few megabytes at most in this time.
const COUNT_EVERY: Duration = Duration::from_millis(100);

/// The interval between searches for idle producers in a full process.
const RELEASE_EVERY: Duration = Duration::from_secs(1);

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
    let mut last_release = Instant::now();
    while shared.config.memory.bytes.is_some() && !shared.is_stopping.load(Ordering::Relaxed) {
        let mut size = if broker.shard == 0 {
            shared_state(&broker, &mut replicas)
        } else {
            StateSize::default()
        };
        size.other_bytes += u64_of(own_bytes(&broker));
        estimate.set(size);
        if RELEASE_EVERY <= last_release.elapsed() {
            last_release = Instant::now();
            release_producers_if_full(&broker);
        }
        tokio::time::sleep(COUNT_EVERY).await;
    }
}

/// Dead producers would otherwise keep out new producers and groups, even below their own limit.
fn release_producers_if_full(broker: &BrokerShard) {
    let core = broker.engine.core();
    if core.partitions.usage().producers > 0
        && process_memory::is_full(&broker.shared.config.memory)
    {
        core.upkeep.release_idle_producers();
    }
}

fn own_bytes(broker: &BrokerShard) -> usize {
    let usage = broker.engine.core().partitions.usage();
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
