//! The numbers that identify places in a log, and batches and records at the hub.

use crate::units::{ProducerEpoch, ProducerId, Sequence};

/// An offset, with the leader epoch by which a log can tell whether it still has that offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// The offset.
    pub offset: i64,
    /// The leader epoch of the record before the offset, or a later one. It is -1 if unknown.
    pub leader_epoch: i32,
}

/// The numbers by which the hub recognizes a batch that it already has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    /// The id that the hub has given out.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
    /// The sequence number of the batch's first record.
    pub sequence: Sequence,
}

/// The checksums by which a record is recognized at the hub.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fingerprint {
    /// The checksum of the key and the value.
    pub content: u32,
    /// The checksum of the timestamp, or 0 if the hub has replaced the timestamp.
    pub time: u32,
}

/// A batch in a partition of the hub.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HubBatch {
    /// The offset after the batch.
    pub end: i64,
    /// The number of records with which the batch was stored.
    pub records: i32,
    /// The batch's numbers.
    pub producer: Producer,
    /// The record before `end`, unless compaction has removed it.
    pub last: Option<Fingerprint>,
}

impl Place {
    /// An offset whose leader epoch is unknown.
    pub fn at(offset: i64) -> Place {
        Place { offset, leader_epoch: -1 }
    }
}

impl Producer {
    /// The numbers of a batch without idempotence.
    pub const NONE: Producer =
        Producer { id: ProducerId::NONE, epoch: ProducerEpoch(-1), sequence: Sequence(-1) };

    /// Whether both are numbers of one idempotent producer.
    pub(super) fn is_same(self, other: Producer) -> bool {
        self.id != ProducerId::NONE && self.id == other.id && self.epoch == other.epoch
    }
}

impl HubBatch {
    /// The offset of the batch's first record.
    pub fn base(&self) -> i64 {
        self.end.saturating_sub(i64::from(self.records))
    }

    /// The sequence number after the batch, which is the number of its producer's records so far.
    pub(super) fn next_sequence(&self) -> i64 {
        i64::from(self.producer.sequence.0) + i64::from(self.records)
    }

    /// Whether both end with the same record, or `None` if that can't be told. Records are
    /// compared, because some hubs store them in batches of their own making.
    pub fn ends_like(&self, other: &HubBatch) -> Option<bool> {
        if self.end != other.end {
            return None;
        }
        let own = self.last?;
        let theirs = other.last?;
        // Where the hub sets the times, two gateways' heartbeats differ only in their producers.
        let is_rest_same = if own.time == 0 || theirs.time == 0 {
            let has_no_id = [self, other].iter().any(|batch| batch.producer.id == ProducerId::NONE);
            has_no_id || self.producer.is_same(other.producer)
        } else {
            own.time == theirs.time
        };
        Some(own.content == theirs.content && is_rest_same)
    }
}
