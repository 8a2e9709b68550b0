//! The changes of a group with the consumer protocol. Each change is one record in the log.

use std::sync::Arc;

use crate::coordinator::Record;
use crate::coordinator::group::consumer::Partitions;
use crate::format::group_records::{
    CurrentAssignment, Key, ModernMember, RegularExpression, TargetEpoch, TopicPartitions,
    encode_group, encode_target,
};

/// One change of a group. `None` deletes the value, and is written as a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Sets the metadata of the member with this id, which includes its subscription.
    Member(Arc<str>, Option<ModernMember>),
    /// Sets the group epoch, and the hash of the topics that the group subscribes to.
    Epoch { epoch: i32, hash: i64 },
    /// Sets the epoch for which the target assignment was computed.
    TargetEpoch(TargetEpoch),
    /// Sets the partitions that the member with this id should eventually have.
    Target(Arc<str>, Option<Partitions>),
    /// Sets the epoch and the present partitions of the member with this id.
    Current(Arc<str>, Option<CurrentAssignment>),
    /// Sets the topics that this regular expression matches.
    Regex(String, Option<RegularExpression>),
}

impl Change {
    /// Encodes the change as a record of `group`.
    pub fn record(&self, group: &str) -> Record {
        let group = group.to_owned();
        match self {
            Change::Member(member, metadata) => Record {
                key: Key::Member(group, member.to_string()).encode(),
                value: metadata.as_ref().map(ModernMember::encode),
            },
            Change::Epoch { epoch, hash } => Record {
                key: Key::ModernGroup(group).encode(),
                value: Some(encode_group(*epoch, *hash)),
            },
            Change::TargetEpoch(target_epoch) => {
                Record { key: Key::TargetEpoch(group).encode(), value: Some(target_epoch.encode()) }
            }
            Change::Target(member, target) => Record {
                key: Key::Target(group, member.to_string()).encode(),
                value: target.as_ref().map(|target| encode_target(&target_to_record(target))),
            },
            Change::Current(member, current) => Record {
                key: Key::Current(group, member.to_string()).encode(),
                value: current.as_ref().map(CurrentAssignment::encode),
            },
            Change::Regex(regex, resolved) => Record {
                key: Key::RegularExpression(group, regex.clone()).encode(),
                value: resolved.as_ref().map(RegularExpression::encode),
            },
        }
    }
}

/// Converts a member's target to the list that its record has.
fn target_to_record(target: &Partitions) -> Vec<TopicPartitions> {
    let topics = target.iter().map(|(topic, partitions)| TopicPartitions {
        topic_id: *topic,
        partitions: partitions.iter().copied().collect(),
        epochs: Vec::new(),
    });
    topics.collect()
}

/// Converts the list in a record to a member's target. Topics without partitions are left out.
pub fn target_from_record(topics: Vec<TopicPartitions>) -> Partitions {
    topics
        .into_iter()
        .filter(|topic| !topic.partitions.is_empty())
        .map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()))
        .collect()
}
