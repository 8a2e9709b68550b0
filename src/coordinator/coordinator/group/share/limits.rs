//! The limits on the growth of share groups. A group that already exceeds one keeps what it has.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::settings::GroupSettings;
use crate::coordinator::group::share::group::ShareGroup;
use crate::format::group_records::{ShareSubscription, ShareTopic};
use crate::units::{TopicId, usize_of};

/// The limit on the members of all share groups on a shard, unless the memory budget allows fewer.
pub const SHARE_MEMBERS_MAX: usize = 1_000_000;

/// The memory that a member counts for at least.
pub const MEMBER_BYTES: usize = 2048;

/// The memory of a topic in a group, or in a member's subscription and assignments.
const TOPIC_BYTES: usize = 256;

/// The memory of a partition in the group's sets and assignments.
const PARTITION_BYTES: usize = 24;

/// An upper bound on the size of a batch with one record, without the group's id and its topics.
const BATCH_OVERHEAD_BYTES: usize = 256;

/// An upper bound on the size of a topic's entry in a record, without its name and partitions.
const ENTRY_OVERHEAD_BYTES: usize = 24;

pub const TOO_MANY_MEMBERS: GroupError =
    GroupError::ShareLimit("the share group is full; raise group.share.max.size");
const TOO_MANY_PARTITIONS: GroupError = GroupError::ShareLimit(
    "the share group would have too many partitions; raise uringlog.group.offsets.max",
);
const TOO_MANY_TOPICS: GroupError = GroupError::ShareLimit(
    "the share group's topics do not fit a record; raise max.message.bytes of __consumer_offsets",
);
const NO_MEMORY: GroupError = GroupError::ShareLimit(
    "share groups have used up their part of the memory budget; raise uringlog.memory.bytes.max",
);

/// The limits of the share groups on one shard.
#[derive(Clone, Debug)]
pub struct ShareLimits {
    /// `group.share.max.size`.
    pub members_max: usize,
    /// The memory for the members and topics of all groups.
    pub bytes_max: usize,
    /// The memory in use. The shard's coordinators share the counter, because an equal part for
    /// each would be too small for one large group.
    pub used_bytes: Arc<AtomicUsize>,
}

impl ShareLimits {
    /// Charges the group's present size to the budget, in place of its earlier charge.
    pub(super) fn charge(&self, group: &mut ShareGroup) {
        self.release(group);
        let mut bytes = group.id.len();
        for member in group.members.values() {
            bytes += member_bytes(&member.subscription);
        }
        for topic in group.topics.values() {
            bytes += topic_bytes(&topic.name, partition_count(topic));
        }
        group.charged_bytes = bytes;
        self.used_bytes.fetch_add(group.charged_bytes, Ordering::Relaxed);
    }

    /// Returns the group's charge to the budget.
    pub(super) fn release(&self, group: &mut ShareGroup) {
        self.used_bytes.fetch_sub(group.charged_bytes, Ordering::Relaxed);
        group.charged_bytes = 0;
    }
}

/// The amounts by which a group may still grow.
pub struct Headroom<'a> {
    group: &'a ShareGroup,
    memory_bytes: usize,
    /// The bytes by which the record that lists the group's topics may grow.
    record_bytes: usize,
    partitions: usize,
}

impl<'a> Headroom<'a> {
    pub fn of(
        group: &'a ShareGroup,
        settings: &GroupSettings,
        limits: &ShareLimits,
        room_bytes: usize,
    ) -> Self {
        let mut record_bytes = BATCH_OVERHEAD_BYTES + group.id.len();
        let mut partitions = 0;
        for topic in group.topics.values() {
            record_bytes += entry_bytes(&topic.name, partition_count(topic));
            partitions += partition_count(topic);
        }
        let used_bytes = limits.used_bytes.load(Ordering::Relaxed);
        Headroom {
            group,
            memory_bytes: limits.bytes_max.saturating_sub(used_bytes).min(room_bytes),
            record_bytes: settings.write_bytes_max.saturating_sub(record_bytes),
            partitions: settings.offsets_max.saturating_sub(partitions),
        }
    }

    /// Reserves the memory for a member's new subscription.
    pub fn reserve_member(&mut self, id: &str, new: &ShareSubscription) -> Result<(), GroupError> {
        let member = self.group.members.get(id);
        let old_bytes = member.map_or(0, |member| member_bytes(&member.subscription));
        let growth = member_bytes(new).saturating_sub(old_bytes);
        self.memory_bytes = self.memory_bytes.checked_sub(growth).ok_or(NO_MEMORY)?;
        Ok(())
    }

    /// Reserves room for all `count` partitions of a topic. After an error, nothing is reserved.
    pub fn reserve_topic(&mut self, id: TopicId, name: &str, count: u32) -> Result<(), GroupError> {
        let new_count = usize_of(count.into());
        let mut added_partitions = new_count;
        let mut added_record_bytes = entry_bytes(name, new_count);
        let mut added_memory = topic_bytes(name, new_count);
        if let Some(topic) = self.group.topics.get(&id) {
            // The partitions that the group already lists need no further room.
            let old_count = partition_count(topic);
            added_partitions = added_partitions.saturating_sub(old_count);
            added_record_bytes = added_record_bytes.saturating_sub(entry_bytes(name, old_count));
            added_memory = added_memory.saturating_sub(topic_bytes(name, old_count));
        }

        *self = Headroom {
            group: self.group,
            partitions: self.partitions.checked_sub(added_partitions).ok_or(TOO_MANY_PARTITIONS)?,
            record_bytes: self
                .record_bytes
                .checked_sub(added_record_bytes)
                .ok_or(TOO_MANY_TOPICS)?,
            memory_bytes: self.memory_bytes.checked_sub(added_memory).ok_or(NO_MEMORY)?,
        };
        Ok(())
    }
}

fn partition_count(topic: &ShareTopic) -> usize {
    topic.initializing.len() + topic.initialized.len()
}

/// The memory of a member. [`MEMBER_BYTES`] is the minimum, half of which covers the member's
/// strings and topics.
fn member_bytes(subscription: &ShareSubscription) -> usize {
    let rack_bytes = subscription.rack.as_ref().map_or(0, String::len);
    let text_bytes = subscription.client_id.len() + rack_bytes;
    let topics_bytes: usize = subscription.topics.iter().map(|name| topic_bytes(name, 0)).sum();
    MEMBER_BYTES.max(MEMBER_BYTES / 2 + text_bytes + topics_bytes)
}

fn topic_bytes(name: &str, partitions: usize) -> usize {
    TOPIC_BYTES + name.len() + PARTITION_BYTES * partitions
}

/// The size of a topic in the group's record, where it may be in two lists at once.
fn entry_bytes(name: &str, partitions: usize) -> usize {
    2 * (ENTRY_OVERHEAD_BYTES + name.len()) + size_of::<i32>() * partitions
}
