//! The share coordinator: the stored share-partitions of one partition of `__share_group_state`.
//!
//! A request is checked and turned into at most one record. The state changes only by applying
//! records, so loading the log leads to the same state.

mod cut;
mod deliveries;
mod key_state;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, btree_map};
use std::convert::Infallible;
use std::ops::Bound;
use std::sync::Arc;

pub use self::cut::below_cut;
pub use self::deliveries::merge;
use self::key_state::KeyState;
use crate::coordinator::group::Topics;
use crate::coordinator::{Coordinator, Entry, Output, Record, ReplayError, Room, Ticket};
use crate::format::group_records::TEXT_BYTES_MAX;
use crate::format::share_records::ShareRecord;
use crate::format::share_state::{
    Initialization, STATE_RANGES_MAX, ShareKey, StateOperation, StateSummary, StoredState,
};
use crate::units::{LeaderEpoch, Offset, ProducerId, Sequence, Timestamp, TopicId};

/// The most share-partitions in one coordinator. A memory budget can lower this limit.
pub const SHARE_STATES_MAX: usize = 20_000;

/// A share-partition's *weight* is the number of times that it counts against that limit: once, and
/// once more for every so many bytes of its group's name.
const NAME_BYTES_PER_STATE: usize = 512;

/// A coordinator has room for the ranges of one wholly fragmented window of the usual maximum size.
const RANGES_MIN: usize = 4096;

/// The further ranges that a coordinator has room for, for each share-partition that it allows.
pub const RANGES_PER_STATE: usize = 8;

/// The memory of a state without its ranges.
const STATE_BYTES: usize = 512;

/// The memory of one range.
const RANGE_BYTES: usize = 32;

/// The settings of a share coordinator, and the topics that exist.
#[derive(Clone, Debug)]
pub struct StateContext {
    /// The topics.
    pub topics: Arc<dyn Topics>,
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: u32,
    /// The limit of share-partitions. A log with more is still loaded and served.
    pub states_max: usize,
}

/// An event for a share coordinator.
#[derive(Clone, Debug)]
pub enum StateRequest {
    /// An operation on one share-partition.
    Operate(ShareKey, StateOperation),
    /// Deletes the states of these topics. The ids must be in ascending order.
    TopicsDeleted(Arc<[TopicId]>),
    /// Writes records that make all earlier ones unnecessary.
    SnapshotAll,
}

/// Why a share coordinator refuses an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StateError {
    /// The share-partition has no state, or the group's name does not fit a record.
    Invalid,
    /// The topic or the partition does not exist.
    UnknownPartition,
    /// A later leader has read the state.
    FencedLeader,
    /// The state was initialized in a later epoch.
    FencedState,
    /// The coordinator has as many share-partitions as it may have.
    TooManyStates,
    /// The share-partition or the coordinator would have too many ranges.
    TooManyRanges,
}

/// The share-partitions of one partition of `__share_group_state`.
#[derive(Debug)]
pub struct ShareCoordinator {
    context: StateContext,
    states: BTreeMap<ShareKey, KeyState>,
    /// The sum of the weights of all keys.
    weight: usize,
    /// The number of ranges in all states.
    ranges: usize,
    room: Room,
}

type StateOutput = Output<Result<StoredState, StateError>, Infallible>;

impl ShareCoordinator {
    /// The number of share-partitions.
    pub fn count(&self) -> usize {
        self.states.len()
    }

    /// Returns the first state after `key`, so that monitoring can pause between two states.
    pub fn summary_after(&self, key: Option<&ShareKey>) -> Option<(ShareKey, StateSummary)> {
        let lower_bound = key.map_or(Bound::Unbounded, Bound::Excluded);
        let (key, state) =
            self.states.range::<ShareKey, _>((lower_bound, Bound::Unbounded)).next()?;
        Some((key.clone(), state.fields().summary()))
    }

    /// Whether a state was loaded from records before this offset of the coordinator's log, and no
    /// write or initialization has followed.
    pub fn is_unchanged_since(&self, key: &ShareKey, offset: Offset) -> bool {
        let replayed_at = self.states.get(key).and_then(|state| state.replayed_at);
        replayed_at.is_some_and(|replayed_at| replayed_at < offset)
    }

    /// Returns the total weight of the share-partitions, and its limit.
    pub fn usage(&self) -> (usize, usize) {
        (self.weight, self.context.states_max)
    }

    /// Whether a state is left of a topic that was deleted while this coordinator could not write.
    pub fn has_deleted_topics(&self) -> bool {
        self.states.keys().any(|key| !self.has_topic(key))
    }

    fn operate(
        &mut self,
        key: &ShareKey,
        operation: &StateOperation,
        now: Timestamp,
        output: &mut StateOutput,
    ) -> Result<StoredState, StateError> {
        let record = self.decide(key, operation, now)?;
        self.check_partition(key)?;
        if let Some(record) = record {
            self.write(key, &record, output);
        }
        let Some(state) = self.states.get_mut(key) else { return Ok(StoredState::UNKNOWN) };
        let response = match operation {
            StateOperation::Read(_) => state.whole(),
            StateOperation::Summarize => state.fields(),
            StateOperation::Initialize(_) | StateOperation::Write(_) | StateOperation::Delete => {
                state.replayed_at = None;
                StoredState::UNKNOWN
            }
        };
        Ok(response)
    }

    /// Checks an operation, and returns the record that carries it out, if it needs one.
    fn decide(
        &self,
        key: &ShareKey,
        operation: &StateOperation,
        now: Timestamp,
    ) -> Result<Option<ShareRecord>, StateError> {
        let updates_max = self.context.updates_per_snapshot;
        let record = match (operation, self.states.get(key)) {
            (StateOperation::Initialize(request), None) => Some(self.admit(key, *request, now)?),
            (StateOperation::Initialize(request), Some(state)) => {
                state.check_state_epoch(request.state_epoch)?;
                Some(state.initialization(*request, self.leader_epoch(key), now))
            }
            (StateOperation::Read(epoch), Some(state)) => {
                state.check_leader_epoch(*epoch)?;
                let change = state.change_of_leader(*epoch);
                change.map(|change| state.record_of(change, updates_max, now))
            }
            (StateOperation::Write(write), Some(state)) => {
                state.check_leader_epoch(write.leader_epoch)?;
                state.check_state_epoch(write.state_epoch)?;
                let change = state.change_of_write(write);
                self.check_ranges(state, &change)?;
                Some(state.record_of(change, updates_max, now))
            }
            (StateOperation::Read(_) | StateOperation::Write(_), None) => {
                return Err(StateError::Invalid);
            }
            (StateOperation::Delete, Some(_)) => Some(ShareRecord::Tombstone),
            (StateOperation::Delete, None) | (StateOperation::Summarize, _) => None,
        };
        Ok(record)
    }

    /// Returns the first record of a new share-partition, if the limits allow another one.
    fn admit(
        &self,
        key: &ShareKey,
        request: Initialization,
        now: Timestamp,
    ) -> Result<ShareRecord, StateError> {
        if TEXT_BYTES_MAX < key.group.len() {
            return Err(StateError::Invalid);
        }
        let has_memory = STATE_BYTES * weight(key) <= self.room.existing_bytes;
        if !has_memory || self.context.states_max < self.weight + weight(key) {
            return Err(StateError::TooManyStates);
        }
        Ok(KeyState::default().initialization(request, self.leader_epoch(key), now))
    }

    /// Returns the leader epoch to store in an initialization, where Kafka stores 0. With the real
    /// epoch, a later leader can tell whether the start offset was chosen before or after a
    /// truncation of the log.
    fn leader_epoch(&self, key: &ShareKey) -> LeaderEpoch {
        let epoch = self.context.topics.leader_epoch(key.topic, key.partition);
        epoch.unwrap_or(LeaderEpoch(0))
    }

    /// Checks that a change keeps the number of ranges within the limits.
    ///
    /// A state may always keep its size or stay small. So a full coordinator can drain, and the
    /// fragmented states of some groups do not stop the other groups.
    fn check_ranges(&self, state: &KeyState, change: &StoredState) -> Result<(), StateError> {
        let coordinator_max = RANGES_MIN + RANGES_PER_STATE * self.context.states_max;
        let free_ranges = coordinator_max.saturating_sub(self.ranges);
        let state_ranges = state.range_count();
        let growth_max = (state_ranges + free_ranges).clamp(RANGES_PER_STATE, STATE_RANGES_MAX);
        let state_max = growth_max.max(state_ranges);

        let fits = change.batches.len() <= STATE_RANGES_MAX && state.fits(change, state_max);
        if fits { Ok(()) } else { Err(StateError::TooManyRanges) }
    }

    /// Whether the key's topic exists. The partition is not checked, because a partition that
    /// vanished in a loss of metadata may be added again.
    fn has_topic(&self, key: &ShareKey) -> bool {
        self.context.topics.by_id(key.topic).is_some()
    }

    fn check_partition(&self, key: &ShareKey) -> Result<(), StateError> {
        let count = self.context.topics.by_id(key.topic).map_or(0, |(_, count)| count);
        if key.partition.0 < count { Ok(()) } else { Err(StateError::UnknownPartition) }
    }

    fn delete_topics(&mut self, topics: &[TopicId], output: &mut StateOutput) {
        let is_deleted = |key: &&ShareKey| topics.binary_search(&key.topic).is_ok();
        let deleted_keys: Vec<_> = self.states.keys().filter(is_deleted).cloned().collect();
        for key in deleted_keys {
            self.write(&key, &ShareRecord::Tombstone, output);
        }
    }

    fn snapshot_all(&mut self, now: Timestamp, output: &mut StateOutput) {
        let keys: Vec<_> = self.states.keys().cloned().collect();
        for key in keys {
            let record = if self.has_topic(&key) {
                self.states[&key].snapshot(now)
            } else {
                ShareRecord::Tombstone
            };
            self.write(&key, &record, output);
        }
    }

    /// Writes a record and applies it. Each record is a batch of its own, so a damaged batch
    /// affects only one share-partition.
    fn write(&mut self, key: &ShareKey, record: &ShareRecord, output: &mut StateOutput) {
        output.write(vec![Record { key: record.encode_key(key), value: record.encode_value() }]);
        self.apply(key, record);
    }

    fn apply(&mut self, key: &ShareKey, record: &ShareRecord) {
        let state = match self.states.entry(key.clone()) {
            btree_map::Entry::Occupied(entry) => entry.into_mut(),
            btree_map::Entry::Vacant(entry) => {
                self.weight += weight(key);
                entry.insert(KeyState::default())
            }
        };
        self.ranges -= state.range_count();
        state.apply(record);
        self.ranges += state.range_count();
        if matches!(record, ShareRecord::Tombstone) {
            self.states.remove(key);
            self.weight -= weight(key);
        }
    }
}

impl Coordinator for ShareCoordinator {
    const SEQUENCE: Sequence = Sequence(0);

    type Settings = StateContext;
    type Request = StateRequest;
    /// Only the responses to `Read` and `Summarize` have a state other than the unknown one.
    type Response = Result<StoredState, StateError>;
    type Effect = Infallible;

    fn new(context: &StateContext) -> ShareCoordinator {
        ShareCoordinator {
            context: context.clone(),
            states: BTreeMap::new(),
            weight: 0,
            ranges: 0,
            room: Room::UNLIMITED,
        }
    }

    fn configure(&mut self, context: &StateContext) {
        self.context = context.clone();
    }

    fn limit_growth(&mut self, room: Room) {
        self.room = room;
    }

    fn memory_bytes(&mut self) -> usize {
        STATE_BYTES * self.weight + RANGE_BYTES * self.ranges
    }

    fn replay(&mut self, entry: Entry<'_>) -> Result<(), ReplayError> {
        let decoded = ShareRecord::decode(entry.key, entry.value)
            .map_err(|error| ReplayError(error.to_string()))?;
        let Some((key, record)) = decoded else { return Ok(()) };
        self.apply(&key, &record);
        if let Some(state) = self.states.get_mut(&key) {
            state.replayed_at = Offset::from_wire(entry.offset);
        }
        Ok(())
    }

    fn replay_marker(&mut self, _: ProducerId, _: bool) {}

    fn loaded(&mut self, _: Timestamp) -> StateOutput {
        Output::nothing()
    }

    fn may_write(request: &StateRequest) -> bool {
        !matches!(request, StateRequest::Operate(_, StateOperation::Summarize))
    }

    fn handle(&mut self, ticket: Ticket, request: StateRequest, now: Timestamp) -> StateOutput {
        let mut output = Output::nothing();
        let mut response = Ok(StoredState::UNKNOWN);
        match request {
            StateRequest::Operate(key, operation) => {
                response = self.operate(&key, &operation, now, &mut output);
            }
            StateRequest::TopicsDeleted(topics) => self.delete_topics(&topics, &mut output),
            StateRequest::SnapshotAll => self.snapshot_all(now, &mut output),
        }
        output.responses.push((ticket, response));
        output
    }

    fn shift_timers(&mut self, _: i64) {}

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn expire(&mut self, _: Timestamp) -> StateOutput {
        Output::nothing()
    }
}

fn weight(key: &ShareKey) -> usize {
    1 + key.group.len() / NAME_BYTES_PER_STATE
}
