//! A partition's entry in the image: its leader, replicas and epochs.

use std::sync::Arc;

use crate::format::kraft::{PartitionChange, PartitionRecord};
use crate::format::properties::DirectoryId;
use crate::replica::assignment::Election;
use crate::units::{BrokerId, LeaderEpoch, PartitionId, TopicId};

/// How many of the partitions before a new one are searched for equal lists of replicas.
const NEIGHBOURS_MAX: usize = 8;

/// What a broker is for a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// It is the leader.
    Leader,
    /// It holds a replica; another broker leads, or none does.
    Follower,
    /// It holds no replica.
    None,
}

/// The state of a partition, as the last record about it left it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registration {
    /// The leader, -1 for none.
    pub leader: BrokerId,
    /// Rises with each election.
    pub leader_epoch: LeaderEpoch,
    /// Rises with each change.
    pub partition_epoch: i32,
    /// 1 while a leader that was elected uncleanly recovers.
    pub recovery_state: i8,
    /// Shared with partitions that have the same, which on a standalone broker all do.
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

    /// The brokers that hold it, the preferred leader first.
    pub fn replicas(&self) -> &[BrokerId] {
        &self.lists.replicas
    }

    /// Those of them that are in sync.
    pub fn isr(&self) -> &[BrokerId] {
        &self.lists.isr
    }

    /// Those that a reassignment removes.
    pub fn removing(&self) -> &[BrokerId] {
        &self.lists.removing
    }

    /// Those that a reassignment adds.
    pub fn adding(&self) -> &[BrokerId] {
        &self.lists.adding
    }

    /// Those that may lead without loss though they are not in sync (ELR).
    pub fn eligible(&self) -> &[BrokerId] {
        &self.lists.eligible
    }

    /// The last known members of that set.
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

    /// The directory that a broker's replica is assigned to; `None` if it holds no replica.
    pub fn directory_of(&self, broker: BrokerId) -> Option<DirectoryId> {
        let index = self.replicas().iter().position(|it| *it == broker)?;
        Some(self.lists.directories.get(index).copied().unwrap_or(DirectoryId::MIGRATING))
    }

    /// What it makes of a broker.
    pub fn role_of(&self, broker: BrokerId) -> Role {
        match (self.replicas().contains(&broker), self.leader == broker) {
            (true, true) => Role::Leader,
            (true, false) => Role::Follower,
            (false, _) => Role::None,
        }
    }

    /// What a record says of the partition that follows those `before`.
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
        let equal = before.iter().rev().take(NEIGHBOURS_MAX).find(|it| *it.lists == lists);
        Registration {
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            recovery_state: record.recovery_state,
            lists: equal.map_or_else(|| Arc::new(lists), |it| it.lists.clone()),
        }
    }

    /// Its state after a change.
    pub(super) fn merged(&self, change: &PartitionChange, before: &[Registration]) -> Registration {
        let mut record = self.record(change.topic_id, change.partition);
        record.merge(change);
        Registration::new(&record, before)
    }

    /// The record that says the same.
    pub fn record(&self, topic_id: TopicId, partition: PartitionId) -> PartitionRecord {
        let or_null = |it: &[BrokerId]| (!it.is_empty()).then(|| it.to_vec());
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
            eligible: or_null(self.eligible()),
            last_known_eligible: or_null(self.last_known_eligible()),
        }
    }
}
