//! The share-partitions that a shard has loaded, within its memory. `shares` works on them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use super::BrokerShard;
use super::given_up::GivenUpRecords;
use crate::config::{MemoryUse, ServerConfig};
use crate::coordinator::share::{
    RANGES_PER_STATE, SPAN_MAX, ShareGroupConfig, ShareKey, SharePartition,
};
use crate::shard::now;
use crate::units::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, u64_of};
use crate::wire::error::ErrorCode;

/// The share-partitions of a shard, without a memory budget.
const SHARE_PARTITIONS_MAX: usize = 100_000;
/// The offsets that all of them have in flight, without a memory budget.
const SHARE_OFFSETS_MAX: usize = 10_000_000;
/// A share-partition may have so many offsets in flight even if the others have used the limit up.
const SPAN_MIN: u64 = 16;
/// So many bytes of a group's id count as a further share-partition.
const GROUP_BYTES_PER_PLACE: usize = 2048;
/// At the limit, share-partitions without locks give way to others at this interval.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// The share-partitions of one shard.
pub struct SharePartitions {
    /// The counts of how deliveries have ended.
    pub stats: ShareStats,
    pub(crate) given_up: GivenUpRecords,
    loaded: RefCell<BTreeMap<ShareKey, Rc<Loaded>>>,
    places_left: Cell<usize>,
    in_flight: Cell<u64>,
    in_flight_max: u64,
    swept: Cell<Instant>,
}

/// The sums of the [`Outcomes`](crate::coordinator::share::Outcomes) on one shard.
#[derive(Default)]
#[expect(missing_docs, reason = "the fields are those of `Outcomes`")]
pub struct ShareStats {
    pub accepted: Cell<u64>,
    pub released: Cell<u64>,
    pub rejected: Cell<u64>,
    pub expired: Cell<u64>,
    pub exhausted: Cell<u64>,
}

/// A share-partition whose window is full, while more records wait.
pub struct HeldUp {
    /// The share-partition.
    pub key: ShareKey,
    /// Its start offset, which is locked.
    pub offset: Offset,
    /// The holder of that lock.
    pub member: Arc<str>,
    /// The number of that delivery.
    pub count: i16,
    /// The time since which this offset is the first in flight.
    pub since: Timestamp,
    /// The number of later offsets that are done.
    pub done: i32,
    /// The size of the window, which a shortage of memory makes smaller than its setting.
    pub window: u32,
    /// The time since which no record has been accepted or rejected, and not before `since`.
    pub quiet_since: Timestamp,
}

/// One share-partition in one leadership, from the start of its loading until it is unloaded.
pub(crate) struct Loaded {
    pub key: ShareKey,
    pub leader_epoch: LeaderEpoch,
    /// `None` before it is loaded, and after it is unloaded.
    state: RefCell<Option<SharePartition>>,
    pub stage: Cell<Stage>,
    /// The error with which the loading keeps failing while consumers wait for it.
    pub stalled_by: Cell<Option<ErrorCode>>,
    /// The greatest number among the sessions that have fetched it.
    pub newest_session: Cell<u64>,
    /// The number of writes that have begun, and of those that have succeeded.
    pub writes: Cell<(u64, u64)>,
    /// Wakes the driver.
    pub work: Notify,
    /// Wakes the fetches that wait.
    pub available: Notify,
    /// Wakes the acknowledgements that wait.
    pub written: Notify,
    /// One fetch reads at a time, since all would read the same records.
    pub reading: Mutex<()>,
    /// No read is tried before this time.
    pub paused_until: Cell<Instant>,
    /// Until this time the window is so small that even a full share coordinator stores its state.
    pub narrow_until: Cell<Instant>,
    pub last_used: Cell<Instant>,
    /// The time of the last comparison with the stored state.
    pub last_compared: Cell<Instant>,
    start_since: Cell<Timestamp>,
    quiet_since: Cell<Timestamp>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// A new session waits for the stored state to be read, and no records are handed out.
    Loading,
    /// It is loaded, or its loading is being repeated.
    Running,
    Unloaded,
}

impl SharePartitions {
    pub(super) fn new(config: &ServerConfig) -> SharePartitions {
        SharePartitions {
            stats: ShareStats::default(),
            given_up: GivenUpRecords::default(),
            loaded: RefCell::default(),
            places_left: config
                .memory
                .limit(MemoryUse::SharePartitions, SHARE_PARTITIONS_MAX)
                .into(),
            in_flight: Cell::new(0),
            in_flight_max: u64_of(config.memory.limit(MemoryUse::ShareLocks, SHARE_OFFSETS_MAX)),
            swept: Instant::now().into(),
        }
    }

    /// The number of share-partitions.
    pub fn count(&self) -> usize {
        self.loaded.borrow().len()
    }

    /// The share-partitions that cannot be loaded, with the errors of their share coordinators.
    pub fn stalled(&self) -> Vec<(ShareKey, ErrorCode)> {
        let loaded = self.loaded.borrow();
        let stalled = |it: &Rc<Loaded>| it.stalled_by.get().map(|code| (it.key.clone(), code));
        loaded.values().filter_map(stalled).collect()
    }

    pub(crate) fn get(&self, key: &ShareKey) -> Option<Rc<Loaded>> {
        self.loaded.borrow().get(key).cloned()
    }

    pub(crate) fn of_group(&self, group: &Arc<str>) -> Vec<Rc<Loaded>> {
        let first =
            ShareKey { group: group.clone(), topic: TopicId::ZERO, partition: PartitionId(0) };
        let loaded = self.loaded.borrow();
        loaded.range(first..).take_while(|it| it.0.group == *group).map(|it| it.1.clone()).collect()
    }

    /// Adds a share-partition that has yet to be loaded, if there is room.
    pub(crate) fn add(&self, key: ShareKey, leader_epoch: LeaderEpoch) -> Option<Rc<Loaded>> {
        let time = Instant::now();
        if self.places_left.get() < places(&key) && self.swept.get() + SWEEP_EVERY <= time {
            self.swept.set(time);
            let idle =
                Vec::from_iter(self.loaded.borrow().values().filter(|it| it.is_at_rest()).cloned());
            idle.iter().for_each(|it| self.unload(it));
        }
        self.places_left.set(self.places_left.get().checked_sub(places(&key))?);
        let loaded = Rc::new(Loaded {
            key: key.clone(),
            leader_epoch,
            state: RefCell::new(None),
            stage: Stage::Loading.into(),
            stalled_by: Cell::new(None),
            newest_session: Cell::new(0),
            writes: Cell::default(),
            work: Notify::new(),
            available: Notify::new(),
            written: Notify::new(),
            reading: Mutex::default(),
            paused_until: time.into(),
            narrow_until: time.into(),
            last_used: time.into(),
            last_compared: time.into(),
            start_since: now().into(),
            quiet_since: now().into(),
        });
        assert!(self.loaded.borrow_mut().insert(key, loaded.clone()).is_none());
        Some(loaded)
    }

    /// Ends an attempt to load, with the state if there is a new one.
    pub(crate) fn install(&self, loaded: &Loaded, state: Option<SharePartition>) {
        if loaded.stage.get() != Stage::Unloaded {
            self.in_flight.update(|it| it + state.as_ref().map_or(0, span));
            assert!(state.and_then(|it| loaded.state.replace(Some(it))).is_none());
            loaded.stage.set(Stage::Running);
            loaded.available.notify_waiters();
        }
    }

    /// Forgets the state with its locks, and wakes all who wait for it.
    pub(crate) fn unload(&self, loaded: &Loaded) {
        if loaded.stage.replace(Stage::Unloaded) != Stage::Unloaded {
            self.loaded.borrow_mut().remove(&loaded.key);
            self.places_left.update(|it| it + places(&loaded.key));
            self.in_flight.update(|it| it - loaded.state.take().as_ref().map_or(0, span));
            loaded.work.notify_one();
            loaded.available.notify_waiters();
            loaded.written.notify_waiters();
        }
    }

    /// Applies an event to a state, if that is loaded, and wakes those whom it concerns.
    pub(crate) fn update<T>(
        &self,
        loaded: &Loaded,
        event: impl FnOnce(&mut SharePartition) -> T,
    ) -> Option<T> {
        let mut state = loaded.state.borrow_mut();
        let state = state.as_mut()?;
        let (before, start) = (span(state), state.in_flight().start);
        let result = event(state);
        self.given_up.add(&loaded.key, state.take_given_up());
        self.account(loaded, state, before, start);
        Some(result)
    }

    /// The span that a share-partition may reach now.
    pub(crate) fn span_max(&self, loaded: &Loaded, state: &SharePartition) -> u64 {
        if loaded.last_used.get() < loaded.narrow_until.get() {
            // The other half is for the ranges that are stored beyond the window.
            return u64_of(RANGES_PER_STATE / 2);
        }
        (span(state) + self.in_flight_max.saturating_sub(self.in_flight.get()))
            .clamp(SPAN_MIN, SPAN_MAX)
    }

    fn account(&self, loaded: &Loaded, state: &mut SharePartition, before: u64, start: Offset) {
        self.in_flight.update(|it| it - before + span(state));
        let (stats, outcomes) = (&self.stats, state.take_outcomes());
        stats.accepted.update(|it| it + outcomes.accepted);
        stats.released.update(|it| it + outcomes.released);
        stats.rejected.update(|it| it + outcomes.rejected);
        stats.expired.update(|it| it + outcomes.expired);
        stats.exhausted.update(|it| it + outcomes.exhausted);
        let has_moved = start != state.in_flight().start;
        if has_moved || before == 0 {
            loaded.start_since.set(now());
        } else if outcomes.accepted + outcomes.rejected != 0 {
            loaded.quiet_since.set(now());
        }
        if has_moved {
            loaded.available.notify_waiters();
        }
        if state.has_change() {
            loaded.work.notify_one();
        }
    }
}

impl Loaded {
    /// Looks at the state, if that is loaded.
    pub fn look<T>(&self, look: impl FnOnce(&SharePartition) -> T) -> Option<T> {
        self.state.borrow().as_ref().map(look)
    }

    /// Hands out no records until the driver has found that no reset has replaced the state.
    pub fn compare_with_stored(&self) {
        self.last_compared.set(Instant::now());
        self.stage.set(Stage::Loading);
        self.work.notify_one();
    }

    /// Whether unloading it would lose nothing.
    pub fn is_at_rest(&self) -> bool {
        let (begun, succeeded) = self.writes.get();
        let is_busy = self.look(|it| it.has_change() || it.deadline().is_some()) == Some(true);
        self.stage.get() != Stage::Loading && begun == succeeded && !is_busy
    }

    /// Waits for all changes until this call, and returns whether they are durable.
    pub fn durable(self: Rc<Self>) -> impl Future<Output = bool> {
        let due =
            self.writes.get().0 + u64::from(self.look(SharePartition::has_change) == Some(true));
        async move {
            while self.writes.get().1 < due && self.stage.get() != Stage::Unloaded {
                self.written.notified().await;
            }
            due <= self.writes.get().1
        }
    }
}

impl BrokerShard {
    /// The settings of a share group.
    pub fn share_config(&self, group: &str) -> ShareGroupConfig {
        self.image().share_config(&self.config().coordinators.shares, group)
    }

    /// The share-partitions of this shard whose windows keep records back.
    pub fn held_up_shares(&self) -> Vec<HeldUp> {
        let held_up = |loaded: &Rc<Loaded>| {
            let (key, since) = (loaded.key.clone(), loaded.start_since.get());
            let partition = self.open_partition(key.topic, key.partition)?;
            let (end, config) = (partition.cursors().high_watermark, self.share_config(&key.group));
            loaded.look(|state| {
                let window =
                    u32::try_from(self.shares.span_max(loaded, state)).ok()?.min(config.locks_max);
                let config = ShareGroupConfig { locks_max: window, ..config };
                let (first, owner) = state.holder(end, &config)?;
                let (offset, member) = (first.offsets.start, owner.member.clone());
                let (done, quiet_since) = (state.done_count(), loaded.quiet_since.get().max(since));
                Some(HeldUp {
                    key,
                    offset,
                    member,
                    count: first.count,
                    since,
                    done,
                    window,
                    quiet_since,
                })
            })?
        };
        self.shares.loaded.borrow().values().filter_map(held_up).collect()
    }
}

fn places(key: &ShareKey) -> usize {
    1 + key.group.len() / GROUP_BYTES_PER_PLACE
}

/// A longer span consists of gaps in the log, which take no memory.
fn span(state: &SharePartition) -> u64 {
    (state.in_flight().end.0 - state.in_flight().start.0).min(SPAN_MAX)
}
