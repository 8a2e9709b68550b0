//! A shard's partitions that have a hold, and the offsets of the groups that hold them.
//!
//! A partition's hold is the least committed offset of its groups. A group whose offset is missing,
//! not yet known or beyond the log's end holds everything.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use rustc_hash::FxHashMap;
use tokio::sync::{Mutex, Notify};

use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::config::Holds;
use crate::format::names::TopicName;
use crate::internals::PartitionInternals;
use crate::log::cleanup::retention::Hold;
use crate::shard::{Partition, now};
use crate::units::{Offset, PartitionId, Timestamp};

/// A committed offset. Its time tells it from another commit of the same offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Commit {
    /// The offset.
    pub offset: Offset,
    /// The time of the commit.
    pub at: Timestamp,
}

/// One group's durable offsets, by topic and partition.
pub type Commits = BTreeMap<(Arc<str>, PartitionId), Commit>;

/// The holds of one shard.
pub struct ShardHolds {
    pub(crate) groups: BTreeMap<Arc<str>, HoldingGroup>,
    pub(crate) partitions: RefCell<FxHashMap<Id, HeldPartition>>,
    /// Notified when a backlog may have to be measured again.
    pub(crate) changed: Notify,
}

#[derive(Default)]
pub(crate) struct HoldingGroup {
    /// `None` until the group's coordinator has answered.
    commits: RefCell<Option<Arc<Commits>>>,
    /// Locked on shard 0 while the offsets are fetched and distributed, so that older ones never
    /// replace newer ones. It has the number of the last fetch that was distributed.
    pub distributed: Mutex<u64>,
    /// The number of fetches that shard 0 has begun.
    pub fetches: Cell<u64>,
}

pub(crate) struct HeldPartition {
    key: (Arc<str>, PartitionId),
    opened_at: Timestamp,
    yields_to_size: bool,
    /// It is never empty.
    positions: Vec<GroupPosition>,
    /// The time of the warning that producers are refused, until its end is logged.
    pub warned_at: Option<Instant>,
}

/// The position of one holding group in one partition.
#[derive(Clone)]
pub(crate) struct GroupPosition {
    pub group: Arc<str>,
    commit: Option<Commit>,
    is_known: bool,
    /// Whether `commit` was beyond the log's end. New records carry the end past such an offset,
    /// but the group has not read them.
    is_beyond_end: bool,
}

impl ShardHolds {
    pub(super) fn new(holds: &Holds) -> ShardHolds {
        let groups = holds.groups().into_iter().map(|group| (group, HoldingGroup::default()));
        ShardHolds {
            groups: groups.collect(),
            partitions: RefCell::default(),
            changed: Notify::new(),
        }
    }

    /// The position of the group that is furthest behind in a partition.
    pub(crate) fn slowest(&self, id: Id) -> Option<GroupPosition> {
        Some(self.partitions.borrow().get(&id)?.slowest().clone())
    }

    /// The topic of a held partition.
    pub(crate) fn topic(&self, id: Id) -> Option<TopicName> {
        TopicName::new(&self.partitions.borrow().get(&id)?.key.0).ok()
    }
}

impl BrokerShard {
    /// Gives a partition its hold, if it has one. The shard must not yield between the partition's
    /// opening and this call, or retention could run without the hold.
    pub(crate) fn begin_hold(&self, topic: &Topic, number: PartitionId, partition: &Partition) {
        let holds = &self.shared.config.holds;
        let groups = holds.groups_of(&topic.name);
        if groups.is_empty() {
            return;
        }
        let mut held = HeldPartition {
            key: (topic.name.as_str().into(), number),
            opened_at: now(),
            yields_to_size: holds.drops(&topic.name),
            positions: groups.into_iter().map(GroupPosition::unknown).collect(),
            warned_at: None,
        };
        for (name, group) in &self.holds.groups {
            if let Some(commits) = &*group.commits.borrow() {
                held.note_commits(name, commits, partition);
            }
        }
        held.apply_to(partition);
        self.holds.partitions.borrow_mut().insert((topic.id, number), held);
        self.holds.changed.notify_one();
    }

    /// Moves the holds of this shard's partitions to a group's offsets.
    pub(crate) fn move_holds(&self, group: &str, commits: &Arc<Commits>) {
        let earlier = self.holds.groups[group].commits.replace(Some(commits.clone()));
        if earlier.as_ref() == Some(commits) {
            return;
        }
        for (&(topic, number), held) in self.holds.partitions.borrow_mut().iter_mut() {
            if let Some(partition) = self.open_partition(topic, number) {
                held.note_commits(group, commits, &partition);
                held.apply_to(&partition);
            }
        }
        self.holds.changed.notify_one();
    }
}

impl HeldPartition {
    fn note_commits(&mut self, group: &str, commits: &Commits, partition: &Partition) {
        let mut positions = self.positions.iter_mut();
        let Some(position) = positions.find(|position| *position.group == *group) else { return };
        let commit = commits.get(&self.key).copied();
        if let Some(new) = commit
            && commit != position.commit
        {
            // Producers may have been quicker than the loading of the coordinator.
            let precedes_opening = !position.is_known && new.at < self.opened_at;
            let end = if precedes_opening {
                partition.opened_end()
            } else {
                partition.cursors().high_watermark
            };
            position.is_beyond_end = end < new.offset;
        }
        position.commit = commit;
        position.is_known = true;
    }

    fn apply_to(&self, partition: &Partition) {
        let offset = self.slowest().offset().unwrap_or(Offset(0));
        let hold = Hold { offset, yields_to_size: self.yields_to_size };
        if partition.cell().log().hold() != Some(hold) {
            partition.cell().log_mut().set_hold(hold);
        }
    }

    fn slowest(&self) -> &GroupPosition {
        let slowest = self.positions.iter().min_by_key(|position| position.offset());
        slowest.expect("a held partition has a group")
    }
}

impl GroupPosition {
    fn unknown(group: Arc<str>) -> GroupPosition {
        GroupPosition { group, commit: None, is_known: false, is_beyond_end: false }
    }

    /// The group's offset, or `None` if the group holds everything.
    pub fn offset(&self) -> Option<Offset> {
        if self.is_beyond_end { None } else { self.commit.map(|commit| commit.offset) }
    }
}
