//! Snapshots of how far the groups have read, from which monitoring computes their lag.
//!
//! Taking a snapshot changes no group, and does not wait until any record is durable.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use crate::coordinator::group::classic::{self, ClassicGroup};
use crate::coordinator::group::consumer::{self, ConsumerGroup};
use crate::coordinator::group::machine::GroupCoordinator;
use crate::coordinator::group::share::ShareMember;
use crate::coordinator::share::ShareKey;
use crate::format::consumer_protocol::{Assignment, NamedPartitions};
use crate::units::{Offset, PartitionId, Timestamp};

/// A snapshot of a group's members and committed offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Progress {
    /// The group's name.
    pub group: Arc<str>,
    /// Kafka's name for the group's state.
    pub state: &'static str,
    /// The number of members.
    pub members: usize,
    /// The number of members that the group may have.
    pub members_max: usize,
    /// The number of offsets that count against the group's limit.
    pub offsets: usize,
    /// The topics in which the group has offsets, or to which it subscribes.
    pub topics: Vec<TopicProgress>,
    /// The group's generation or epoch.
    pub epoch: i32,
    /// The members.
    pub readers: Vec<MemberProgress>,
    /// Whether this is a share group, whose start offsets stand in for committed offsets.
    pub is_share: bool,
}

/// A snapshot of a share group's members and partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareProgress {
    /// The group's id.
    pub group: Arc<str>,
    /// `Empty` or `Stable`.
    pub state: &'static str,
    /// The group epoch.
    pub epoch: i32,
    /// The number of members that the group may have.
    pub members_max: usize,
    /// The members.
    pub readers: Vec<MemberProgress>,
    /// The initialized partitions, in ascending order.
    pub partitions: Vec<ShareKey>,
    /// The added partitions that have no state yet and start at offset 0, in ascending order.
    pub added: Vec<ShareKey>,
}

/// A member and the partitions that it reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberProgress {
    /// The member id.
    pub id: Arc<str>,
    /// The client's `client.id`.
    pub client_id: String,
    /// The client's address.
    pub host: String,
    /// The member's partitions. The list is empty unless the member is a consumer.
    pub assigned: NamedPartitions,
}

/// A group's progress in one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicProgress {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Whether a member subscribes to the topic.
    pub is_subscribed: bool,
    /// The committed offsets, in the order of the partitions.
    pub committed: Vec<(PartitionId, Offset)>,
    /// The time of the last commit for each entry of `committed`. Empty in a share group.
    pub committed_at: Vec<Timestamp>,
    /// The number of finished offsets after each entry of `committed`. Empty in a consumer group.
    pub done: Vec<u32>,
    /// The partitions whose state a share coordinator has not returned, in ascending order.
    pub unanswered: Vec<PartitionId>,
}

/// An offset as a coordinator found it in its log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoadedOffset {
    /// The group's name.
    pub group: Arc<str>,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's number.
    pub partition: PartitionId,
    /// The committed offset.
    pub offset: Offset,
    /// The time of the commit.
    pub committed_at: Timestamp,
}

impl GroupCoordinator {
    /// Returns the offsets as they were loaded, without later commits. Further calls return `None`.
    pub fn take_loaded(&self) -> Option<Vec<LoadedOffset>> {
        self.loaded_offsets.take()
    }

    /// Copies the present offsets for [`GroupCoordinator::take_loaded`].
    pub(super) fn save_loaded_offsets(&mut self) {
        let mut loaded = Vec::new();
        for (group, (topic, number), committed) in self.offsets.all() {
            let Ok(number) = u32::try_from(*number) else { continue };
            let Some(offset) = Offset::from_wire(committed.offset) else { continue };
            loaded.push(LoadedOffset {
                group: group.clone(),
                topic: topic.clone(),
                partition: PartitionId(number),
                offset,
                committed_at: committed.commit_timestamp,
            });
        }
        self.loaded_offsets.replace(Some(loaded));
    }

    /// The first group of either protocol whose name sorts after `name`. The caller can thus visit
    /// all groups, and pause between any two of them.
    pub fn progress_after(&self, name: Option<&str>) -> Option<Progress> {
        let classic = self.groups.range::<str, _>(names_after(name)).next();
        let consumer = self.consumers.range::<str, _>(names_after(name)).next();
        match (classic, consumer) {
            (Some((classic_id, _)), Some((consumer_id, group))) if consumer_id < classic_id => {
                Some(self.consumer_group_progress(group))
            }
            (Some((_, group)), _) => Some(self.classic_group_progress(group)),
            (None, Some((_, group))) => Some(self.consumer_group_progress(group)),
            (None, None) => None,
        }
    }

    /// The first share group whose name sorts after `name`.
    pub fn share_progress_after(&self, name: Option<&str>) -> Option<ShareProgress> {
        let (id, group) = self.shares.by_id.range::<str, _>(names_after(name)).next()?;
        let readers = group
            .members
            .iter()
            .map(|(member_id, member)| self.share_member_progress(member_id, member));
        Some(ShareProgress {
            group: id.clone(),
            state: group.state(),
            epoch: group.epoch,
            members_max: self.shares.limits.members_max,
            readers: readers.collect(),
            partitions: group.partitions(&*self.topics),
            added: group.added_partitions(&*self.topics),
        })
    }

    fn classic_group_progress(&self, group: &ClassicGroup) -> Progress {
        Progress {
            group: group.id.clone(),
            state: group.state().name(),
            members: group.len(),
            members_max: self.settings.members_max,
            offsets: self.offsets.count(&group.id),
            topics: self.topics_progress(&group.id, group.subscribed_names()),
            epoch: group.generation,
            readers: group.members().map(|member| classic_member_progress(group, member)).collect(),
            is_share: false,
        }
    }

    fn consumer_group_progress(&self, group: &ConsumerGroup) -> Progress {
        Progress {
            group: group.id.clone(),
            state: group.state(),
            members: group.len(),
            members_max: self.settings.consumer.members_max,
            offsets: self.offsets.count(&group.id),
            topics: self.topics_progress(&group.id, group.subscribed_names()),
            epoch: group.epoch(),
            readers: group.members().map(|member| self.consumer_member_progress(member)).collect(),
            is_share: false,
        }
    }

    /// Lists the topics in which a group has offsets, followed by its other subscribed topics.
    fn topics_progress(&self, group: &str, mut subscribed: BTreeSet<&str>) -> Vec<TopicProgress> {
        let mut topics: Vec<TopicProgress> = Vec::new();
        for ((topic, number), committed) in self.offsets.of_group(group) {
            let is_next_topic = topics.last().is_none_or(|last| last.topic != *topic);
            if is_next_topic {
                let is_subscribed = subscribed.remove(topic.as_ref());
                topics.push(topic_without_offsets(topic.clone(), is_subscribed));
            }

            let Ok(number) = u32::try_from(*number) else { continue };
            // Clients commit -1 to say that they have no offset.
            let Some(offset) = Offset::from_wire(committed.offset) else { continue };
            let progress = topics.last_mut().expect("just pushed");
            progress.committed.push((PartitionId(number), offset));
            progress.committed_at.push(committed.commit_timestamp);
        }

        let is_subscribed = true;
        for topic in subscribed {
            topics.push(topic_without_offsets(topic.into(), is_subscribed));
        }
        topics
    }

    fn consumer_member_progress(&self, member: &consumer::Member) -> MemberProgress {
        let mut assigned = NamedPartitions::new();
        for (topic_id, partitions) in member.assigned.iter().chain(&member.revoking) {
            if let Some((name, _)) = self.topics.by_id(*topic_id) {
                assigned.push((name.to_owned(), partitions.keys().copied().collect()));
            }
        }
        MemberProgress {
            id: member.id.clone(),
            client_id: member.metadata.client_id.clone(),
            host: member.metadata.client_host.clone(),
            assigned,
        }
    }

    fn share_member_progress(&self, id: &Arc<str>, member: &ShareMember) -> MemberProgress {
        let mut assigned = NamedPartitions::new();
        for (topic_id, partitions) in &member.current.assigned {
            if let Some((name, _)) = self.topics.by_id(*topic_id) {
                assigned.push((name.to_owned(), partitions.clone()));
            }
        }
        MemberProgress {
            id: id.clone(),
            client_id: member.subscription.client_id.clone(),
            host: member.subscription.client_host.clone(),
            assigned,
        }
    }
}

/// The range of the names that sort after `name`, or of all names if it is `None`.
fn names_after(name: Option<&str>) -> (Bound<&str>, Bound<&str>) {
    (name.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

fn topic_without_offsets(topic: Arc<str>, is_subscribed: bool) -> TopicProgress {
    TopicProgress {
        topic,
        is_subscribed,
        committed: Vec::new(),
        committed_at: Vec::new(),
        done: Vec::new(),
        unanswered: Vec::new(),
    }
}

fn classic_member_progress(group: &ClassicGroup, member: &classic::Member) -> MemberProgress {
    let assigned = if group.is_consumer()
        && let Ok(assignment) = Assignment::decode(&member.assignment)
    {
        assignment.partitions
    } else {
        NamedPartitions::new()
    };
    MemberProgress {
        id: member.id.clone(),
        client_id: member.client_id.clone(),
        host: member.client_host.clone(),
        assigned,
    }
}
