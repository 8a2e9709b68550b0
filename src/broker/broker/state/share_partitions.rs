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
    pub stage: Cell<LoadState>,
    /// The reason for which the loading keeps failing while consumers wait for it.
    pub stalled_by: Cell<Option<Stall>>,
    /// The greatest number among the sessions that have fetched it.
    pub newest_session: Cell<u64>,
    writes: Cell<WriteCounts>,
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
pub(crate) enum LoadState {
    /// A new session waits for the stored state to be read, and no records are handed out.
    Loading,
    /// The last attempt to load has failed. Fetches do not wait for the next one.
    Retrying,
    /// The state is loaded, and records are handed out.
    Ready,
    /// The shard has forgotten it, and its driver ends.
    Unloaded,
}

/// Why a share-partition cannot be loaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stall {
    /// The group has initialized the partition, and the share coordinator has no state for it.
    StateLost,
    /// The loading fails with this error.
    Failed(ErrorCode),
}

/// The numbers of a share-partition's writes. At most one has begun and is not durable.
#[derive(Clone, Copy, Default)]
struct WriteCounts {
    begun: u64,
    durable: u64,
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

    /// The share-partitions that cannot be loaded, with the reasons.
    pub fn stalled(&self) -> Vec<(ShareKey, Stall)> {
        let mut stalled = Vec::new();
        for (key, loaded) in self.loaded.borrow().iter() {
            if let Some(stall) = loaded.stalled_by.get() {
                stalled.push((key.clone(), stall));
            }
        }
        stalled
    }

    pub(crate) fn get(&self, key: &ShareKey) -> Option<Rc<Loaded>> {
        self.loaded.borrow().get(key).cloned()
    }

    pub(crate) fn of_group(&self, group: &Arc<str>) -> Vec<Rc<Loaded>> {
        let first =
            ShareKey { group: group.clone(), topic: TopicId::ZERO, partition: PartitionId(0) };
        let all = self.loaded.borrow();
        let own = all.range(first..).take_while(|(key, _)| key.group == *group);
        own.map(|(_, loaded)| loaded.clone()).collect()
    }

    /// Adds a share-partition that has yet to be loaded, if there is room.
    pub(crate) fn add(&self, key: ShareKey, leader_epoch: LeaderEpoch) -> Option<Rc<Loaded>> {
        let time = Instant::now();
        if self.places_left.get() < places(&key) && self.swept.get() + SWEEP_EVERY <= time {
            self.swept.set(time);
            let all = Vec::from_iter(self.loaded.borrow().values().cloned());
            for idle in all.iter().filter(|loaded| loaded.is_at_rest()) {
                self.unload(idle);
            }
        }
        self.places_left.set(self.places_left.get().checked_sub(places(&key))?);
        let loaded = Rc::new(Loaded {
            key: key.clone(),
            leader_epoch,
            state: RefCell::new(None),
            stage: LoadState::Loading.into(),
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
        let replaced = self.loaded.borrow_mut().insert(key, loaded.clone());
        assert!(replaced.is_none());
        Some(loaded)
    }

    /// Takes the state that was loaded, unless the share-partition was unloaded meanwhile.
    pub(crate) fn install(&self, loaded: &Loaded, state: SharePartition) {
        if loaded.stage.get() != LoadState::Unloaded {
            self.in_flight.update(|sum| sum + span(&state));
            let replaced = loaded.state.replace(Some(state));
            assert!(replaced.is_none());
            loaded.enter(LoadState::Ready);
        }
    }

    /// Forgets the state with its locks, and wakes all who wait for it.
    pub(crate) fn unload(&self, loaded: &Loaded) {
        if loaded.stage.replace(LoadState::Unloaded) != LoadState::Unloaded {
            self.loaded.borrow_mut().remove(&loaded.key);
            self.places_left.update(|left| left + places(&loaded.key));
            if let Some(state) = loaded.state.take() {
                self.in_flight.update(|sum| sum - span(&state));
            }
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
        let before = span(state);
        let start = state.in_flight().start;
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
        self.in_flight.update(|sum| sum - before + span(state));
        let stats = &self.stats;
        let outcomes = state.take_outcomes();
        stats.accepted.update(|sum| sum + outcomes.accepted);
        stats.released.update(|sum| sum + outcomes.released);
        stats.rejected.update(|sum| sum + outcomes.rejected);
        stats.expired.update(|sum| sum + outcomes.expired);
        stats.exhausted.update(|sum| sum + outcomes.exhausted);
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
        self.stage.set(LoadState::Loading);
        self.work.notify_one();
    }

    /// Ends a reading of the stored state, and wakes the fetches that wait for that.
    pub fn enter(&self, stage: LoadState) {
        if self.stage.get() != LoadState::Unloaded {
            self.stage.set(stage);
            self.available.notify_waiters();
        }
    }

    /// Notes that the changes until now are being written.
    pub fn begin_write(&self) {
        let counts = self.writes.get();
        assert_eq!(counts.begun, counts.durable);
        self.writes.set(WriteCounts { begun: counts.begun + 1, ..counts });
    }

    /// Notes that the write is durable, and wakes the acknowledgements that wait for it.
    pub fn finish_write(&self) {
        self.writes.update(|counts| WriteCounts { durable: counts.begun, ..counts });
        self.written.notify_waiters();
    }

    /// Whether unloading it would lose nothing.
    pub fn is_at_rest(&self) -> bool {
        let WriteCounts { begun, durable } = self.writes.get();
        let is_busy = self.look(|state| state.has_change() || state.deadline().is_some());
        self.stage.get() != LoadState::Loading && begun == durable && is_busy != Some(true)
    }

    /// Waits for all changes until this call, and returns whether they are durable.
    pub fn durable(self: Rc<Self>) -> impl Future<Output = bool> {
        let needs_write = self.look(SharePartition::has_change) == Some(true);
        let due = self.writes.get().begun + u64::from(needs_write);
        async move {
            while self.writes.get().durable < due && self.stage.get() != LoadState::Unloaded {
                self.written.notified().await;
            }
            due <= self.writes.get().durable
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
        let all = self.shares.loaded.borrow();
        all.values().filter_map(|loaded| self.held_up_share(loaded)).collect()
    }

    fn held_up_share(&self, loaded: &Loaded) -> Option<HeldUp> {
        let state = loaded.state.borrow();
        let state = state.as_ref()?;
        let key = &loaded.key;
        let end = self.open_partition(key.topic, key.partition)?.cursors().high_watermark;
        let mut config = self.share_config(&key.group);
        let span_max = u32::try_from(self.shares.span_max(loaded, state)).ok()?;
        config.locks_max = config.locks_max.min(span_max);
        let (first, owner) = state.holder(end, &config)?;
        let since = loaded.start_since.get();
        Some(HeldUp {
            key: key.clone(),
            offset: first.offsets.start,
            member: owner.member.clone(),
            count: first.count,
            since,
            done: state.done_count(),
            window: config.locks_max,
            quiet_since: loaded.quiet_since.get().max(since),
        })
    }
}

fn places(key: &ShareKey) -> usize {
    1 + key.group.len() / GROUP_BYTES_PER_PLACE
}

/// A longer span consists of gaps in the log, which take no memory.
fn span(state: &SharePartition) -> u64 {
    (state.in_flight().end.0 - state.in_flight().start.0).min(SPAN_MAX)
}
