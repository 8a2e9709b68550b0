//! The limits on the growth of share groups. They never refuse a group's present size.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::settings::GroupSettings;
use crate::coordinator::group::share::group::ShareGroup;
use crate::format::group_records::{ShareSubscription, ShareTopic};
use crate::units::{TopicId, usize_of};

/// The members of all share groups on a shard, unless the memory budget allows fewer.
pub const SHARE_MEMBERS_MAX: usize = 1_000_000;

/// The memory that a member counts for at least.
pub const MEMBER_BYTES: usize = 2048;

/// The memory of a topic in a group, or in a member's subscription and assignments.
const TOPIC_BYTES: usize = 256;

/// The memory of a partition in the group's sets and assignments.
const PARTITION_BYTES: usize = 24;

/// A bound on a batch with one record, without the group's id and the record's topics.
const BATCH_OVERHEAD_BYTES: usize = 256;

/// A bound on a topic's entry in a record, without its name and partitions.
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
    /// Counts the group with its present size.
    pub(super) fn charge(&self, group: &mut ShareGroup) {
        self.release(group);
        let members = group.members.values().map(|it| member_bytes(&it.subscription));
        let topics = group.topics.values().map(|it| topic_bytes(&it.name, partition_count(it)));
        group.charged_bytes = group.id.len() + members.chain(topics).sum::<usize>();
        self.used_bytes.fetch_add(group.charged_bytes, Ordering::Relaxed);
    }

    pub(super) fn release(&self, group: &mut ShareGroup) {
        self.used_bytes.fetch_sub(std::mem::take(&mut group.charged_bytes), Ordering::Relaxed);
    }
}

/// The amounts by which a group may still grow.
pub struct Headroom<'a> {
    group: &'a ShareGroup,
    memory_bytes: usize,
    record_bytes: usize,
    partitions: usize,
}

impl<'a> Headroom<'a> {
    pub fn of(group: &'a ShareGroup, settings: &GroupSettings, limits: &ShareLimits) -> Self {
        let mut record = BATCH_OVERHEAD_BYTES + group.id.len();
        let mut partitions = 0;
        for topic in group.topics.values() {
            record += entry_bytes(&topic.name, partition_count(topic));
            partitions += partition_count(topic);
        }
        let used_bytes = limits.used_bytes.load(Ordering::Relaxed);
        Headroom {
            group,
            memory_bytes: limits.bytes_max.saturating_sub(used_bytes),
            record_bytes: settings.write_bytes_max.saturating_sub(record),
            partitions: settings.offsets_max.saturating_sub(partitions),
        }
    }

    /// Reserves the memory for a member's new subscription.
    pub fn reserve_member(&mut self, id: &str, new: &ShareSubscription) -> Result<(), GroupError> {
        let old = self.group.members.get(id).map_or(0, |it| member_bytes(&it.subscription));
        let growth = member_bytes(new).saturating_sub(old);
        self.memory_bytes = self.memory_bytes.checked_sub(growth).ok_or(NO_MEMORY)?;
        Ok(())
    }

    /// Reserves room for all `count` partitions of a topic, or for none.
    pub fn reserve_topic(&mut self, id: TopicId, name: &str, count: u32) -> Result<(), GroupError> {
        let known = self.group.topics.get(&id).map(partition_count);
        let left = |room: usize, size: fn(&str, usize) -> usize| {
            let old = known.map_or(0, |it| size(name, it));
            room.checked_sub(size(name, usize_of(count.into())).saturating_sub(old))
        };
        *self = Headroom {
            group: self.group,
            partitions: left(self.partitions, |_, count| count).ok_or(TOO_MANY_PARTITIONS)?,
            record_bytes: left(self.record_bytes, entry_bytes).ok_or(TOO_MANY_TOPICS)?,
            memory_bytes: left(self.memory_bytes, topic_bytes).ok_or(NO_MEMORY)?,
        };
        Ok(())
    }
}

fn partition_count(topic: &ShareTopic) -> usize {
    topic.initializing.len() + topic.initialized.len()
}

/// Half of [`MEMBER_BYTES`] is for the member's texts and topics.
fn member_bytes(subscription: &ShareSubscription) -> usize {
    let texts = subscription.client_id.len() + subscription.rack.as_ref().map_or(0, String::len);
    let topics: usize = subscription.topics.iter().map(|it| topic_bytes(it, 0)).sum();
    MEMBER_BYTES.max(MEMBER_BYTES / 2 + texts + topics)
}

fn topic_bytes(name: &str, partitions: usize) -> usize {
    TOPIC_BYTES + name.len() + PARTITION_BYTES * partitions
}

/// A topic may be in two lists of the record at once.
fn entry_bytes(name: &str, partitions: usize) -> usize {
    2 * (ENTRY_OVERHEAD_BYTES + name.len()) + size_of::<i32>() * partitions
}
