//! The state of a group with the consumer protocol: the contents of its records, and the indexes
//! derived from them.
//!
//! A member's *target* is the set of partitions that the assignor wants it to have. A regular
//! expression is *resolved* once the topics that it matches have been looked up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::coordinator::Record;
use crate::coordinator::group::consumer::member::without_epochs;
use crate::coordinator::group::consumer::{Change, Member, MemberState, Partitions};
use crate::coordinator::group::response::{
    DescribedConsumer, DescribedConsumerGroup, to_topic_partitions,
};
use crate::coordinator::group::topics::Topics;
use crate::format::group_records::{Key, ModernMember, RegularExpression, TargetEpoch};
use crate::units::{Timestamp, TopicId};

/// The epoch of a group before its first change, which raises it (`ModernGroup` of Kafka 4.3).
const EPOCH_INITIAL: i32 = 1;

/// The circumstances in which a group's regular expressions were resolved.
#[derive(Clone, Copy, Debug)]
pub struct Resolution {
    pub time: Timestamp,
    /// The [`Topics::version`] at that time.
    pub topics_version: u64,
}

/// A group with the consumer protocol.
#[derive(Clone, Debug)]
pub struct ConsumerGroup {
    pub id: Arc<str>,
    epoch: i32,
    /// The hash of the subscribed topics, by which a change of those topics is noticed.
    hash: i64,
    /// The group epoch for which the targets were computed, and the time of that computation.
    target_epoch: TargetEpoch,
    members: BTreeMap<Arc<str>, Member>,
    /// The ids of the static members, by instance id.
    instances: BTreeMap<String, Arc<str>>,
    /// The targets by member id.
    targets: BTreeMap<Arc<str>, Partitions>,
    /// The id of the member that has each partition, or that has not given it up yet.
    owners: BTreeMap<(TopicId, i32), Arc<str>>,
    /// The resolved regular expressions, with the topics that they match.
    regexes: BTreeMap<String, RegularExpression>,
    /// The [`Topics::version`] for which `hash` is known to be right. It is not stored in the log.
    pub hashed_version: Option<u64>,
    /// The last resolution of the regular expressions. It is not stored in the log.
    pub last_resolution: Option<Resolution>,
}

impl ConsumerGroup {
    /// Creates a group that has no records yet.
    pub fn new(id: Arc<str>) -> ConsumerGroup {
        ConsumerGroup {
            id,
            epoch: EPOCH_INITIAL,
            hash: 0,
            target_epoch: TargetEpoch { epoch: 0, timestamp: Timestamp(0) },
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            targets: BTreeMap::new(),
            owners: BTreeMap::new(),
            regexes: BTreeMap::new(),
            hashed_version: None,
            last_resolution: None,
        }
    }

    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Member(id, Some(metadata)) => self.set_member_metadata(id, metadata),
            Change::Member(id, None) => self.remove_member(&id),
            Change::Epoch { epoch, hash } => {
                self.epoch = epoch;
                self.hash = hash;
            }
            Change::TargetEpoch(target_epoch) => self.target_epoch = target_epoch,
            Change::Target(id, Some(target)) => {
                self.targets.insert(id, target);
            }
            Change::Target(id, None) => {
                self.targets.remove(&id);
            }
            Change::Current(id, current) => {
                self.release_partitions(&id);
                let Some(member) = self.members.get_mut(&id) else { return };
                member.set_current(current);
                for partition in member.owned() {
                    self.owners.insert(partition, id.clone());
                }
            }
            Change::Regex(regex, Some(resolved)) => {
                self.regexes.insert(regex, resolved);
            }
            Change::Regex(regex, None) => {
                self.regexes.remove(&regex);
            }
        }
    }

    /// Applies a change that was read from the log.
    ///
    /// After compaction, a member's assignment may come before the only remaining record of the
    /// member's metadata. The member is then created with empty metadata.
    pub fn replay(&mut self, change: Change) {
        if let Change::Current(id, Some(_)) = &change
            && !self.members.contains_key(id)
        {
            self.set_member_metadata(id.clone(), ModernMember::default());
        }
        self.apply(change);
    }

    /// Replaces a member's metadata, or adds the member if it is new.
    fn set_member_metadata(&mut self, id: Arc<str>, metadata: ModernMember) {
        if let Some(instance) = &metadata.instance {
            self.instances.insert(instance.clone(), id.clone());
        }
        if let Some(member) = self.members.get_mut(&id) {
            member.metadata = metadata;
        } else {
            self.members.insert(id.clone(), Member::new(id, metadata));
        }
    }

    fn remove_member(&mut self, id: &str) {
        self.release_partitions(id);
        let Some(member) = self.members.remove(id) else { return };
        if let Some(instance) = &member.metadata.instance
            && self.instances.get(instance).is_some_and(|holder| holder.as_ref() == id)
        {
            self.instances.remove(instance);
        }
    }

    /// Removes a member from `owners`.
    fn release_partitions(&mut self, id: &str) {
        let Some(member) = self.members.get(id) else { return };
        for partition in member.owned() {
            if self.owners.get(&partition).is_some_and(|owner| owner.as_ref() == id) {
                self.owners.remove(&partition);
            }
        }
    }

    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    pub fn hash(&self) -> i64 {
        self.hash
    }

    pub fn target_epoch(&self) -> TargetEpoch {
        self.target_epoch
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn member(&self, id: &str) -> Option<&Member> {
        self.members.get(id)
    }

    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub fn member_ids(&self) -> Vec<Arc<str>> {
        self.members.keys().cloned().collect()
    }

    /// The member that has this instance id.
    pub fn static_member(&self, instance: &str) -> Option<&Member> {
        self.instances.get(instance).and_then(|id| self.members.get(id))
    }

    pub fn target(&self, member_id: &str) -> Option<&Partitions> {
        self.targets.get(member_id)
    }

    /// The number of partitions in all targets.
    pub fn targeted_partitions(&self) -> usize {
        self.targets.values().flat_map(BTreeMap::values).map(BTreeSet::len).sum()
    }

    /// The resolved regular expressions.
    pub fn regexes(&self) -> &BTreeMap<String, RegularExpression> {
        &self.regexes
    }

    /// Whether a regular expression is still resolved although no member subscribes by it.
    pub fn is_regex_obsolete(&self, regex: &str) -> bool {
        self.regexes.contains_key(regex)
            && !self.members().any(|member| member.regex() == Some(regex))
    }

    /// Whether a member other than `member_id` owns the partition.
    pub fn has_other_owner(&self, partition: (TopicId, i32), member_id: &str) -> bool {
        self.owners.get(&partition).is_some_and(|owner| owner.as_ref() != member_id)
    }

    /// The ids of the existing topics that a member subscribes to. A regular expression that is not
    /// resolved yet matches none.
    pub fn subscribed_topic_ids(&self, member: &Member, topics: &dyn Topics) -> BTreeSet<TopicId> {
        let resolved = member.regex().and_then(|regex| self.regexes.get(regex));
        let matched_names = resolved.into_iter().flat_map(|resolved| &resolved.topics);
        let names = member.metadata.topics.iter().chain(matched_names);
        names.filter_map(|name| topics.by_name(name)).map(|(id, _)| id).collect()
    }

    /// The names of the topics that any member subscribes to, by name or by a regular expression.
    pub fn subscribed_names(&self) -> BTreeSet<&str> {
        let listed_names = self.members().flat_map(|member| &member.metadata.topics);
        let matched_names = self.regexes.values().flat_map(|resolved| &resolved.topics);
        listed_names.chain(matched_names).map(String::as_str).collect()
    }

    /// Whether any member subscribes to the topic.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        let has_topic = |names: &[String]| names.iter().any(|name| name == topic);
        self.members().any(|member| has_topic(&member.metadata.topics))
            || self.regexes.values().any(|resolved| has_topic(&resolved.topics))
    }

    /// Kafka's name for the group's state.
    pub fn state(&self) -> &'static str {
        let target_epoch = self.target_epoch.epoch;
        let has_reached_target =
            |member: &Member| member.state == MemberState::Stable && member.epoch == target_epoch;
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > target_epoch {
            "Assigning"
        } else if self.members().all(has_reached_target) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// The assignor that most members prefer, or `None` if no member has a preference.
    pub fn preferred_assignor(&self) -> Option<&str> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for assignor in self.members().filter_map(|member| member.metadata.assignor.as_deref()) {
            *votes.entry(assignor).or_default() += 1;
        }
        votes.into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| name)
    }

    /// The tombstones of all the group's records. They are ordered so that the log can be loaded
    /// after a crash has left only a prefix of them.
    pub fn tombstones(&self) -> Vec<Record> {
        let tombstone = |key: Key| Record { key: key.encode(), value: None };
        let mut records = Vec::new();
        for id in self.members.keys() {
            records.push(Change::Current(id.clone(), None).record(&self.id));
            records.push(Change::Target(id.clone(), None).record(&self.id));
        }
        records.push(tombstone(Key::TargetEpoch(self.id.to_string())));
        for id in self.members.keys() {
            records.push(Change::Member(id.clone(), None).record(&self.id));
        }
        for regex in self.regexes.keys() {
            records.push(Change::Regex(regex.clone(), None).record(&self.id));
        }
        records.push(tombstone(Key::PartitionMetadata(self.id.to_string())));
        records.push(tombstone(Key::ModernGroup(self.id.to_string())));
        records
    }

    /// Describes the group for ConsumerGroupDescribe.
    pub fn describe(&self, default_assignor: &str) -> DescribedConsumerGroup {
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch,
            target_epoch: self.target_epoch.epoch,
            assignor: self.preferred_assignor().unwrap_or(default_assignor).to_owned(),
            members: self.members().map(|member| self.describe_member(member)).collect(),
        }
    }

    fn describe_member(&self, member: &Member) -> DescribedConsumer {
        let mut owned = without_epochs(&member.assigned);
        for (topic, revoking) in without_epochs(&member.revoking) {
            owned.entry(topic).or_default().extend(revoking);
        }
        DescribedConsumer {
            id: member.id.to_string(),
            said: member.metadata.clone(),
            epoch: member.epoch,
            assignment: to_topic_partitions(&owned),
            target: self.target(&member.id).map(to_topic_partitions).unwrap_or_default(),
        }
    }

    /// Asserts that the indexes, the targets and the regular expressions agree with the members.
    #[cfg(test)]
    pub fn check(&self) {
        let mut owners = BTreeMap::new();
        let mut instances = BTreeMap::new();
        for member in self.members() {
            for partition in member.owned() {
                let other_owner = owners.insert(partition, member.id.clone());
                assert_eq!(other_owner, None, "{partition:?} belongs to one member: {self:?}");
            }
            if let Some(instance) = &member.metadata.instance {
                instances.insert(instance.clone(), member.id.clone());
            }
        }
        assert_eq!(self.owners, owners);
        assert_eq!(self.instances, instances);

        assert!(self.targets.keys().all(|id| self.members.contains_key(id)), "{self:?}");
        let used_regexes: BTreeSet<&str> = self.members().filter_map(Member::regex).collect();
        assert!(self.regexes.keys().all(|regex| used_regexes.contains(regex.as_str())), "{self:?}");
    }
}
