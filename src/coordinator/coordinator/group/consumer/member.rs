//! A member of a group with the consumer protocol.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::coordinator::group::consumer::Partitions;
use crate::coordinator::group::error::GroupError;
use crate::format::group_records::{CurrentAssignment, ModernMember, TopicPartitions};
use crate::units::TopicId;

/// Maps a topic and a partition's number to the epoch at which the member got that partition.
pub type PartitionEpochs = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// The epoch of a static member that has left and is expected back.
pub const EPOCH_STATIC_LEAVE: i32 = -2;

/// A member's progress towards its target, the partitions that the assignor wants it to have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberState {
    /// The member has the target of its epoch, as far as it still subscribes to those topics.
    Stable,
    /// The member has to give up some partitions.
    Revoking,
    /// The member waits for partitions that other members have not given up yet.
    Waiting,
    /// A later version of Kafka has written a state that is not known here.
    Unknown,
}

impl MemberState {
    fn to_record(self) -> i8 {
        match self {
            MemberState::Stable => 0,
            MemberState::Revoking => 1,
            MemberState::Waiting => 2,
            MemberState::Unknown => 127,
        }
    }

    fn from_record(number: i8) -> MemberState {
        match number {
            0 => MemberState::Stable,
            1 => MemberState::Revoking,
            2 => MemberState::Waiting,
            _ => MemberState::Unknown,
        }
    }
}

/// A member of a group with the consumer protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub id: Arc<str>,
    /// The member's client, timeouts and subscription. The topic names are sorted.
    pub metadata: ModernMember,
    /// The target epoch that the member has reached. It is 0 for a new member, and
    /// [`EPOCH_STATIC_LEAVE`] for an absent one.
    pub epoch: i32,
    /// The epoch before `epoch`, which the member still sends if a response was lost.
    pub previous_epoch: i32,
    pub state: MemberState,
    /// The partitions that the member may read.
    pub assigned: PartitionEpochs,
    /// The partitions that the member still has to give up.
    pub revoking: PartitionEpochs,
}

impl Member {
    /// Creates a member without partitions.
    pub fn new(id: Arc<str>, metadata: ModernMember) -> Member {
        Member {
            id,
            metadata,
            epoch: 0,
            previous_epoch: 0,
            state: MemberState::Stable,
            assigned: PartitionEpochs::new(),
            revoking: PartitionEpochs::new(),
        }
    }

    /// Whether the member speaks the classic protocol.
    pub fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    /// The regular expression by which the member subscribes, if any.
    pub fn regex(&self) -> Option<&str> {
        self.metadata.regex.as_deref().filter(|regex| !regex.is_empty())
    }

    /// The error for a commit or a fetch of offsets in which the member names a wrong epoch.
    pub fn wrong_epoch_error(&self) -> GroupError {
        if self.is_classic() { GroupError::IllegalGeneration } else { GroupError::StaleMemberEpoch }
    }

    /// Sets the member's epochs, state and partitions from a record. `None` is a tombstone.
    pub fn set_current(&mut self, current: Option<CurrentAssignment>) {
        let Some(current) = current else {
            self.epoch = -1;
            self.previous_epoch = -1;
            self.state = MemberState::Stable;
            self.assigned.clear();
            self.revoking.clear();
            return;
        };
        self.epoch = current.epoch;
        self.previous_epoch = current.previous_epoch;
        self.state = MemberState::from_record(current.state);
        self.assigned = partitions_from_record(current.assigned, current.epoch);
        self.revoking = partitions_from_record(current.revoking, current.epoch);
    }

    /// The member's epochs, state and partitions as the value of a record.
    pub fn current(&self) -> CurrentAssignment {
        CurrentAssignment {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: self.state.to_record(),
            assigned: partitions_to_record(&self.assigned),
            revoking: partitions_to_record(&self.revoking),
        }
    }

    /// The partitions that the member owns: those assigned to it, and those that it is revoking.
    pub fn owned(&self) -> impl Iterator<Item = (TopicId, i32)> + '_ {
        let topics = self.assigned.iter().chain(&self.revoking);
        topics.flat_map(|(topic, partitions)| partitions.keys().map(|number| (*topic, *number)))
    }

    /// The epoch at which the member got a partition, or `None` if it does not own the partition.
    pub fn assignment_epoch(&self, topic: TopicId, partition: i32) -> Option<i32> {
        let epoch_in = |epochs: &PartitionEpochs| epochs.get(&topic)?.get(&partition).copied();
        epoch_in(&self.assigned).or_else(|| epoch_in(&self.revoking))
    }
}

/// Older records have no epoch for each partition. Their partitions get `member_epoch`.
fn partitions_from_record(topics: Vec<TopicPartitions>, member_epoch: i32) -> PartitionEpochs {
    let mut by_topic = PartitionEpochs::new();
    for topic in topics {
        let epochs = topic.epochs.into_iter().chain(std::iter::repeat(member_epoch));
        by_topic.insert(topic.topic_id, topic.partitions.into_iter().zip(epochs).collect());
    }
    by_topic
}

fn partitions_to_record(by_topic: &PartitionEpochs) -> Vec<TopicPartitions> {
    let topics = by_topic.iter().map(|(topic, partitions)| TopicPartitions {
        topic_id: *topic,
        partitions: partitions.keys().copied().collect(),
        epochs: partitions.values().copied().collect(),
    });
    topics.collect()
}

pub fn without_epochs(by_topic: &PartitionEpochs) -> Partitions {
    by_topic
        .iter()
        .map(|(topic, partitions)| (*topic, partitions.keys().copied().collect()))
        .collect()
}
