//! The state of one share group, which is built by applying its records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::coordinator::Record;
use crate::coordinator::group::share::DescribedShareGroup;
use crate::coordinator::group::share::tasks::RunningTask;
use crate::coordinator::group::topics::Topics;
use crate::coordinator::share::ShareKey;
use crate::format::group_records::{
    ShareAssignment, ShareCurrent, ShareGroupRecord, ShareSubscription, ShareTopic,
};
use crate::units::{PartitionId, TopicId};

/// The group epoch and the target epoch of a group that has no record of them, as in Kafka.
pub const FIRST_EPOCH: i32 = 1;

/// The tombstones of a group without members. Kafka fails to load them in another order.
pub const TOMBSTONES: [ShareGroupRecord; 3] = [
    ShareGroupRecord::TargetEpoch(None),
    ShareGroupRecord::Topics(None),
    ShareGroupRecord::Epoch(None),
];

/// A member of a share group.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ShareMember {
    /// The member's client and topics.
    pub subscription: ShareSubscription,
    /// The assignment that the member gets with its next heartbeat.
    pub target: Option<ShareAssignment>,
    /// The epoch and the assignment that were last sent to the member.
    pub current: ShareCurrent,
}

#[derive(Debug)]
pub struct ShareGroup {
    pub id: Arc<str>,
    /// Whether the log has the group. Otherwise it is dropped at the end of the event.
    pub is_stored: bool,
    pub epoch: i32,
    /// The hash of the subscribed topics, by which a change of those topics is noticed.
    pub hash: i64,
    /// The group epoch for which the members' targets were computed.
    pub target_epoch: i32,
    pub members: BTreeMap<Arc<str>, ShareMember>,
    /// The topics for which the share coordinator has state, or is creating or deleting it.
    pub topics: BTreeMap<TopicId, ShareTopic>,
    /// The [`Topics::version`] for which the targets are known to be right.
    pub assigned_version: Option<u64>,
    /// The call to the share coordinator that is in flight. There is at most one.
    pub running: Option<RunningTask>,
    /// The number of tasks that have failed in a row.
    pub failures: u32,
    /// The bytes that the group counts for in the shard's budget.
    pub charged_bytes: usize,
}

impl ShareGroup {
    pub fn new(id: Arc<str>) -> ShareGroup {
        ShareGroup {
            id,
            is_stored: false,
            epoch: FIRST_EPOCH,
            hash: 0,
            target_epoch: FIRST_EPOCH,
            members: BTreeMap::new(),
            topics: BTreeMap::new(),
            assigned_version: None,
            running: None,
            failures: 0,
            charged_bytes: 0,
        }
    }

    /// Applies a record. After compaction any record may be the first of its group or member.
    pub fn apply(&mut self, record: ShareGroupRecord) {
        self.is_stored = true;
        match record {
            ShareGroupRecord::Member(id, Some(subscription)) => {
                self.member_or_default(id).subscription = subscription;
            }
            ShareGroupRecord::Member(id, None) => {
                self.members.remove(&id);
            }
            ShareGroupRecord::Epoch(Some(value)) => {
                self.epoch = value.epoch;
                self.hash = value.hash;
            }
            ShareGroupRecord::Epoch(None) => self.is_stored = false,
            ShareGroupRecord::TargetEpoch(target) => {
                self.target_epoch = target.map_or(FIRST_EPOCH, |target| target.epoch);
            }
            // A tombstone must not create the member.
            ShareGroupRecord::Target(id, None) | ShareGroupRecord::Current(id, None)
                if !self.members.contains_key(&id) => {}
            ShareGroupRecord::Target(id, target) => self.member_or_default(id).target = target,
            ShareGroupRecord::Current(id, current) => {
                self.member_or_default(id).current = current.unwrap_or_default();
            }
            ShareGroupRecord::Topics(topics) => self.topics = topics.unwrap_or_default(),
        }
    }

    fn member_or_default(&mut self, id: Arc<str>) -> &mut ShareMember {
        self.members.entry(id).or_default()
    }

    pub fn encode(&self, record: &ShareGroupRecord) -> Record {
        Record { key: record.key(&self.id), value: record.value() }
    }

    /// Kafka's name for the group's state.
    pub fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    /// The names of the topics that any member subscribes to.
    pub fn subscribed_names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        for member in self.members.values() {
            names.extend(member.subscription.topics.iter().map(String::as_str));
        }
        names
    }

    /// The key under which the share coordinator stores this group's state for a partition.
    pub fn key(&self, topic: TopicId, partition: i32) -> ShareKey {
        let partition = PartitionId(partition.cast_unsigned());
        ShareKey { group: self.id.clone(), topic, partition }
    }

    /// The initialized partitions that still exist.
    pub fn partitions(&self, topics: &dyn Topics) -> Vec<ShareKey> {
        let mut keys = Vec::new();
        for (id, topic) in &self.topics {
            let Some((_, count)) = topics.by_id(*id) else { continue };
            let existing = topic.initialized.range(0..count.cast_signed());
            keys.extend(existing.map(|partition| self.key(*id, *partition)));
        }
        keys
    }

    /// The partitions that were added to the group's topics, and that have no state because no
    /// member subscribes to them. The group will read them from offset 0.
    pub fn added_partitions(&self, topics: &dyn Topics) -> Vec<ShareKey> {
        let mut keys = Vec::new();
        // A group that Kafka has created by a reset lists only the partitions that were reset.
        if self.epoch == FIRST_EPOCH {
            return keys;
        }
        let subscribed = self.subscribed_names();
        for (id, topic) in &self.topics {
            let Some((name, count)) = topics.by_id(*id) else { continue };
            if topic.is_deleting || subscribed.contains(name) {
                continue;
            }
            for index in 0..count.cast_signed() {
                if !topic.initialized.contains(&index) && !topic.initializing.contains(&index) {
                    keys.push(self.key(*id, index));
                }
            }
        }
        keys
    }

    pub fn describe(&self) -> DescribedShareGroup {
        DescribedShareGroup {
            state: self.state(),
            epoch: self.epoch,
            target_epoch: self.target_epoch,
            members: self.members.clone(),
        }
    }
}

/// The tombstones of a member. Kafka fails to load them in another order.
pub fn member_tombstones(id: &Arc<str>) -> [ShareGroupRecord; 3] {
    [
        ShareGroupRecord::Current(id.clone(), None),
        ShareGroupRecord::Target(id.clone(), None),
        ShareGroupRecord::Member(id.clone(), None),
    ]
}
