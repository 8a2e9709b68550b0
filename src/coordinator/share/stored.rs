//! The state of a share-partition as the share coordinator takes and gives it.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use crate::units::{LeaderEpoch, Offset, PartitionId, TopicId};

/// Names a share-partition. Its text decides the partition of `__share_group_state`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ShareKey {
    /// The share group.
    pub group: Arc<str>,
    /// The partition's topic.
    pub topic: TopicId,
    /// The partition's number.
    pub partition: PartitionId,
}

/// The states of a record that are stored. Of two with one delivery count, the greater one holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DeliveryState {
    /// The record is to be delivered.
    Available,
    /// A consumer has accepted the record.
    Acknowledged,
    /// The record was rejected, has used up its attempts, or does not exist.
    Archived,
}

/// Consecutive offsets with one state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateBatch {
    /// The offsets, of which there is at least one.
    pub offsets: Range<Offset>,
    /// Their state.
    pub state: DeliveryState,
    /// The number of times that they were delivered.
    pub count: i16,
}

/// A whole state as it is read, or a change as it is written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredState {
    /// The group epoch of the last initialization, which fences older writes.
    pub state_epoch: i32,
    /// The epoch of the partition's leader, which fences older leaders.
    pub leader_epoch: LeaderEpoch,
    /// All earlier offsets are done. With `None`, the leader has yet to choose it.
    pub start: Option<Offset>,
    /// The number of acknowledged and archived offsets from the start on, or -1 if unknown.
    pub done_count: i32,
    /// Offsets from the start on, in ascending order. Those in no batch were never delivered.
    pub batches: Vec<StateBatch>,
}

/// Replaces a state by an empty one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Initialization {
    /// The group epoch.
    pub state_epoch: i32,
    /// The start offset. With `None`, the leader chooses it.
    pub start: Option<Offset>,
}

/// A [`StoredState`] without its batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateSummary {
    /// See [`StoredState::state_epoch`].
    pub state_epoch: i32,
    /// See [`StoredState::leader_epoch`].
    pub leader_epoch: LeaderEpoch,
    /// See [`StoredState::start`].
    pub start: Option<Offset>,
    /// See [`StoredState::done_count`].
    pub done_count: i32,
}

impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic, self.partition)
    }
}
