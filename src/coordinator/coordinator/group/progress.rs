//! How far the groups have read, for monitoring. Looking changes nothing and waits for no record.

use std::ops::Bound;
use std::sync::Arc;

use crate::coordinator::group::classic::{self, ClassicGroup};
use crate::coordinator::group::consumer;
use crate::coordinator::group::machine::GroupCoordinator;
use crate::coordinator::share::ShareKey;
use crate::format::consumer_protocol::{Assignment, NamedPartitions};
use crate::units::{Offset, PartitionId, Timestamp};

/// A copy of what the lag of a group follows from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Progress {
    /// Its name.
    pub group: Arc<str>,
    /// Kafka's word for what it is doing.
    pub state: &'static str,
    /// How many members it has.
    pub members: usize,
    /// How many it may have.
    pub members_max: usize,
    /// How many of its offsets count against their limit.
    pub offsets: usize,
    /// The topics that it has offsets of or subscribes to.
    pub topics: Vec<TopicProgress>,
    /// Its generation or epoch.
    pub epoch: i32,
    /// Its members.
    pub readers: Vec<MemberProgress>,
    /// Whether it is a share group, whose start offsets stand in for committed offsets.
    pub is_share: bool,
}

/// A copy of a share group's members and partitions.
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

/// A member and what it reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberProgress {
    /// The id that it has in the group.
    pub id: Arc<str>,
    /// As its client calls itself.
    pub client_id: String,
    /// Where it comes from.
    pub host: String,
    /// Nothing unless it is a consumer.
    pub assigned: NamedPartitions,
}

/// A group in one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicProgress {
    /// The topic's name.
    pub topic: Arc<str>,
    /// Whether a member reads it.
    pub is_subscribed: bool,
    /// In the order of the partitions.
    pub committed: Vec<(PartitionId, Offset)>,
    /// When each of those was last committed. Empty in a share group.
    pub committed_at: Vec<Timestamp>,
    /// The number of finished offsets after each of those. Empty in a consumer group.
    pub done: Vec<u32>,
    /// The partitions whose state a share coordinator has not given, in ascending order.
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
    /// What was committed.
    pub offset: Offset,
    /// And when.
    pub committed_at: Timestamp,
}

impl GroupCoordinator {
    /// The offsets as they were loaded, whatever has been committed since; only once.
    pub fn take_loaded(&self) -> Option<Vec<LoadedOffset>> {
        self.loaded.take()
    }

    pub(super) fn keep_loaded(&mut self) {
        let offsets = self.offsets.all().filter_map(|(group, (topic, number), committed)| {
            Some(LoadedOffset {
                group: group.clone(),
                topic: topic.clone(),
                partition: PartitionId(u32::try_from(*number).ok()?),
                offset: Offset::from_wire(committed.offset)?,
                committed_at: committed.commit_timestamp,
            })
        });
        self.loaded.replace(Some(offsets.collect()));
    }

    /// The first group whose name comes after this one: a walk may pause between two groups.
    pub fn progress_after(&self, name: Option<&str>) -> Option<Progress> {
        let rest = (name.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let classic = self.groups.range::<str, _>(rest).next();
        let consumer = self.consumers.range::<str, _>(rest).next();
        let consumer = consumer.filter(|(id, _)| classic.is_none_or(|(other, _)| *id < other));
        let (id, state, members, mut subscribed) = match (consumer, classic) {
            (Some((id, it)), _) => (id, it.state(), it.len(), it.names()),
            (None, Some((id, it))) => (id, it.state().name(), it.len(), it.names()),
            (None, None) => return None,
        };
        let mut topics: Vec<TopicProgress> = Vec::new();
        let new = |topic, is_subscribed| TopicProgress {
            topic,
            is_subscribed,
            committed: vec![],
            committed_at: vec![],
            done: vec![],
            unanswered: vec![],
        };
        for ((topic, number), committed) in self.offsets.of_group(id) {
            if topics.last().is_none_or(|last| last.topic != *topic) {
                topics.push(new(topic.clone(), subscribed.remove(&**topic)));
            }
            // Clients commit -1 for "none".
            let offset = Offset::from_wire(committed.offset);
            let entry = u32::try_from(*number).ok().map(PartitionId).zip(offset);
            let last = topics.last_mut().expect("just pushed");
            last.committed.extend(entry);
            last.committed_at.extend(entry.map(|_| committed.commit_timestamp));
        }
        topics.extend(subscribed.into_iter().map(|topic| new(topic.into(), true)));
        let members_max = match consumer {
            Some(_) => self.settings.consumer.members_max,
            None => self.settings.members_max,
        };
        let offsets = self.offsets.count(id);
        let (epoch, readers) = match (consumer, classic) {
            (Some((_, it)), _) => (it.epoch(), it.members().map(|it| self.of_modern(it)).collect()),
            (None, Some((_, it))) => (it.generation, of_classic(it)),
            (None, None) => return None,
        };
        let group = id.clone();
        Some(Progress {
            group,
            state,
            members,
            members_max,
            offsets,
            topics,
            epoch,
            readers,
            is_share: false,
        })
    }

    /// The first share group whose name comes after this one.
    pub fn share_progress_after(&self, name: Option<&str>) -> Option<ShareProgress> {
        let rest = (name.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let (id, group) = self.shares.by_id.range::<str, _>(rest).next()?;
        let readers = group.members.iter().map(|(id, member)| {
            let assigned = member.current.assigned.iter().filter_map(|(id, partitions)| {
                Some((self.topics.by_id(*id)?.0.to_owned(), partitions.clone()))
            });
            MemberProgress {
                id: id.clone(),
                client_id: member.subscription.client_id.clone(),
                host: member.subscription.client_host.clone(),
                assigned: assigned.collect(),
            }
        });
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

    fn of_modern(&self, member: &consumer::Member) -> MemberProgress {
        let assigned = member.assigned.iter().chain(&member.revoking).filter_map(|(id, held)| {
            Some((self.topics.by_id(*id)?.0.to_owned(), held.keys().copied().collect()))
        });
        MemberProgress {
            id: member.id.clone(),
            client_id: member.said.client_id.clone(),
            host: member.said.client_host.clone(),
            assigned: assigned.collect(),
        }
    }
}

fn of_classic(group: &ClassicGroup) -> Vec<MemberProgress> {
    let copy = |member: &classic::Member| {
        let assignment = group.is_consumer().then(|| Assignment::decode(&member.assignment).ok());
        MemberProgress {
            id: member.id.clone(),
            client_id: member.client_id.clone(),
            host: member.client_host.clone(),
            assigned: assignment.flatten().map(|it| it.partitions).unwrap_or_default(),
        }
    };
    group.members().map(copy).collect()
}
