//! A partition's entry in the image: its leader, replicas and epochs.

use std::sync::Arc;

use crate::format::kraft::{PartitionChange, PartitionRecord};
use crate::format::properties::DirectoryId;
use crate::replica::assignment::Election;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, TopicId};

/// The number of preceding partitions that are searched for equal lists of replicas, which a new
/// registration then shares.
const NEIGHBOURS_MAX: usize = 8;

/// A broker's role for a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The broker is the leader.
    Leader,
    /// The broker holds a replica. Another broker leads, or none does.
    Follower,
    /// The broker holds no replica.
    None,
}

/// The state of a partition, as the last record about it left it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registration {
    /// The leader's id, or -1 if there is no leader.
    pub leader: BrokerId,
    /// This epoch rises with each election.
    pub leader_epoch: LeaderEpoch,
    /// This epoch rises with each change of the partition.
    pub partition_epoch: i32,
    /// The state is 1 while a leader that was elected uncleanly recovers.
    pub recovery_state: i8,
    /// Partitions with equal lists share them. On a standalone broker all lists are equal.
    lists: Arc<Lists>,
}

#[derive(PartialEq, Eq, Debug)]
struct Lists {
    replicas: Box<[BrokerId]>,
    isr: Box<[BrokerId]>,
    removing: Box<[BrokerId]>,
    adding: Box<[BrokerId]>,
    eligible: Box<[BrokerId]>,
    last_known_eligible: Box<[BrokerId]>,
    directories: Box<[DirectoryId]>,
}

impl Registration {
    /// The leader, if there is one.
    pub fn leader(&self) -> Option<BrokerId> {
        (0 <= self.leader.0).then_some(self.leader)
    }

    /// The brokers that hold the partition, the preferred leader first.
    pub fn replicas(&self) -> &[BrokerId] {
        &self.lists.replicas
    }

    /// The replicas that are in sync.
    pub fn isr(&self) -> &[BrokerId] {
        &self.lists.isr
    }

    /// The replicas that a reassignment removes.
    pub fn removing(&self) -> &[BrokerId] {
        &self.lists.removing
    }

    /// The replicas that a reassignment adds.
    pub fn adding(&self) -> &[BrokerId] {
        &self.lists.adding
    }

    /// The eligible leader replicas (ELR), which may lead without loss though they are not in sync.
    pub fn eligible(&self) -> &[BrokerId] {
        &self.lists.eligible
    }

    /// The last known eligible leader replicas.
    pub fn last_known_eligible(&self) -> &[BrokerId] {
        &self.lists.last_known_eligible
    }

    /// The fields that decide elections.
    pub fn election(&self) -> Election<'_> {
        Election {
            partition_epoch: self.partition_epoch,
            leader: self.leader(),
            isr: self.isr(),
            elr: self.eligible(),
            last_known_elr: self.last_known_eligible(),
        }
    }

    /// The directory that a broker's replica is assigned to, or `None` if it holds no replica.
    pub fn directory_of(&self, broker: BrokerId) -> Option<DirectoryId> {
        let index = self.replicas().iter().position(|&replica| replica == broker)?;
        Some(self.lists.directories.get(index).copied().unwrap_or(DirectoryId::MIGRATING))
    }

    /// The role that a broker has for this partition.
    pub fn role_of(&self, broker: BrokerId) -> Role {
        if !self.replicas().contains(&broker) {
            Role::None
        } else if self.leader == broker {
            Role::Leader
        } else {
            Role::Follower
        }
    }

    /// Makes a registration from a record. `before` has the topic's partitions with lower numbers.
    pub(super) fn new(record: &PartitionRecord, before: &[Registration]) -> Registration {
        let lists = Lists {
            replicas: record.replicas.as_slice().into(),
            isr: record.isr.as_slice().into(),
            removing: record.removing.as_slice().into(),
            adding: record.adding.as_slice().into(),
            eligible: record.eligible.as_deref().unwrap_or_default().into(),
            last_known_eligible: record.last_known_eligible.as_deref().unwrap_or_default().into(),
            directories: record.directories.as_slice().into(),
        };
        let mut neighbours = before.iter().rev().take(NEIGHBOURS_MAX);
        let lists = match neighbours.find(|neighbour| *neighbour.lists == lists) {
            Some(neighbour) => Arc::clone(&neighbour.lists),
            None => Arc::new(lists),
        };
        Registration {
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            recovery_state: record.recovery_state,
            lists,
        }
    }

    /// The partition's state after a change. `before` is as for [`Registration::new`].
    pub(super) fn merged(&self, change: &PartitionChange, before: &[Registration]) -> Registration {
        let mut record = self.record(change.topic_id, change.partition);
        record.merge(change);
        Registration::new(&record, before)
    }

    /// The record that describes this state.
    pub fn record(&self, topic_id: TopicId, partition: PartitionId) -> PartitionRecord {
        let none_if_empty =
            |ids: &[BrokerId]| if ids.is_empty() { None } else { Some(ids.to_vec()) };
        PartitionRecord {
            partition,
            topic_id,
            replicas: self.replicas().to_vec(),
            isr: self.isr().to_vec(),
            removing: self.removing().to_vec(),
            adding: self.adding().to_vec(),
            leader: self.leader,
            recovery_state: self.recovery_state,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: self.lists.directories.to_vec(),
            eligible: none_if_empty(self.eligible()),
            last_known_eligible: none_if_empty(self.last_known_eligible()),
        }
    }
}
