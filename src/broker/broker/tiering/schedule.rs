//! Decides when one partition gets a task for its uploads, and one for its evictions.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::adoption::Adoption;
use super::error::TieringError;
use super::retry_deadline::RetryDeadline;
use super::{Job, RETRY_PAUSE_MAX, eviction, upload};
use crate::broker::state::BrokerShard;
use crate::config::Tiering;
use crate::format::remote::RemotePartition;
use crate::internals::PartitionInternals;
use crate::log::SegmentInfo;
use crate::shard::{Partition, now, runtime};
use crate::tiered::Tier;
use crate::tiered::status::Work;
use crate::units::{LeaderEpoch, Offset, Timestamp};

/// The values that are equal for all partitions in one pass over a shard.
#[derive(Clone, Copy)]
pub(super) struct Tick<'a> {
    pub broker: &'a Rc<BrokerShard>,
    pub tier: &'a Arc<Tier>,
    instant: Instant,
    timestamp: Timestamp,
    is_disk_nearly_full: bool,
}

/// The schedules of one partition. A hung upload does not hold up evictions.
pub(super) struct Schedules {
    pub name: RemotePartition,
    upload: Rc<Schedule>,
    eviction: Rc<Schedule>,
    adoption: Rc<Adoption>,
    /// The time since which the evictions wait for a follower.
    postponed_since: Rc<Cell<Option<Instant>>>,
    /// The partition's state in the last pass.
    last_state: Option<State>,
    /// Whether an input of the eviction has changed since the last one began.
    is_eviction_requested: bool,
}

/// Keeps one kind of work from running twice at a time, and from failing in a tight loop.
struct Schedule {
    work: Work,
    is_running: Cell<bool>,
    retry: Cell<RetryDeadline>,
}

/// The inputs of a partition's uploads and evictions, apart from the metadata. While they stay
/// equal, an eviction that has succeeded would find nothing more to do.
#[derive(Clone, Copy, PartialEq, Eq)]
struct State {
    leadership: Option<LeaderEpoch>,
    is_intact: bool,
    cuts: u64,
    log_start: Offset,
    local_start: Offset,
    remote_read_end: Offset,
    evictable_end: Option<Offset>,
    uploaded_end: Offset,
    high_watermark: Offset,
    log_end: Offset,
    has_uploadable: bool,
    /// Whether the oldest local segment has outlived `local.retention.ms`.
    is_oldest_expired: bool,
    is_disk_nearly_full: bool,
}

impl<'a> Tick<'a> {
    pub fn now(broker: &'a Rc<BrokerShard>, tier: &'a Arc<Tier>) -> Tick<'a> {
        Tick {
            broker,
            tier,
            instant: Instant::now(),
            timestamp: now(),
            is_disk_nearly_full: broker.shared.log_dir().reserve.is_disk_nearly_full(),
        }
    }
}

impl Schedules {
    pub fn new(name: RemotePartition, interval: Duration) -> Schedules {
        Schedules {
            name,
            upload: Schedule::new(Work::Upload, interval),
            eviction: Schedule::new(Work::Eviction, interval),
            adoption: Rc::default(),
            postponed_since: Rc::default(),
            last_state: None,
            is_eviction_requested: true,
        }
    }

    pub fn request_eviction(&mut self) {
        self.is_eviction_requested = true;
    }

    pub fn clear_problems(&self, tier: &Tier) {
        tier.status.clear(Work::Upload, Some(&self.name));
        tier.status.clear(Work::Eviction, Some(&self.name));
    }

    pub fn start_due_work(&mut self, tick: Tick<'_>, partition: &Partition, tiering: Tiering) {
        let state = State::of(tick, partition, tiering);
        let earlier = self.last_state.replace(state);
        if earlier != Some(state) {
            self.request_eviction();
        }
        if earlier.is_none_or(|earlier| state.may_free_objects_since(earlier)) {
            tick.tier.activity.request_survey();
        }
        let is_on = matches!(tiering, Tiering::On(_));
        let is_leader = state.leadership.is_some();
        let has_upload = is_on && is_leader && state.is_intact && state.has_uploadable;
        if self.upload.is_due(tick, has_upload) {
            let job = Job::new(tick.broker, tick.tier, partition, &self.name, tiering);
            let adoption = self.adoption.clone();
            self.upload.start(job, async move |job: &Job| upload::run(job, &adoption).await);
        }
        let is_postponed = is_on && self.postponed_since.get().is_some();
        let needs_adoption = is_on && !is_leader && state.has_uploadable;
        let has_search = needs_adoption && self.adoption.is_search_due(tick.instant);
        if self.eviction.is_due(tick, self.is_eviction_requested || is_postponed || has_search) {
            self.is_eviction_requested = false;
            let job = Job::new(tick.broker, tick.tier, partition, &self.name, tiering);
            let adoption = self.adoption.clone();
            let postponed_since = self.postponed_since.clone();
            self.eviction.start(job, async move |job: &Job| {
                eviction::run(job, &adoption, &postponed_since).await
            });
        }
    }
}

impl Schedule {
    fn new(work: Work, interval: Duration) -> Rc<Schedule> {
        let retry = Cell::new(RetryDeadline::new(interval, RETRY_PAUSE_MAX));
        Rc::new(Schedule { work, is_running: Cell::new(false), retry })
    }

    /// Failed work is repeated even if it is not wanted any more, since only that ends its problem.
    fn is_due(&self, tick: Tick<'_>, is_wanted: bool) -> bool {
        let retry = self.retry.get();
        let has_failed = retry.is_postponed();
        (is_wanted || has_failed) && !self.is_running.get() && retry.is_due(tick.instant)
    }

    fn start(
        self: &Rc<Self>,
        job: Job,
        run: impl AsyncFnOnce(&Job) -> Result<(), TieringError> + 'static,
    ) {
        self.is_running.set(true);
        let schedule = self.clone();
        runtime::spawn(async move {
            let outcome = run(&job).await;
            let mut retry = schedule.retry.get();
            match outcome {
                Err(error) if job.is_current() => {
                    job.tier.status.fail(schedule.work, Some(&job.name), &error.to_string());
                    retry.postpone(Instant::now());
                }
                Ok(()) | Err(_) => {
                    job.tier.status.clear(schedule.work, Some(&job.name));
                    retry.reset();
                }
            }
            schedule.retry.set(retry);
            schedule.is_running.set(false);
        });
    }
}

impl State {
    fn of(tick: Tick<'_>, partition: &Partition, tiering: Tiering) -> State {
        let retention_ms = match tiering {
            Tiering::On(retention) => retention.ms,
            Tiering::Off | Tiering::ReadOnly | Tiering::Deleted => None,
        };
        let log = partition.cell().log();
        let cursors = log.cursors();
        let is_oldest_expired = retention_ms.is_some_and(|retention_ms| {
            let oldest = log.segments().find(|segment| 0 < segment.size.0);
            oldest.is_some_and(|segment| has_outlived(segment, retention_ms, tick.timestamp))
        });
        let has_uploadable = log.uploadable().next().is_some();
        State {
            leadership: partition.leadership(),
            is_intact: partition.is_intact(),
            cuts: partition.cell().cuts_begun(),
            log_start: cursors.log_start,
            local_start: log.local_start(),
            remote_read_end: log.remote_read_end(),
            evictable_end: log.evictable_end(Offset::MAX),
            uploaded_end: log.uploaded_end(),
            high_watermark: cursors.high_watermark,
            log_end: cursors.log_end,
            has_uploadable,
            is_oldest_expired,
            is_disk_nearly_full: tick.is_disk_nearly_full,
        }
    }

    fn may_free_objects_since(self, earlier: State) -> bool {
        self.log_start != earlier.log_start || self.leadership != earlier.leadership
    }
}

/// As in `PartitionLog::locally_expired_end`, the file's time replaces a timestamp in the future.
fn has_outlived(segment: SegmentInfo, retention_ms: u64, now: Timestamp) -> bool {
    let is_in_future = now < segment.largest_timestamp;
    let since_ms = if is_in_future { segment.modified_ms } else { segment.retention_timestamp().0 };
    let age_ms = now.0.saturating_sub(since_ms);
    u64::try_from(age_ms).is_ok_and(|age_ms| retention_ms < age_ms)
}
