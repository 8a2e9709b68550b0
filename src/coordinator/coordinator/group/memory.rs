//! Estimates the memory of groups and their members, and checks that a request fits the room that
//! is left.
//!
//! An event only notes which group it may have changed. That group is counted anew, as a whole,
//! when the sum is asked for, so no code that changes a group has to keep a counter right.
//!
//! The sizes include the copies in *surveys*, the snapshots of all groups that monitoring takes.
//! The module `offsets` counts the memory of offsets, and the members of share groups have a limit
//! of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::group::classic::{self, ClassicGroup};
use crate::coordinator::group::consumer::{self, ConsumerGroup};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::machine::GroupCoordinator;
use crate::coordinator::group::request::{ConsumerHeartbeat, Join, Sync};
use crate::format::group_records::ModernMember;

/// The memory of a group without members.
const GROUP_BYTES: usize = 2048;

/// The memory of the first B-tree nodes, which a group's maps allocate for its first member.
const FIRST_NODES_BYTES: usize = 8192;

/// The memory of a member with its timers.
const MEMBER_BYTES: usize = 2048;

/// The memory of a member id that was given out but not yet used, with its timer.
const PENDING_ID_BYTES: usize = 384;

/// The memory of a topic's or a protocol's name in a list or a set, without its text.
const NAME_BYTES: usize = 96;

/// The memory of a subscribed topic in the surveys, without its name.
const SUBSCRIBED_TOPIC_BYTES: usize = 640;

/// The memory of a topic in a member's target and assignment.
const ASSIGNED_TOPIC_BYTES: usize = 512;

/// The memory of a partition in a target, an assignment, the map of owners and the lag history.
pub const ASSIGNED_PARTITION_BYTES: usize = 192;

/// The number of times that ids, names and assignments are counted. Timers and up to three surveys
/// keep copies of them.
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
    pub fn mark_stale(&mut self, group: &str) {
        if !self.stale.contains(group) {
            self.stale.insert(group.to_owned());
        }
    }
}

impl GroupCoordinator {
    /// Counts the stale groups anew, and returns the memory of all groups without their offsets.
    pub(super) fn groups_memory_bytes(&mut self) -> usize {
        for name in std::mem::take(&mut self.sizes.stale) {
            if let Some(old_bytes) = self.sizes.by_group.remove(name.as_str()) {
                self.sizes.bytes -= old_bytes;
            }
            if let Some((id, bytes)) = self.measure_group(&name) {
                self.sizes.by_group.insert(id, bytes);
                self.sizes.bytes += bytes;
            }
        }
        self.sizes.bytes
    }

    /// Asserts that no change has escaped the count.
    #[cfg(test)]
    pub(super) fn check_sizes(&mut self) {
        let counted = self.groups_memory_bytes();
        let names = self.groups.keys().chain(self.consumers.keys()).chain(self.shares.by_id.keys());
        let sizes: BTreeMap<_, _> = names.filter_map(|name| self.measure_group(name)).collect();
        assert_eq!(self.sizes.by_group, sizes);
        assert_eq!(counted, sizes.values().sum::<usize>());
    }

    /// Whether the limits apply to a group.
    pub(super) fn is_limited(&self, name: &str) -> bool {
        self.unlimited_group != Some(name)
    }

    /// Checks that another group may be created, and notes that its size has to be counted.
    pub(super) fn admit_group(&mut self, name: &str) -> Result<(), GroupError> {
        let is_full =
            self.count() >= self.settings.groups_max || group_bytes(name) > self.room.new_bytes;
        if is_full && self.is_limited(name) {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        self.sizes.mark_stale(name);
        Ok(())
    }

    /// Checks that there is memory for a JoinGroup. A member that joins again with as much metadata
    /// as before needs none.
    pub(super) fn admit_join(&self, join: &Join) -> Result<(), GroupError> {
        let bytes_of = |protocols| protocols_bytes(protocols) + subscription_bytes(protocols);
        let new_bytes = bytes_of(&join.protocols);
        let growth = match self.former_protocols(join) {
            Some(former) => new_bytes.saturating_sub(bytes_of(former)),
            None => MEMBER_BYTES + COPIES * join.fresh_id.len() + new_bytes,
        };
        self.admit_growth(growth)
    }

    /// Checks that there is memory for the assignments of a SyncGroup. Only the leader's request
    /// has any.
    pub(super) fn admit_sync(&self, sync: &Sync) -> Result<(), GroupError> {
        let Some(group) = self.classic_group(&sync.identity.group) else { return Ok(()) };
        let mut growth = 0;
        for (id, assignment) in &sync.assignments {
            let former_bytes = group.member(id).map_or(0, |member| member.assignment.len());
            growth += assignment.len().saturating_sub(former_bytes);
        }
        self.admit_growth(COPIES * growth)
    }

    /// Checks that there is memory for the member that a ConsumerGroupHeartbeat describes. The
    /// memory for the member's partitions is checked when they are assigned.
    pub(super) fn admit_heartbeat(&self, heartbeat: &ConsumerHeartbeat) -> Result<(), GroupError> {
        let group = self.consumers.get(heartbeat.group.as_str());
        let instance = heartbeat.instance.as_deref();
        let former = group.and_then(|group| find_member(group, &heartbeat.member, instance));

        let text_bytes = heartbeat.client.id.len()
            + optional_len(heartbeat.instance.as_deref())
            + optional_len(heartbeat.rack.as_deref())
            + optional_len(heartbeat.regex.as_deref());
        let topics = heartbeat.topics.as_deref().unwrap_or_default();
        let mut bytes = COPIES * text_bytes + names_bytes(topics);
        let has_more_topics =
            former.is_none_or(|former| topics.len() > former.metadata.topics.len());
        if has_more_topics {
            bytes += subscribed_topics_bytes(topics.iter().map(String::as_str));
        }

        let growth = match former {
            Some(former) => bytes.saturating_sub(metadata_bytes(&former.metadata)),
            None if heartbeat.epoch == 0 => MEMBER_BYTES + COPIES * heartbeat.member.len() + bytes,
            // The group will refuse the unknown member, which then joins with epoch 0.
            None => 0,
        };
        self.admit_growth(growth)
    }

    fn admit_growth(&self, bytes: usize) -> Result<(), GroupError> {
        if bytes > self.room.existing_bytes {
            return Err(GroupError::CoordinatorNotAvailable);
        }
        Ok(())
    }

    /// The protocols of the member that a join updates or replaces.
    fn former_protocols(&self, join: &Join) -> Option<&[(String, Bytes)]> {
        let instance = join.instance.as_deref();
        if let Some(group) = self.consumers.get(join.group.as_str()) {
            let member = find_member(group, &join.member, instance)?;
            let classic = member.metadata.classic.as_ref()?;
            return Some(&classic.protocols);
        }

        let group = self.classic_group(&join.group)?;
        if let Some(member) = group.member(&join.member) {
            return Some(&member.protocols);
        }
        let static_member_id = group.static_member_id(instance?)?;
        Some(&group.member(&static_member_id)?.protocols)
    }

    /// The id and the memory of a group of any kind, or `None` if there is no such group.
    fn measure_group(&self, name: &str) -> Option<(Arc<str>, usize)> {
        if let Some(group) = self.groups.get(name) {
            return Some((group.id.clone(), group_bytes(name) + classic_members_bytes(group)));
        }
        if let Some(group) = self.consumers.get(name) {
            return Some((group.id.clone(), group_bytes(name) + consumer_members_bytes(group)));
        }
        let (id, _) = self.shares.by_id.get_key_value(name)?;
        Some((id.clone(), group_bytes(name)))
    }
}

/// Finds a member by its id, or else by its instance id.
fn find_member<'a>(
    group: &'a ConsumerGroup,
    id: &str,
    instance: Option<&str>,
) -> Option<&'a consumer::Member> {
    group.member(id).or_else(|| group.static_member(instance?))
}

fn optional_len(text: Option<&str>) -> usize {
    text.map_or(0, str::len)
}

/// The memory of an empty group with this name.
fn group_bytes(name: &str) -> usize {
    GROUP_BYTES + COPIES * name.len()
}

/// The memory that members and pending member ids add to a classic group.
fn classic_members_bytes(group: &ClassicGroup) -> usize {
    let mut bytes = optional_len(group.protocol_type.as_deref());
    for id in &group.pending_ids {
        bytes += PENDING_ID_BYTES + 2 * id.len();
    }
    if group.len() == 0 {
        return bytes;
    }

    // Members mostly name the same topics, which the group keeps once.
    let mut topics_bytes = subscribed_topics_bytes(group.subscribed_names().into_iter());
    for member in group.members() {
        bytes += classic_member_bytes(member);
        topics_bytes = topics_bytes.max(subscription_bytes(&member.protocols));
    }
    FIRST_NODES_BYTES + bytes + topics_bytes
}

fn classic_member_bytes(member: &classic::Member) -> usize {
    let copied_bytes = member.id.len()
        + member.client_id.len()
        + optional_len(member.instance.as_deref())
        + member.assignment.len();
    MEMBER_BYTES + COPIES * copied_bytes + protocols_bytes(&member.protocols)
}

/// The memory that members add to a group with the consumer protocol.
fn consumer_members_bytes(group: &ConsumerGroup) -> usize {
    if group.is_empty() {
        return 0;
    }

    let mut bytes = FIRST_NODES_BYTES + ASSIGNED_PARTITION_BYTES * group.targeted_partitions();
    let mut previous_subscription = None;
    for member in group.members() {
        // Members mostly name the same topics, which monitoring keeps once.
        let subscription = &member.metadata.topics;
        if previous_subscription != Some(subscription) {
            bytes += subscribed_topics_bytes(subscription.iter().map(String::as_str));
        }
        previous_subscription = Some(subscription);

        let target_topics = group.target(&member.id).map_or(0, BTreeMap::len);
        bytes += MEMBER_BYTES + COPIES * member.id.len() + metadata_bytes(&member.metadata);
        bytes += ASSIGNED_TOPIC_BYTES * target_topics.max(member.assigned.len());
    }

    let matched_topics = group.regexes().values().flat_map(|regex| &regex.topics);
    bytes + subscribed_topics_bytes(matched_topics.map(String::as_str))
}

/// The memory of a member's metadata in a group with the consumer protocol.
fn metadata_bytes(metadata: &ModernMember) -> usize {
    let text_bytes = metadata.client_id.len()
        + optional_len(metadata.instance.as_deref())
        + optional_len(metadata.rack.as_deref())
        + optional_len(metadata.regex.as_deref());
    let classic_bytes =
        metadata.classic.as_ref().map_or(0, |classic| protocols_bytes(&classic.protocols));
    COPIES * text_bytes + names_bytes(&metadata.topics) + classic_bytes
}

fn subscribed_topics_bytes<'a>(names: impl Iterator<Item = &'a str>) -> usize {
    names.map(|name| SUBSCRIBED_TOPIC_BYTES + COPIES * name.len()).sum()
}

fn names_bytes(names: &[String]) -> usize {
    names.iter().map(|name| NAME_BYTES + name.len()).sum()
}

/// The memory of a member's protocols. Each name is counted twice, because the group also keeps it
/// to count the members that support the protocol.
fn protocols_bytes(protocols: &[(String, Bytes)]) -> usize {
    protocols.iter().map(|(name, metadata)| 2 * (NAME_BYTES + name.len()) + metadata.len()).sum()
}

/// The memory for the topics of a classic member's longest subscription.
fn subscription_bytes(protocols: &[(String, Bytes)]) -> usize {
    let topic_counts = protocols.iter().filter_map(|(_, metadata)| topic_count(metadata));
    SUBSCRIBED_TOPIC_BYTES * topic_counts.max().unwrap_or(0)
}

/// Reads the number of topics in a consumer's metadata, which begins with an `i16` version and that
/// number. Returns `None` if the metadata is too short to hold so many topics.
fn topic_count(metadata: &[u8]) -> Option<usize> {
    let after_version = metadata.get(size_of::<i16>()..)?;
    let count = i32::from_be_bytes(*after_version.first_chunk()?);
    let count = usize::try_from(count).ok()?;

    // Each topic takes at least the two bytes of its name's length.
    let count_max = metadata.len() / size_of::<i16>();
    (count <= count_max).then_some(count)
}
