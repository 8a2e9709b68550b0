//! Tiered topics: each shard uploads its sealed segments, and evicts them from the disk.
//! The shard only decides; the threads of [`Tier`] talk to the bucket.

mod error;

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
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub use self::guard::place_guard;
pub use self::replicas::{feature_of, shares_bucket};
pub use self::restart::Restart;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Priority;
use crate::config::{Tiering, TopicConfigs};
use crate::format::remote::RemotePartition;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::log::{PartitionLog, SegmentInfo};
use crate::shard::{Partition, now, runtime};
use crate::tiered::Tier;
use crate::tiered::pack::LocalSegment;
use crate::tiered::status::Work;
use crate::units::{Offset, PartitionId, TopicId};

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
}

/// The schedules of one partition. A hung upload does not hold up evictions.
struct Schedules {
    name: RemotePartition,
    upload: Rc<Schedule>,
    eviction: Rc<Schedule>,
    adoption: Rc<adoption::Adoption>,
    held_since: Rc<Cell<Option<Instant>>>,
}

/// Keeps one kind of work from running twice at a time, and from failing in a tight loop.
#[derive(Default)]
struct Schedule {
    is_running: Cell<bool>,
    pause: Cell<Duration>,
    not_before: Cell<Option<Instant>>,
}

type Scheduled = HashMap<(TopicId, PartitionId), Schedules>;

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
    let (mut scheduled, mut rolled) = (Scheduled::new(), Instant::now());
    while !broker.shared.is_stopping.load(Ordering::Relaxed) {
        let (mut earlier, rolls) = (std::mem::take(&mut scheduled), roll_every <= rolled.elapsed());
        let jobs =
            Vec::from_iter(broker.image().topics().flat_map(|it| jobs_of(&broker, &tier, it)));
        for job in &jobs {
            let id = (job.name.topic_id, job.name.partition);
            let schedules = earlier.remove(&id).unwrap_or_else(|| Schedules::new(&job.name));
            if rolls && let Tiering::On(retention) = job.tiering {
                job.change(|log| log.roll_for_upload(retention, now()));
            }
            schedules.start(job);
            scheduled.insert(id, schedules);
        }
        for gone in earlier.values() {
            tier.status.clear(Work::Upload, Some(&gone.name));
            tier.status.clear(Work::Eviction, Some(&gone.name));
        }
        if rolls {
            rolled = Instant::now();
        }
        disk_space::roll_largest(&broker, &jobs).await;
        drop(jobs);
        tier.tidy_reads(|partition, end| has_deleted(&broker, partition, end));
        tokio::time::sleep(tier.options.interval).await;
    }
}

/// After a clean stop a partition opens only when somebody needs it, and uploads do.
fn open_tiered(broker: &BrokerShard) {
    for topic in broker.image().topics().filter(|it| tiering_of(broker, it) != Tiering::Off) {
        let pending = topic.partitions().filter(|it| broker.is_pending(topic.id, *it));
        pending.for_each(|number| broker.openings.enqueue(Priority::Upkeep, (topic.id, number)));
    }
}

/// Returns a job for each of the topic's open partitions on this shard, if the topic is tiered.
/// Ends the tiering of those that have switched it off.
fn jobs_of(broker: &Rc<BrokerShard>, tier: &Arc<Tier>, topic: &Topic) -> Vec<Job> {
    let Some(open) = broker.open_partitions(topic.id) else { return Vec::new() };
    let tiering = match tiering_of(broker, topic) {
        tiering @ (Tiering::On(_) | Tiering::ReadOnly) => tiering,
        Tiering::Off => return Vec::new(),
        Tiering::Deleted => {
            for partition in open.values().filter(|it| may_end_tiering(it)) {
                partition.change_remote(PartitionLog::end_tiering);
            }
            return Vec::new();
        }
    };
    let job = |(number, partition): (&PartitionId, &Partition)| Job {
        broker: broker.clone(),
        tier: tier.clone(),
        partition: partition.clone(),
        name: RemotePartition { topic: topic.name.clone(), topic_id: topic.id, partition: *number },
        tiering,
        cuts: partition.cell().cuts_begun(),
    };
    open.iter().map(job).collect()
}

/// Only a leader gives up records. A follower's image may be older than the segments in its
/// catalog, so it waits until the leader's log start has reached its local start.
fn may_end_tiering(partition: &Partition) -> bool {
    let has_catalog = partition.cell().log().catalog().is_some();
    has_catalog && (partition.leadership().is_some() || !has_evicted(partition))
}

fn has_evicted(partition: &Partition) -> bool {
    partition.cursors().log_start < partition.cell().log().local_start()
}

/// Whether the partition belongs on this shard, and has no records before `end` here any more.
fn has_deleted(broker: &BrokerShard, name: &RemotePartition, end: Offset) -> bool {
    let open = broker.open_partition(name.topic_id, name.partition);
    broker.location_of(name.topic_id, name.partition).shard == broker.shard
        && open.is_none_or(|it| end <= it.cursors().log_start)
}

/// How a topic uses the bucket. Internal topics never do.
pub fn tiering_of(broker: &BrokerShard, topic: &Topic) -> Tiering {
    match topic.name.is_internal() {
        true => Tiering::Off,
        false => TopicConfigs::new(&broker.config()).tiering(&topic.overrides),
    }
}

impl Schedules {
    fn new(name: &RemotePartition) -> Schedules {
        Schedules {
            name: name.clone(),
            upload: Rc::default(),
            eviction: Rc::default(),
            adoption: Rc::default(),
            held_since: Rc::default(),
        }
    }

    fn start(&self, job: &Job) {
        let adoption = self.adoption.clone();
        self.upload
            .start(job, Work::Upload, async move |job: &Job| upload::run(job, &adoption).await);
        let (adoption, held_since) = (self.adoption.clone(), self.held_since.clone());
        self.eviction.start(job, Work::Eviction, async move |job: &Job| {
            eviction::run(job, &adoption, &held_since).await
        });
    }
}

impl Schedule {
    fn start(
        self: &Rc<Self>,
        job: &Job,
        work: Work,
        run: impl AsyncFnOnce(&Job) -> Result<(), error::TieringError> + 'static,
    ) {
        if Some(Instant::now()) < self.not_before.get() || self.is_running.replace(true) {
            return;
        }
        let (schedule, job) = (self.clone(), job.clone());
        runtime::spawn(async move {
            let pause = match run(&job).await {
                Err(message) if job.is_current() => {
                    job.tier.status.fail(work, Some(&job.name), &message.to_string());
                    (2 * schedule.pause.get()).max(job.tier.options.interval).min(RETRY_PAUSE_MAX)
                }
                Ok(()) | Err(_) => {
                    job.tier.status.clear(work, Some(&job.name));
                    Duration::ZERO
                }
            };
            schedule.pause.set(pause);
            schedule.not_before.set(Some(Instant::now() + pause));
            schedule.is_running.set(false);
        });
    }
}

impl Job {
    /// Whether the job's findings still apply to the partition. To be asked after each wait.
    fn is_current(&self) -> bool {
        let (broker, cell) = (&self.broker, self.partition.cell());
        let tiering =
            broker.image().topic_by_id(self.name.topic_id).map(|it| tiering_of(broker, it));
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
        })
    }

    fn look<T>(&self, look: impl FnOnce(&PartitionLog) -> T) -> T {
        look(&self.partition.cell().log())
    }

    fn change<T>(&self, change: impl FnOnce(&mut PartitionLog) -> T) -> T {
        self.partition.change_remote(change)
    }
}
