//! Tiered topics: each shard uploads its sealed segments, and evicts them from the disk.
//! The shard only decides; the threads of [`Tier`] talk to the bucket.

mod error;

mod watched;

mod schedule;

mod retry_deadline;

mod upload;

mod guard;

mod eviction;

mod disk_space;

mod ownership;

mod deletion;

mod replicas;

mod adoption;

mod restart;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub use self::guard::place_guard;
pub use self::replicas::{feature_of, shares_bucket};
pub use self::restart::{Restart, RestartError};
use self::watched::Watched;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Priority;
use crate::config::{Tiering, TopicConfigs};
use crate::format::remote::RemotePartition;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::scheduler::Lag;
use crate::log::{PartitionLog, SegmentInfo};
use crate::shard::{Partition, runtime};
use crate::tiered::Tier;
use crate::tiered::pack::LocalSegment;
use crate::units::Offset;

/// The pause after a failure doubles up to this length.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// A partition of a tiered topic, for the time of one upload or eviction.
#[derive(Clone)]
struct Job {
    broker: Rc<BrokerShard>,
    tier: Arc<Tier>,
    partition: Partition,
    name: RemotePartition,
    tiering: Tiering,
    /// The count of the partition's truncations when the job began.
    cuts: u64,
    /// The uploads' progress against the log's growth.
    lag: Cell<Lag>,
}

/// The shard's task. It ends at once on a server without a bucket.
pub async fn run(broker: Rc<BrokerShard>) {
    let Some(tier) = broker.shared.tier.clone() else { return };
    broker.served().await;
    if broker.shard == 0 {
        runtime::spawn(ownership::watch(broker.clone(), tier.clone()));
        runtime::spawn(deletion::run(broker.clone(), tier.clone()));
    }
    open_tiered(&broker);
    // Idle partitions roll at the pace of retention, or a slow producer would make tiny objects.
    let roll_every = Duration::from_millis(broker.engine.core().options.retention_check_ms);
    let mut last_roll = Instant::now();
    let mut watched = Watched::new(broker.clone(), tier.clone());
    while !broker.shared.is_stopping.load(Ordering::Relaxed) {
        watched.follow_metadata();
        if roll_every <= last_roll.elapsed() {
            watched.roll_expired();
            last_roll = Instant::now();
        }
        watched.start_due_work();
        if broker.shared.log_dir().reserve.is_disk_nearly_full() {
            disk_space::roll_largest(&broker, &watched.jobs()).await;
        }
        tier.tidy_reads(|partition, end| has_deleted(&broker, partition, end));
        tokio::time::sleep(tier.options.interval).await;
    }
}

/// Queues the tiered partitions for opening. After a clean stop a partition opens only on demand,
/// but uploads need it open.
fn open_tiered(broker: &BrokerShard) {
    let image = broker.image();
    for topic in image.topics().filter(|topic| tiering_of(broker, topic) != Tiering::Off) {
        for number in topic.partitions().filter(|number| broker.is_pending(topic.id, *number)) {
            broker.openings.enqueue(Priority::Upkeep, (topic.id, number));
        }
    }
}

fn has_evicted(partition: &Partition) -> bool {
    partition.cursors().log_start < partition.cell().log().local_start()
}

/// Whether the partition belongs on this shard, and has no records before `end` here any more.
fn has_deleted(broker: &BrokerShard, name: &RemotePartition, end: Offset) -> bool {
    let open = broker.open_partition(name.topic_id, name.partition);
    broker.location_of(name.topic_id, name.partition).shard == broker.shard
        && open.is_none_or(|partition| end <= partition.cursors().log_start)
}

/// How a topic uses the bucket. Internal topics never do.
pub fn tiering_of(broker: &BrokerShard, topic: &Topic) -> Tiering {
    match topic.name.is_internal() {
        true => Tiering::Off,
        false => TopicConfigs::new(&broker.config()).tiering(&topic.overrides),
    }
}

impl Job {
    fn new(
        broker: &Rc<BrokerShard>,
        tier: &Arc<Tier>,
        partition: &Partition,
        name: &RemotePartition,
        tiering: Tiering,
    ) -> Job {
        Job {
            broker: broker.clone(),
            tier: tier.clone(),
            partition: partition.clone(),
            name: name.clone(),
            tiering,
            cuts: partition.cell().cuts_begun(),
            lag: Cell::new(Lag::new(partition.cell().meter.read().bytes_in)),
        }
    }

    /// Whether the job's findings still apply to the partition. Check this after each wait.
    fn is_current(&self) -> bool {
        let broker = &self.broker;
        let cell = self.partition.cell();
        let image = broker.image();
        let tiering = image.topic_by_id(self.name.topic_id).map(|topic| tiering_of(broker, topic));
        tiering == Some(self.tiering)
            && !broker.shared.is_stopping.load(Ordering::Relaxed)
            && !cell.is_removed()
            && cell.cuts_begun() == self.cuts
            && self.partition.is_intact()
    }

    fn local_segment(&self, info: SegmentInfo) -> LocalSegment {
        self.look(|log| LocalSegment {
            partition: self.name.clone(),
            directory: log.directory().clone(),
            info,
            config: log.config().clone(),
            epochs: log.epochs_before(info.next_base),
            broker: self.broker.shared.node,
            scheduler: self.broker.shared.log_dir().storage.scheduler.clone(),
            class: self.lag.get().class(),
        })
    }

    fn look<T>(&self, look: impl FnOnce(&PartitionLog) -> T) -> T {
        look(&self.partition.cell().log())
    }

    fn change<T>(&self, change: impl FnOnce(&mut PartitionLog) -> T) -> T {
        self.partition.change_remote(change)
    }
}
