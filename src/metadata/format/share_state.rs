//! The state of a share-partition, as the share coordinator stores and returns it. A
//! *share-partition* is one partition as one share group consumes it.

use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::BufMut;

use crate::units::{ByteCount, LeaderEpoch, Offset, PartitionId, TopicId};

/// The most batches in one stored state.
pub const STATE_RANGES_MAX: usize = 40_000;

/// A record batch of this size holds the snapshot of the largest state, with the longest name.
pub const SNAPSHOT_BYTES_MAX: ByteCount = ByteCount(1 << 20);

/// Identifies a share-partition. The key's `Display` form determines which partition of
/// `__share_group_state` stores the state.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ShareKey {
    /// The share group.
    pub group: Arc<str>,
    /// The partition's topic.
    pub topic: TopicId,
    /// The partition's number.
    pub partition: PartitionId,
}

/// The states of a record that are stored. If two states have the same delivery count, the greater
/// one takes precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DeliveryState {
    /// The record is to be delivered.
    Available,
    /// A consumer has accepted the record.
    Acknowledged,
    /// An Apache Kafka leader is copying the record to a dead-letter topic, and then archives it.
    Archiving,
    /// The record was rejected, has used up its attempts, or does not exist.
    Archived,
}

/// Consecutive offsets with one state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateBatch {
    /// The offsets, of which there is at least one.
    pub offsets: Range<Offset>,
    /// The delivery state of the offsets.
    pub state: DeliveryState,
    /// The number of times that the records were delivered.
    pub count: i16,
}

/// Either a whole state, which a read returns, or a change, which a write merges into the state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredState {
    /// The group epoch of the last initialization, which fences older writes.
    pub state_epoch: i32,
    /// The epoch of the partition's leader, which fences older leaders.
    pub leader_epoch: LeaderEpoch,
    /// The start offset, before which all records are done. It is `None` until the leader has
    /// chosen one.
    pub start: Option<Offset>,
    /// The number of acknowledged and archived offsets from the start on, or -1 if unknown.
    pub done_count: i32,
    /// The states of the offsets from the start on, in ascending order. An offset that is in no
    /// batch was never delivered.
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

/// An operation on the state of one share-partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StateOperation {
    /// Replaces the state by an empty one.
    Initialize(Initialization),
    /// Returns the state, and fences the leaders before this epoch.
    Read(LeaderEpoch),
    /// Merges a change into the state.
    Write(StoredState),
    /// Deletes the state.
    Delete,
    /// Returns the state without its batches.
    Summarize,
}

impl StateBatch {
    /// The size of an encoded batch, which is the same in records and in requests.
    pub const BYTES: usize = 20;

    /// Builds a batch from its encoded fields, or returns `None` if they cover no offset. An
    /// unknown state counts as available, so that no record is skipped.
    pub fn from_wire(offsets: RangeInclusive<i64>, state: i8, count: i16) -> Option<StateBatch> {
        let start = Offset::from_wire(*offsets.start()).unwrap_or_default();
        let end = Offset::from_wire(offsets.end().saturating_add(1))?;
        let state = match state {
            2 => DeliveryState::Acknowledged,
            3 => DeliveryState::Archiving,
            4 => DeliveryState::Archived,
            _ => DeliveryState::Available,
        };
        if start >= end {
            return None;
        }
        Some(StateBatch { offsets: start..end, state, count: count.max(0) })
    }

    /// Encodes the first and the last offset, the state and the count. The last byte stays zero,
    /// which means that there are no tagged fields.
    pub fn encode(&self) -> [u8; StateBatch::BYTES] {
        let mut bytes = [0; StateBatch::BYTES];
        let mut out = &mut bytes[..];
        out.put_i64(self.offsets.start.to_wire());
        out.put_i64(self.offsets.end.to_wire() - 1);
        out.put_i8(match self.state {
            DeliveryState::Available => 0,
            DeliveryState::Acknowledged => 2,
            DeliveryState::Archiving => 3,
            DeliveryState::Archived => 4,
        });
        out.put_i16(self.count);
        bytes
    }
}

impl StoredState {
    /// The state of a share-partition that was never initialized.
    pub const UNKNOWN: StoredState = StoredState {
        state_epoch: 0,
        leader_epoch: LeaderEpoch(0),
        start: None,
        done_count: -1,
        batches: Vec::new(),
    };

    /// The state without its batches.
    pub fn summary(&self) -> StateSummary {
        let StoredState { state_epoch, leader_epoch, start, done_count, .. } = *self;
        StateSummary { state_epoch, leader_epoch, start, done_count }
    }
}

impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic, self.partition)
    }
}
