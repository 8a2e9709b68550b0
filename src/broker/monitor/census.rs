//! A census is one shard's copy of the figures that it holds in memory. Taking it touches no file
//! and opens no partition.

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
use crate::log::cleanup::retention::RetentionView;
use crate::log::segments::list::SegmentInfo;
use crate::log::{LogConfig, LogState};
use crate::monitor::holds::HoldFigures;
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

/// A census yields to the shard's other work after running for this long.
const SLICE: Duration = Duration::from_micros(500);

/// Bounds for [`estimate_skipped_offsets`], which must be quick and reads no record.
const PRODUCERS_SAMPLED: usize = 64;
const MARKERS_MAX: usize = 8;
const ABORTED_MAX: usize = 16;

/// The figures of one shard.
pub struct Census {
    pub stats: ShardStats,
    pub image: Arc<Image>,
    /// The settings, including those that were changed at run time.
    pub config: Arc<ServerConfig>,
    /// The part of their limits that the shard's coordinators use.
    pub usages: Vec<Usage>,
    /// The number of descriptors in the shard's cache of open files.
    pub cached_descriptors: usize,
    pub mismatches: Vec<Mismatches>,
    pub partitions: Vec<PartitionCensus>,
    pub groups: Vec<Progress>,
    pub shares: ShareCensus,
    /// The number of group coordinators that are not loaded. `groups` lacks their groups.
    pub group_coordinators_loading: usize,
    /// The number of partitions of `__transaction_state` that serve no producer yet.
    pub transaction_coordinators_loading: usize,
    pub transactions: Vec<Unfinished>,
    /// The number of authorization checks that have failed.
    pub denials: u64,
    pub replication: Counts,
    /// The groups that this shard would have to coordinate, but does not serve.
    pub unserved: Unserved,
}

/// A partition in a census.
pub struct PartitionCensus {
    pub topic_id: TopicId,
    pub number: PartitionId,
    pub figures: Figures,
}

/// The state of a partition. The worst comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum State {
    Offline,
    ReadOnly,
    /// The partition's shard doesn't respond.
    Unknown,
    /// Nobody has needed the partition since the start, or it waits for its recovery.
    Unopened,
    Serving,
}

/// The facts that are known about a partition.
pub struct Figures {
    pub state: State,
    /// The reason for which the partition is offline or read-only.
    pub cause: Option<String>,
    /// Whether the log has corrupt ranges.
    pub is_damaged: bool,
    pub log_start: Option<Offset>,
    pub high_watermark: Option<Offset>,
    /// The offset at which `read_committed` consumers stop.
    pub last_stable: Option<Offset>,
    /// The number of offsets just before `last_stable` that may be markers or aborted records.
    pub skipped: u64,
    /// The oldest open transaction, with the age that the partition knows. A survey's row has the
    /// true age.
    pub transaction: Option<Oldest>,
    /// The log end offset at the time of opening, if the partition existed before the server
    /// started.
    pub opened_end: Option<Offset>,
    /// The number of producers that the log remembers.
    pub producers: usize,
    /// The partition's size on the disk.
    pub bytes: Option<u64>,
    /// The whole log, with the segments that are only in the bucket.
    pub segments: Option<Segments>,
    pub tiered: Option<Box<Tiered>>,
    pub hold: Option<Box<HoldFigures>>,
    pub traffic: Traffic,
    /// The state of replication. It is `None` on a standalone server.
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
    /// The figures of a partition about which nothing is known.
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
        hold: None,
        traffic: Traffic { records_in: 0, bytes_in: 0, bytes_out: 0 },
        replica: None,
    };
}

/// Takes a census. Runs on the shard.
pub async fn take(broker: &Rc<BrokerShard>) -> Census {
    let image = broker.image();
    let now = now();
    let mut slice = TimeSlice { ends_at: Instant::now() + SLICE };
    let stats = broker.engine.stats().with_channel(&broker.peers.channel);
    let (groups, group_coordinators_loading) = groups(broker, &mut slice).await;
    let shares = shares::take(broker, &mut slice).await;
    let partitions = partitions(broker, &image, now, &mut slice).await;
    let mut unfinished = Vec::new();
    for number in broker.coordinators.transactions.partitions() {
        unfinished.extend(transactions::unfinished(broker, number, now));
        slice.yield_if_used_up().await;
    }
    Census {
        stats,
        image,
        config: broker.config(),
        usages: limits::of_coordinators(broker),
        cached_descriptors: broker.engine.cached_descriptors(),
        mismatches: mismatches(broker, &mut slice).await,
        partitions,
        groups,
        shares,
        group_coordinators_loading,
        transaction_coordinators_loading: broker.coordinators.transactions.loading(),
        transactions: unfinished,
        denials: broker.denials.borrow().total,
        replication: replicas::counts(broker),
        unserved: unserved(broker),
    }
}

/// Collects the figures of this shard's partitions, open or not.
async fn partitions(
    broker: &BrokerShard,
    image: &Image,
    now: Timestamp,
    slice: &mut TimeSlice,
) -> Vec<PartitionCensus> {
    let mut partitions = Vec::new();
    let unreadable = Unreadable::of(&broker.shared);
    for topic in image.topics() {
        let tiering = tiering_of(broker, topic);
        for number in hosted_partitions(image, topic, broker.shared.node) {
            let location = broker.location_of(topic.id, number);
            if location.shard != broker.shard {
                continue;
            }
            let mut figures = match broker.open_partition(topic.id, number) {
                Some(partition) => {
                    // In a cluster the end at the opening proves nothing: a replica may since have
                    // fetched the records that it lacked.
                    let has_opened_end =
                        broker.openings.is_old((topic.id, number)) && !image.is_of_cluster();
                    let opened_end = has_opened_end.then(|| partition.opened_end());
                    let tiered = Tiered::of(&partition, tiering, &unreadable, now).map(Box::new);
                    let hold =
                        HoldFigures::of(broker, (topic.id, number), &partition).map(Box::new);
                    Figures { opened_end, tiered, hold, ..figures_of_open(&partition, now) }
                }
                None => figures_of_closed(broker, topic, number),
            };
            if let Some(registration) = topic.registration(number) {
                figures.replica = Replica::of(broker, location, registration).map(Box::new);
            }
            partitions.push(PartitionCensus { topic_id: topic.id, number, figures });
            slice.yield_if_used_up().await;
        }
    }
    partitions
}

/// The partitions of a topic that this broker has.
pub fn hosted_partitions(
    image: &Image,
    topic: &Topic,
    node: BrokerId,
) -> impl Iterator<Item = PartitionId> {
    topic.partitions().filter(move |number| image.role(topic, *number, node) != Role::None)
}

/// Returns the shard's consumer groups, and the number of coordinators that are not loaded.
async fn groups(broker: &BrokerShard, slice: &mut TimeSlice) -> (Vec<Progress>, usize) {
    let coordinators = &broker.coordinators.groups;
    let mut groups = Vec::new();
    let mut loading = 0;
    for number in coordinators.partitions() {
        let is_loaded = coordinators.look(number, |_| ()).is_some();
        if !is_loaded {
            loading += 1;
        }
        // The groups are copied one at a time, since the coordinator can't be borrowed during a
        // yield.
        let mut last_name: Option<Arc<str>> = None;
        while let Some(Some(progress)) = coordinators
            .look(number, |coordinator| coordinator.progress_after(last_name.as_deref()))
        {
            last_name = Some(progress.group.clone());
            groups.push(progress);
            slice.yield_if_used_up().await;
        }
    }
    (groups, loading)
}

fn unserved(broker: &BrokerShard) -> Unserved {
    let coordinators = &broker.coordinators.groups;
    let mut unserved = Unserved::default();
    for number in coordinators.partitions() {
        coordinators.look(number, |coordinator| {
            unserved.streams.extend(coordinator.unserved_groups().map(str::to_owned));
        });
    }
    unserved
}

fn figures_of_open(partition: &Partition, now: Timestamp) -> Figures {
    let log = partition.cell().log();
    let (state, cause) = match log.state() {
        LogState::Serving => (State::Serving, None),
        LogState::ReadOnly(cause) => (State::ReadOnly, Some(cause.to_string())),
        LogState::Offline(cause) => (State::Offline, Some(cause.to_string())),
    };
    let log_start = log.cursors().log_start;
    let high_watermark = log.cursors().high_watermark;
    let mut segments = log.remote_segments();
    let remote_count = segments.len();
    for mut segment in log.stored_segments() {
        // If the largest timestamp has not been read yet, the file's modification time serves as
        // an estimate. Retention uses that time for a segment without a timestamp.
        if segment.largest_timestamp == SegmentInfo::UNREAD {
            segment.largest_timestamp = Timestamp::NONE;
        }
        segments.push(segment);
    }
    let bytes = segments[remote_count..].iter().map(|segment| segment.size.0).sum();
    let view = RetentionView { segments: &segments, high_watermark, log_start, hold: log.hold() };
    let segment_bytes = partition.cell().expected_segment_bytes();
    let config = LogConfig { segment_bytes, ..log.config().clone() };
    let segments = Segments::of(view, remote_count, &config, now);
    Figures {
        state,
        cause,
        is_damaged: log.has_corrupt_ranges(),
        log_start: Some(log_start),
        high_watermark: Some(high_watermark),
        last_stable: Some(log.last_stable()),
        skipped: estimate_skipped_offsets(partition),
        transaction: log.producers().oldest_open().map(|open| Oldest::of(open, now)),
        opened_end: None,
        producers: log.producers().len(),
        bytes: Some(bytes),
        segments: Some(segments),
        tiered: None,
        hold: None,
        traffic: partition.cell().meter.read(),
        replica: None,
    }
}

/// Estimates how many offsets just before the last stable offset an application never sees. Each
/// transactional producer may have left a marker there, and aborted transactions may end among
/// those markers.
fn estimate_skipped_offsets(partition: &Partition) -> u64 {
    let log = partition.cell().log();
    let markers = u64_of(log.producers().with_markers(PRODUCERS_SAMPLED).min(MARKERS_MAX));
    let last_stable = log.last_stable();

    // Walk back over aborted transactions that have only markers between them.
    let mut first_skipped = last_stable;
    for _ in 0..ABORTED_MAX {
        let search_from = Offset(first_skipped.0.saturating_sub(markers + 1));
        let earliest_aborted = log
            .aborted(search_from, first_skipped)
            .take(ABORTED_MAX)
            .filter(|aborted| aborted.last_offset < last_stable)
            .map(|aborted| aborted.first_offset)
            .min();
        let Some(earliest_aborted) = earliest_aborted else { break };
        first_skipped = earliest_aborted;
    }
    last_stable.0 - first_skipped.0 + markers
}

/// Goes through the engine's partitions, because those include the metadata log.
async fn mismatches(broker: &BrokerShard, slice: &mut TimeSlice) -> Vec<Mismatches> {
    let mut mismatches = Vec::new();
    for partition in broker.engine.partitions() {
        mismatches.extend(Mismatches::of(&partition));
        slice.yield_if_used_up().await;
    }
    mismatches
}

fn figures_of_closed(broker: &BrokerShard, topic: &Topic, number: PartitionId) -> Figures {
    let image = broker.image();
    let is_still_held = image
        .topic_by_id(topic.id)
        .is_some_and(|current| image.role(current, number, broker.shared.node) != Role::None);
    if !is_still_held {
        // The partition was deleted or moved away during this census.
        return Figures::NONE;
    }

    let key = (topic.name.clone(), number);
    let startup_state = broker.shared.log_dir_of(&topic.name, number).startup_state();
    if !broker.is_pending(topic.id, number) {
        return Figures { state: State::Offline, cause: broker.unopened(&key), ..Figures::NONE };
    }

    // A clean stop leaves the recovery point at the log's end.
    let checkpoints = &startup_state.checkpoints;
    let high_watermark =
        if startup_state.was_clean { checkpoints.recovery_point(&key) } else { None };
    let mut log_start = checkpoints.log_start(&key);
    if log_start.is_none() && high_watermark == Some(Offset(0)) {
        log_start = Some(Offset(0));
    }
    Figures { state: State::Unopened, log_start, high_watermark, ..Figures::NONE }
}

/// The time for which a census may run before it yields to the shard's other work.
pub struct TimeSlice {
    ends_at: Instant,
}

impl TimeSlice {
    /// If the slice is over, yields and then begins the next slice.
    pub async fn yield_if_used_up(&mut self) {
        let paused_at = Instant::now();
        if self.ends_at <= paused_at {
            runtime::yield_to_reactor().await;
            // A longer pause earns a longer slice, so that a busy shard is not taken for a hung
            // one.
            self.ends_at = Instant::now() + SLICE.max(paused_at.elapsed() / 4);
        }
    }
}
