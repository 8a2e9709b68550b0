//! How far the groups have read, for monitoring. Looking changes nothing and waits for no record.

use std::ops::Bound;
use std::sync::Arc;

use crate::coordinator::group::machine::GroupCoordinator;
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
        let new = |topic, is_subscribed| TopicProgress { topic, is_subscribed, committed: vec![] };
        for ((topic, number), committed) in self.offsets.of_group(id) {
            if topics.last().is_none_or(|last| last.topic != *topic) {
                topics.push(new(topic.clone(), subscribed.remove(&**topic)));
            }
            // Clients commit -1 for "none".
            let offset = Offset::from_wire(committed.offset);
            let entry = u32::try_from(*number).ok().map(PartitionId).zip(offset);
            topics.last_mut().expect("just pushed").committed.extend(entry);
        }
        topics.extend(subscribed.into_iter().map(|topic| new(topic.into(), true)));
        let members_max = match consumer {
            Some(_) => self.settings.consumer.members_max,
            None => self.settings.members_max,
        };
        let offsets = self.offsets.count(id);
        Some(Progress { group: id.clone(), state, members, members_max, offsets, topics })
    }
}
