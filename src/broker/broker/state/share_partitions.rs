//! The share-partitions that a shard has loaded, within its memory limits. The module `shares`
//! works on them.
//!
//! A *share-partition* is the delivery state of one partition for one share group. Its *span* is
//! the number of offsets that it has in flight, and its *window* is the limit on those.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use super::BrokerShard;
use super::given_up::GivenUpRecords;
use crate::broker::process_memory::{self, Growth};
use crate::config::{MemoryBudget, MemoryUse, ServerConfig};
use crate::coordinator::share::{
    RANGES_PER_STATE, SPAN_MAX, ShareGroupConfig, ShareKey, SharePartition,
};
use crate::shard::now;
use crate::units::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, u64_of, usize_of};
use crate::wire::error::ErrorCode;

/// The most share-partitions of a shard, if there is no memory budget.
const SHARE_PARTITIONS_MAX: usize = 100_000;
/// The most offsets that a shard's share-partitions have in flight, if there is no memory budget.
const SHARE_OFFSETS_MAX: usize = 10_000_000;
/// A share-partition may have so many offsets in flight even if the others have used the limit up.
const SPAN_MIN: u64 = 16;
/// A long group id counts as one more share-partition for each multiple of this size.
const GROUP_BYTES_PER_PLACE: usize = 2048;
/// At the limit, share-partitions without locks are unloaded to make room, at most once in this
/// interval.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// The share-partitions of one shard.
pub struct SharePartitions {
    /// The counts of how deliveries have ended.
    pub stats: ShareStats,
    pub(crate) given_up: GivenUpRecords,
    loaded: RefCell<BTreeMap<ShareKey, Rc<Loaded>>>,
    /// The room for further share-partitions, in the unit of [`places`].
    places_left: Cell<usize>,
    /// The sum of the spans of all share-partitions.
    in_flight: Cell<u64>,
    in_flight_max: u64,
    budget: MemoryBudget,
    last_sweep: Cell<Instant>,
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

/// The first record of a share-partition whose window is full, while more records wait.
pub struct SlowRecord {
    /// The share-partition.
    pub key: ShareKey,
    /// The share-partition's start offset, which is locked.
    pub offset: Offset,
    /// The owner of that lock.
    pub member: Arc<str>,
    /// The delivery count of the record at that offset.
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
    /// The state is `None` before it is loaded, and after it is unloaded.
    state: RefCell<Option<SharePartition>>,
    pub stage: Cell<LoadState>,
    /// The reason for which the loading keeps failing while consumers wait for it.
    pub stalled_by: Cell<Option<Stall>>,
    /// The greatest number among the sessions that have fetched from the share-partition.
    pub newest_session: Cell<u64>,
    writes: Cell<WriteCounts>,
    /// Wakes the driver, which is the task that loads and stores the state.
    pub work: Notify,
    /// Wakes the fetches that wait.
    pub available: Notify,
    /// Wakes the acknowledgements that wait.
    pub written: Notify,
    /// This lock lets one fetch read at a time, since all would read the same records.
    pub reading: Mutex<()>,
    /// No read is tried before this time.
    pub paused_until: Cell<Instant>,
    /// Until this time the window is kept so small that even a share coordinator at its memory
    /// limit can store the state.
    pub narrow_until: Cell<Instant>,
    pub last_used: Cell<Instant>,
    /// The time of the last comparison with the stored state.
    pub last_compared: Cell<Instant>,
    /// The time since which the first offset in flight has been the same.
    start_since: Cell<Timestamp>,
    /// The last time that a record was accepted or rejected without moving the start offset.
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
    /// The shard has forgotten the share-partition, and the driver ends.
    Unloaded,
}

/// The reason why a share-partition cannot be loaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stall {
    /// The group has initialized the partition, and the share coordinator has no state for it.
    StateLost,
    /// The loading fails with this error.
    Failed(ErrorCode),
}

/// Counts a share-partition's writes. At most one write has begun and is not durable yet.
#[derive(Clone, Copy, Default)]
struct WriteCounts {
    begun: u64,
    durable: u64,
}

impl SharePartitions {
    pub(super) fn new(config: &ServerConfig) -> SharePartitions {
        let places_max = config.memory.limit(MemoryUse::SharePartitions, SHARE_PARTITIONS_MAX);
        SharePartitions {
            stats: ShareStats::default(),
            given_up: GivenUpRecords::default(),
            loaded: RefCell::default(),
            places_left: Cell::new(places_max),
            in_flight: Cell::new(0),
            in_flight_max: u64_of(config.memory.limit(MemoryUse::ShareLocks, SHARE_OFFSETS_MAX)),
            budget: config.memory,
            last_sweep: Cell::new(Instant::now()),
        }
    }

    /// The memory of the share-partitions and their offsets in flight.
    pub(crate) fn used_bytes(&self) -> usize {
        self.count() * MemoryUse::SharePartitions.unit_bytes()
            + usize_of(self.in_flight.get()) * MemoryUse::ShareLocks.unit_bytes()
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
        let by_key = self.loaded.borrow();
        let of_group = by_key.range(first..).take_while(|(key, _)| key.group == *group);
        of_group.map(|(_, loaded)| loaded.clone()).collect()
    }

    /// Adds a share-partition that has yet to be loaded, if there is room.
    pub(crate) fn add(&self, key: ShareKey, leader_epoch: LeaderEpoch) -> Option<Rc<Loaded>> {
        let time = Instant::now();
        let needed_places = places(&key);
        if self.places_left.get() < needed_places && self.last_sweep.get() + SWEEP_EVERY <= time {
            self.last_sweep.set(time);
            self.unload_all_at_rest();
        }
        let places_left = self.places_left.get().checked_sub(needed_places)?;
        let bytes = needed_places * MemoryUse::SharePartitions.unit_bytes();
        if !process_memory::admits(&self.budget, Growth::SharePartitions, bytes) {
            return None;
        }
        self.places_left.set(places_left);

        let loaded = Rc::new(Loaded {
            key: key.clone(),
            leader_epoch,
            state: RefCell::new(None),
            stage: Cell::new(LoadState::Loading),
            stalled_by: Cell::new(None),
            newest_session: Cell::new(0),
            writes: Cell::default(),
            work: Notify::new(),
            available: Notify::new(),
            written: Notify::new(),
            reading: Mutex::default(),
            paused_until: Cell::new(time),
            narrow_until: Cell::new(time),
            last_used: Cell::new(time),
            last_compared: Cell::new(time),
            start_since: Cell::new(now()),
            quiet_since: Cell::new(now()),
        });
        let replaced = self.loaded.borrow_mut().insert(key, loaded.clone());
        assert!(replaced.is_none());
        Some(loaded)
    }

    fn unload_all_at_rest(&self) {
        let candidates: Vec<_> = self.loaded.borrow().values().cloned().collect();
        for loaded in &candidates {
            if loaded.is_at_rest() {
                self.unload(loaded);
            }
        }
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

    /// Forgets the state with its locks, and wakes all tasks that wait for it.
    pub(crate) fn unload(&self, loaded: &Loaded) {
        if loaded.stage.get() == LoadState::Unloaded {
            return;
        }
        loaded.stage.set(LoadState::Unloaded);

        self.loaded.borrow_mut().remove(&loaded.key);
        self.places_left.update(|left| left + places(&loaded.key));
        if let Some(state) = loaded.state.take() {
            self.in_flight.update(|sum| sum - span(&state));
        }

        loaded.work.notify_one();
        loaded.available.notify_waiters();
        loaded.written.notify_waiters();
    }

    /// Applies an event to the state, and wakes the tasks that the event concerns. Returns `None`
    /// if the state is not loaded.
    pub(crate) fn update<T>(
        &self,
        loaded: &Loaded,
        event: impl FnOnce(&mut SharePartition) -> T,
    ) -> Option<T> {
        let mut state = loaded.state.borrow_mut();
        let state = state.as_mut()?;
        let old_span = span(state);
        let old_start = state.in_flight().start;

        let result = event(state);

        self.given_up.add(&loaded.key, state.take_given_up());
        self.note_event(loaded, state, old_span, old_start);
        Some(result)
    }

    /// The span that a share-partition may reach now.
    pub(crate) fn span_max(&self, loaded: &Loaded, state: &SharePartition) -> u64 {
        if loaded.last_used.get() < loaded.narrow_until.get() {
            // The other half is for the ranges that are stored beyond the window.
            return u64_of(RANGES_PER_STATE / 2);
        }
        let unused = self.in_flight_max.saturating_sub(self.in_flight.get());
        let growth = if process_memory::is_full(&self.budget) { 0 } else { unused };
        (span(state) + growth).clamp(SPAN_MIN, SPAN_MAX)
    }

    /// Updates the counters and the times after an event, and wakes the tasks that it concerns.
    fn note_event(
        &self,
        loaded: &Loaded,
        state: &mut SharePartition,
        old_span: u64,
        old_start: Offset,
    ) {
        self.in_flight.update(|sum| sum - old_span + span(state));

        let stats = &self.stats;
        let outcomes = state.take_outcomes();
        stats.accepted.update(|sum| sum + outcomes.accepted);
        stats.released.update(|sum| sum + outcomes.released);
        stats.rejected.update(|sum| sum + outcomes.rejected);
        stats.expired.update(|sum| sum + outcomes.expired);
        stats.exhausted.update(|sum| sum + outcomes.exhausted);

        let has_start_moved = old_start != state.in_flight().start;
        if has_start_moved || old_span == 0 {
            loaded.start_since.set(now());
        } else if outcomes.accepted + outcomes.rejected != 0 {
            loaded.quiet_since.set(now());
        }

        if has_start_moved {
            loaded.available.notify_waiters();
        }
        if state.has_change() {
            loaded.work.notify_one();
        }
    }
}

impl Loaded {
    /// Calls `read` with the state. Returns `None` if the state is not loaded.
    pub fn look<T>(&self, read: impl FnOnce(&SharePartition) -> T) -> Option<T> {
        self.state.borrow().as_ref().map(read)
    }

    /// Asks the driver to check that no reset has replaced the stored state. No records are handed
    /// out until it has done so.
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

    /// Whether unloading the share-partition would lose nothing.
    pub fn is_at_rest(&self) -> bool {
        let WriteCounts { begun, durable } = self.writes.get();
        let is_busy = |state: &SharePartition| state.has_change() || state.deadline().is_some();
        let is_idle = !self.look(is_busy).unwrap_or(false);
        self.stage.get() != LoadState::Loading && begun == durable && is_idle
    }

    /// Waits until all changes before this call are durable. Returns `false` if the share-partition
    /// is unloaded first.
    pub fn durable(self: Rc<Self>) -> impl Future<Output = bool> {
        let needs_another_write = self.look(SharePartition::has_change).unwrap_or(false);
        let writes_needed = self.writes.get().begun + u64::from(needs_another_write);
        async move {
            while self.writes.get().durable < writes_needed {
                if self.stage.get() == LoadState::Unloaded {
                    return false;
                }
                self.written.notified().await;
            }
            true
        }
    }
}

impl BrokerShard {
    /// The settings of a share group.
    pub fn share_config(&self, group: &str) -> ShareGroupConfig {
        self.image().share_config(&self.config().coordinators.shares, group)
    }

    /// The share-partitions of this shard whose windows keep records back.
    pub fn slow_records(&self) -> Vec<SlowRecord> {
        let by_key = self.shares.loaded.borrow();
        by_key.values().filter_map(|loaded| self.slow_record(loaded)).collect()
    }

    fn slow_record(&self, loaded: &Loaded) -> Option<SlowRecord> {
        let state = loaded.state.borrow();
        let state = state.as_ref()?;
        let key = &loaded.key;
        let end = self.open_partition(key.topic, key.partition)?.cursors().high_watermark;

        let mut config = self.share_config(&key.group);
        let span_max = u32::try_from(self.shares.span_max(loaded, state)).ok()?;
        config.locks_max = config.locks_max.min(span_max);

        let (first, owner) = state.blocking_lock(end, &config)?;
        let since = loaded.start_since.get();
        Some(SlowRecord {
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

/// The number of share-partitions that this one counts as.
fn places(key: &ShareKey) -> usize {
    1 + key.group.len() / GROUP_BYTES_PER_PLACE
}

/// The number of offsets in flight, up to [`SPAN_MAX`]. A longer span consists of gaps in the log,
/// which take no memory.
fn span(state: &SharePartition) -> u64 {
    let in_flight = state.in_flight();
    (in_flight.end.0 - in_flight.start.0).min(SPAN_MAX)
}
