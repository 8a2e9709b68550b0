//! The memory that groups and their members take, and whether a request fits the room that is left.
//!
//! An event only notes which group it may have changed. That group is counted anew, as a whole,
//! when the sum is asked for, so no code that changes a group has to keep a counter right.
//!
//! The sizes include the copies that monitoring makes. Offsets count themselves, and the members of
//! share groups have a limit of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::group::classic::{self, ClassicGroup};
use crate::coordinator::group::consumer::ConsumerGroup;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::machine::GroupCoordinator;
use crate::coordinator::group::request::{ConsumerHeartbeat, Join, Sync};
use crate::format::group_records::ModernMember;

/// A group without members.
const GROUP_BYTES: usize = 2048;

/// The first nodes of the maps of a group that has members.
const FIRST_NODES_BYTES: usize = 8192;

/// A member with its timers.
const MEMBER_BYTES: usize = 2048;

/// An id that was given out, with its timer.
const PENDING_ID_BYTES: usize = 384;

/// A topic's or a protocol's name in a list or a set, without its text.
const NAME_BYTES: usize = 96;

/// A subscribed topic in the surveys of monitoring, without its name.
const SUBSCRIBED_TOPIC_BYTES: usize = 640;

/// A topic in a member's target and assignment.
const ASSIGNED_TOPIC_BYTES: usize = 512;

/// A partition in a target, in an assignment, in the map of owners, and in the lag history.
pub const ASSIGNED_PARTITION_BYTES: usize = 192;

/// Ids, names and assignments are also kept by timers, and by up to three surveys of monitoring.
const COPIES: usize = 4;

/// The memory of all groups.
#[derive(Default, Debug)]
pub struct GroupSizes {
    by_group: BTreeMap<Arc<str>, usize>,
    /// The sum of `by_group`.
    bytes: usize,
    /// The groups that may have changed since they were counted.
    stale: BTreeSet<String>,
}

impl GroupSizes {
    /// Notes that a group may have been created, changed or deleted.
    pub fn touch(&mut self, group: &str) {
        if !self.stale.contains(group) {
            self.stale.insert(group.to_owned());
        }
    }
}

impl GroupCoordinator {
    /// The memory of all groups, without their offsets.
    pub(super) fn count_groups(&mut self) -> usize {
        for name in std::mem::take(&mut self.sizes.stale) {
            self.sizes.bytes -= self.sizes.by_group.remove(name.as_str()).unwrap_or(0);
            if let Some((id, bytes)) = self.size_of(&name) {
                self.sizes.by_group.insert(id, bytes);
                self.sizes.bytes += bytes;
            }
        }
        self.sizes.bytes
    }

    /// Asserts that no change has escaped the count.
    #[cfg(test)]
    pub(super) fn check_sizes(&mut self) {
        let counted = self.count_groups();
        let names = self.groups.keys().chain(self.consumers.keys()).chain(self.shares.by_id.keys());
        let sizes = BTreeMap::from_iter(names.filter_map(|name| self.size_of(name)));
        assert_eq!(self.sizes.by_group, sizes);
        assert_eq!(counted, sizes.values().sum::<usize>());
    }

    /// Checks whether another group may be created.
    pub(super) fn admit_group(&mut self, name: &str) -> Result<(), GroupError> {
        if self.settings.groups_max <= self.count() || self.room.new_bytes < group_bytes(name) {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        self.sizes.touch(name);
        Ok(())
    }

    /// A member that joins again with as much metadata as before takes no memory.
    pub(super) fn admit_join(&self, join: &Join) -> Result<(), GroupError> {
        let bytes = |protocols| protocols_bytes(protocols) + subscription_bytes(protocols);
        let growth = match self.former_protocols(join) {
            Some(former) => bytes(&join.protocols).saturating_sub(bytes(former)),
            None => MEMBER_BYTES + COPIES * join.fresh_id.len() + bytes(&join.protocols),
        };
        self.admit_growth(growth)
    }

    /// Only the leader's request has assignments.
    pub(super) fn admit_sync(&self, sync: &Sync) -> Result<(), GroupError> {
        let Some(group) = self.group(&sync.identity.group) else { return Ok(()) };
        let growth = sync.assignments.iter().map(|(id, assignment)| {
            let former = group.member(id).map_or(0, |member| member.assignment.len());
            assignment.len().saturating_sub(former)
        });
        self.admit_growth(COPIES * growth.sum::<usize>())
    }

    /// The partitions that the member will get are checked when they are assigned.
    pub(super) fn admit_heartbeat(&self, beat: &ConsumerHeartbeat) -> Result<(), GroupError> {
        let group = self.consumers.get(beat.group.as_str());
        let former = group.and_then(|group| {
            group.member(&beat.member).or_else(|| group.instance(beat.instance.as_deref()?))
        });
        let texts = [&beat.instance, &beat.rack, &beat.regex].into_iter().flatten();
        let text_bytes = beat.client.id.len() + texts.map(String::len).sum::<usize>();
        let topics = beat.topics.as_deref().unwrap_or_default();
        let mut bytes = COPIES * text_bytes + names_bytes(topics);
        if former.is_none_or(|former| former.said.topics.len() < topics.len()) {
            bytes += subscribed_bytes(topics.iter().map(String::as_str));
        }
        self.admit_growth(match former {
            Some(former) => bytes.saturating_sub(said_bytes(&former.said)),
            None if beat.epoch == 0 => MEMBER_BYTES + COPIES * beat.member.len() + bytes,
            // The group refuses the unknown member, which then joins.
            None => 0,
        })
    }

    fn admit_growth(&self, bytes: usize) -> Result<(), GroupError> {
        if self.room.existing_bytes < bytes {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        Ok(())
    }

    /// The protocols of the member that a join updates or replaces.
    fn former_protocols(&self, join: &Join) -> Option<&[(String, Bytes)]> {
        let instance = join.instance.as_deref();
        if let Some(group) = self.consumers.get(join.group.as_str()) {
            let member = group.member(&join.member).or_else(|| group.instance(instance?))?;
            return Some(&member.said.classic.as_ref()?.protocols);
        }
        let group = self.group(&join.group)?;
        let of_instance = || group.member(&group.instance(instance?)?);
        Some(&group.member(&join.member).or_else(of_instance)?.protocols)
    }

    fn size_of(&self, name: &str) -> Option<(Arc<str>, usize)> {
        if let Some(group) = self.groups.get(name) {
            return Some((group.id.clone(), group_bytes(name) + classic_bytes(group)));
        }
        if let Some(group) = self.consumers.get(name) {
            return Some((group.id.clone(), group_bytes(name) + consumer_bytes(group)));
        }
        let (id, _) = self.shares.by_id.get_key_value(name)?;
        Some((id.clone(), group_bytes(name)))
    }
}

fn group_bytes(name: &str) -> usize {
    GROUP_BYTES + COPIES * name.len()
}

fn classic_bytes(group: &ClassicGroup) -> usize {
    let pending = group.pending.iter().map(|id| PENDING_ID_BYTES + 2 * id.len());
    let mut bytes = group.protocol_type.as_ref().map_or(0, String::len) + pending.sum::<usize>();
    if group.len() == 0 {
        return bytes;
    }
    // Members mostly name the same topics, which the group keeps once.
    let mut topics = subscribed_bytes(group.names().into_iter());
    for member in group.members() {
        bytes += classic_member_bytes(member);
        topics = topics.max(subscription_bytes(&member.protocols));
    }
    FIRST_NODES_BYTES + bytes + topics
}

fn classic_member_bytes(member: &classic::Member) -> usize {
    let instance = member.instance.as_ref().map_or(0, String::len);
    let copied = member.id.len() + member.client_id.len() + instance + member.assignment.len();
    MEMBER_BYTES + COPIES * copied + protocols_bytes(&member.protocols)
}

fn consumer_bytes(group: &ConsumerGroup) -> usize {
    if group.is_empty() {
        return 0;
    }
    let mut bytes = FIRST_NODES_BYTES + ASSIGNED_PARTITION_BYTES * group.targeted_partitions();
    let mut last_subscription = None;
    for member in group.members() {
        // Members mostly name the same topics, which monitoring keeps once.
        if last_subscription.replace(&member.said.topics) != Some(&member.said.topics) {
            bytes += subscribed_bytes(member.said.topics.iter().map(String::as_str));
        }
        let topics = group.target(&member.id).map_or(0, BTreeMap::len).max(member.assigned.len());
        bytes += MEMBER_BYTES + COPIES * member.id.len() + said_bytes(&member.said);
        bytes += ASSIGNED_TOPIC_BYTES * topics;
    }
    let matched = group.regexes().values().flat_map(|regex| &regex.topics);
    bytes + subscribed_bytes(matched.map(String::as_str))
}

fn said_bytes(said: &ModernMember) -> usize {
    let texts = [&said.instance, &said.rack, &said.regex].into_iter().flatten();
    let text_bytes = said.client_id.len() + texts.map(String::len).sum::<usize>();
    let protocols = said.classic.as_ref().map_or(0, |classic| protocols_bytes(&classic.protocols));
    COPIES * text_bytes + names_bytes(&said.topics) + protocols
}

fn subscribed_bytes<'a>(topics: impl Iterator<Item = &'a str>) -> usize {
    topics.map(|name| SUBSCRIBED_TOPIC_BYTES + COPIES * name.len()).sum()
}

fn names_bytes(names: &[String]) -> usize {
    names.iter().map(|name| NAME_BYTES + name.len()).sum()
}

/// The group counts the members of each protocol by its name.
fn protocols_bytes(protocols: &[(String, Bytes)]) -> usize {
    protocols.iter().map(|(name, said)| 2 * (NAME_BYTES + name.len()) + said.len()).sum()
}

/// The memory for the topics of a member's longest subscription. A consumer's metadata begins with
/// a version and the number of its topics, each of which has a length of two bytes.
fn subscription_bytes(protocols: &[(String, Bytes)]) -> usize {
    let count = |said: &Bytes| {
        let count = i32::from_be_bytes(*said.get(size_of::<i16>()..)?.first_chunk()?);
        usize::try_from(count).ok().filter(|count| *count <= said.len() / size_of::<i16>())
    };
    SUBSCRIBED_TOPIC_BYTES * protocols.iter().filter_map(|(_, said)| count(said)).max().unwrap_or(0)
}
