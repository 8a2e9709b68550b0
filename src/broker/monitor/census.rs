//! One shard's copy of what it holds in memory. No file is touched and no partition opened.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::broker::tiering::tiering_of;
use crate::config::ServerConfig;
use crate::coordinator::group::progress::Progress;
use crate::internals::EngineInternals;
use crate::internals::PartitionInternals;
use crate::internals::Traffic;
use crate::log::LogState;
use crate::log::retention::{RetentionView, SegmentInfo};
use crate::monitor::limits::{self, Usage};
use crate::monitor::mismatches::Mismatches;
use crate::monitor::replicas::{self, Counts, Replica};
use crate::monitor::segments::Segments;
use crate::monitor::shares::{self, ShareCensus};
use crate::monitor::tiering::{Tiered, Unreadable};
use crate::monitor::transactions::{self, Oldest, Unfinished};
use crate::monitor::unserved::Unserved;
use crate::shard::{Partition, ShardStats, now, runtime};
use crate::units::{BrokerId, Offset, PartitionId, Timestamp, TopicId, u64_of};

/// A census lets clients have their turn after so long.
const SLICE: Duration = Duration::from_micros(500);

/// Bounds on the guess at what a consumer skips, which must be quick and reads no record.
const PRODUCERS_SAMPLED: usize = 64;
const MARKERS_MAX: usize = 8;
const ABORTED_MAX: usize = 16;

/// What one shard has.
pub struct Census {
    pub stats: ShardStats,
    pub image: Arc<Image>,
    /// With what was set at run time.
    pub config: Arc<ServerConfig>,
    /// How much of their limits the shard's coordinators use.
    pub usages: Vec<Usage>,
    /// Descriptors of its cache of open files.
    pub cached_descriptors: usize,
    pub mismatches: Vec<Mismatches>,
    pub partitions: Vec<(TopicId, PartitionId, Figures)>,
    pub groups: Vec<Progress>,
    pub shares: ShareCensus,
    /// Coordinators whose groups are missing above.
    pub coordinators_loading: usize,
    /// Partitions of `__transaction_state` that answer no producer yet.
    pub transaction_coordinators_loading: usize,
    pub transactions: Vec<Unfinished>,
    /// How often a client lacked a right.
    pub denials: u64,
    pub replication: Counts,
    /// Those that it would have to coordinate.
    pub unserved: Unserved,
}

/// What a partition does; the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum State {
    Offline,
    ReadOnly,
    /// Its shard doesn't answer.
    Unknown,
    /// Nobody has needed it since the start, or it waits for its recovery.
    Unopened,
    Serving,
}

/// What is known of a partition.
pub struct Figures {
    pub state: State,
    /// Why it doesn't serve.
    pub cause: Option<String>,
    /// Whether it has corrupt ranges.
    pub is_damaged: bool,
    pub log_start: Option<Offset>,
    pub high_watermark: Option<Offset>,
    /// Where readers of committed records stop.
    pub last_stable: Option<Offset>,
    /// So many offsets before that may be markers or aborted records.
    pub skipped: u64,
    /// As the partition alone knows it; a survey's row has the true age.
    pub transaction: Option<Oldest>,
    /// Where its log ended when it was opened, if it is older than the start.
    pub opened_end: Option<Offset>,
    /// How many producers it remembers.
    pub producers: usize,
    /// Its size on the disk.
    pub bytes: Option<u64>,
    /// The whole log, with the segments that are only in the bucket.
    pub segments: Option<Segments>,
    pub tiered: Option<Box<Tiered>>,
    pub traffic: Traffic,
    /// In a cluster.
    pub replica: Option<Box<Replica>>,
}

impl State {
    pub const ALL: [State; 5] =
        [State::Serving, State::Unopened, State::ReadOnly, State::Offline, State::Unknown];

    pub fn name(self) -> &'static str {
        match self {
            State::Offline => "offline",
            State::ReadOnly => "read_only",
            State::Unknown => "unknown",
            State::Unopened => "unopened",
            State::Serving => "serving",
        }
    }

    pub fn has_failed(self) -> bool {
        matches!(self, State::Offline | State::ReadOnly)
    }
}

impl Figures {
    pub const NONE: Figures = Figures {
        state: State::Unknown,
        cause: None,
        is_damaged: false,
        log_start: None,
        high_watermark: None,
        last_stable: None,
        skipped: 0,
        transaction: None,
        opened_end: None,
        producers: 0,
        bytes: None,
        segments: None,
        tiered: None,
        traffic: Traffic { records_in: 0, bytes_in: 0, bytes_out: 0 },
        replica: None,
    };
}

/// Runs on the shard.
pub async fn take(broker: &Rc<BrokerShard>) -> Census {
    let image = broker.image();
    let now = now();
    let mut pace = Pace(Instant::now() + SLICE);
    let stats = broker.engine.stats().with_channel(&broker.peers.channel);
    let (groups, coordinators_loading) = groups(broker, &mut pace).await;
    let shares = shares::take(broker, &mut pace).await;
    let mut partitions = Vec::new();
    let unreadable = Unreadable::of(&broker.shared);
    for topic in image.topics() {
        let tiering = tiering_of(broker, topic);
        let is_own =
            |number: &PartitionId| broker.location_of(topic.id, *number).shard == broker.shard;
        for number in held(&image, topic, broker.shared.node).filter(is_own) {
            let mut figures = match broker.open_partition(topic.id, number) {
                Some(partition) => {
                    // A replica may have fetched what it lacked at its opening.
                    let is_old =
                        broker.openings.is_old((topic.id, number)) && !image.is_of_cluster();
                    let opened_end = is_old.then(|| partition.opened_end());
                    let tiered = Tiered::of(&partition, tiering, &unreadable, now).map(Box::new);
                    Figures { opened_end, tiered, ..of_open(&partition, now) }
                }
                None => of_closed(broker, topic, number),
            };
            let replica = |it| Replica::of(broker, broker.location_of(topic.id, number), it);
            figures.replica = topic.registration(number).and_then(replica).map(Box::new);
            partitions.push((topic.id, number, figures));
            pace.keep().await;
        }
    }
    let mut unfinished = Vec::new();
    for number in broker.coordinators.transactions.partitions() {
        unfinished.extend(transactions::unfinished(broker, number, now));
        pace.keep().await;
    }
    Census {
        stats,
        image,
        config: broker.config(),
        usages: limits::of_coordinators(broker),
        cached_descriptors: broker.engine.cached_descriptors(),
        mismatches: mismatches(broker, &mut pace).await,
        partitions,
        groups,
        shares,
        coordinators_loading,
        transaction_coordinators_loading: broker.coordinators.transactions.loading(),
        transactions: unfinished,
        denials: broker.denials.borrow().total,
        replication: replicas::counts(broker),
        unserved: unserved(broker),
    }
}

/// The partitions of a topic that this broker has.
pub fn held(image: &Image, topic: &Topic, node: BrokerId) -> impl Iterator<Item = PartitionId> {
    topic.partitions().filter(move |number| image.role(topic, *number, node) != Role::None)
}

async fn groups(broker: &BrokerShard, pace: &mut Pace) -> (Vec<Progress>, usize) {
    let store = &broker.coordinators.groups;
    let mut groups = Vec::new();
    let mut loading = 0;
    for id in store.partitions() {
        loading += usize::from(store.look(id, |_| ()).is_none());
        let mut last = None::<Arc<str>>;
        while let Some(next) = store.look(id, |it| it.progress_after(last.as_deref())).flatten() {
            last = Some(next.group.clone());
            groups.push(next);
            pace.keep().await;
        }
    }
    (groups, loading)
}

fn unserved(broker: &BrokerShard) -> Unserved {
    let store = &broker.coordinators.groups;
    let mut all = Unserved::default();
    for id in store.partitions() {
        store.look(id, |coordinator| {
            all.streams.extend(coordinator.unserved_groups().map(str::to_owned));
        });
    }
    all
}

fn of_open(partition: &Partition, now: Timestamp) -> Figures {
    let log = partition.cell().log();
    let (state, cause) = match log.state() {
        LogState::Serving => (State::Serving, None),
        LogState::ReadOnly(cause) => (State::ReadOnly, Some(cause.to_string())),
        LogState::Offline(cause) => (State::Offline, Some(cause.to_string())),
    };
    let log_start = log.cursors().log_start;
    let high_watermark = log.cursors().high_watermark;
    // Without a timestamp the time of the file counts, which is an estimate for an unread one.
    let estimate = |it: SegmentInfo| match it.largest_timestamp == SegmentInfo::UNREAD {
        true => SegmentInfo { largest_timestamp: Timestamp::NONE, ..it },
        false => it,
    };
    let mut segments = log.remote_segments();
    let remote_count = segments.len();
    segments.extend(log.segments().map(estimate));
    let bytes = segments[remote_count..].iter().map(|it| it.size.0).sum();
    let view = RetentionView { segments: &segments, high_watermark, log_start };
    let segments = Segments::of(view, remote_count, log.config(), now);
    Figures {
        state,
        cause,
        is_damaged: log.has_corrupt_ranges(),
        log_start: Some(log_start),
        high_watermark: Some(high_watermark),
        last_stable: Some(log.last_stable()),
        skipped: skipped(partition),
        transaction: log.producers().oldest_open().map(|it| Oldest::of(it, now)),
        opened_end: None,
        producers: log.producers().len(),
        bytes: Some(bytes),
        segments: Some(segments),
        tiered: None,
        traffic: partition.cell().meter.read(),
        replica: None,
    }
}

/// Each transactional producer may have left a marker just before the last stable offset, and
/// aborted transactions may end among those.
fn skipped(partition: &Partition) -> u64 {
    let log = partition.cell().log();
    let markers = u64_of(log.producers().with_markers(PRODUCERS_SAMPLED).min(MARKERS_MAX));
    let stable = log.last_stable();
    let mut first = stable;
    for _ in 0..ABORTED_MAX {
        let ending = log.aborted(Offset(first.0.saturating_sub(markers + 1)), first);
        let ending = ending.take(ABORTED_MAX).filter(|it| it.last_offset < stable);
        let Some(earlier) = ending.map(|it| it.first_offset).min() else { break };
        first = earlier;
    }
    stable.0 - first.0 + markers
}

/// By the engine's list, which has the metadata log too.
async fn mismatches(broker: &BrokerShard, pace: &mut Pace) -> Vec<Mismatches> {
    let mut found = Vec::new();
    for partition in broker.engine.partitions() {
        found.extend(Mismatches::of(&partition));
        pace.keep().await;
    }
    found
}

fn of_closed(broker: &BrokerShard, topic: &Topic, number: PartitionId) -> Figures {
    let image = broker.image();
    let node = broker.shared.node;
    if image.topic_by_id(topic.id).is_none_or(|it| image.role(it, number, node) == Role::None) {
        // Deleted or moved away during this census.
        return Figures::NONE;
    }
    let key = (topic.name.clone(), number);
    let startup_state = broker.shared.log_dir_of(&topic.name, number).startup_state();
    if broker.is_pending(topic.id, number) {
        // A clean stop leaves the recovery point at the end.
        let high_watermark =
            startup_state.checkpoints.recovery_point(&key).filter(|_| startup_state.was_clean);
        let log_start =
            startup_state.checkpoints.log_start(&key).or(high_watermark.filter(|it| it.0 == 0));
        return Figures { state: State::Unopened, log_start, high_watermark, ..Figures::NONE };
    }
    let cause = broker.unopened(&key);
    Figures { state: State::Offline, cause, ..Figures::NONE }
}

/// When the slice ends.
pub struct Pace(Instant);

impl Pace {
    pub async fn keep(&mut self) {
        let paused = Instant::now();
        if self.0 <= paused {
            runtime::yield_to_reactor().await;
            // Slices grow with the turns between them: a busy shard must not pass for a hung one.
            self.0 = Instant::now() + SLICE.max(paused.elapsed() / 4);
        }
    }
}
