//! Offsets that were deleted before a consumer group had committed them.
//!
//! The log start has then *overtaken* the group. The server and `group describe` both report this
//! with the text of this module. In a partition without a commit the group's position is unknown,
//! so a deletion there is *uncounted*, and makes the group's loss a lower bound.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use crate::coordinator::group::machine::GroupCoordinator;
use crate::coordinator::group::offsets::Partition;
use crate::internals::shell::shell_word;
use crate::units::Offset;

/// A longer name of a group is shortened, so that the log does not cut the line.
const NAME_BYTES_MAX: usize = 300;

/// The most uncounted partitions that are listed for one group and topic.
pub const UNCOUNTED_MAX: usize = 100;
/// A sentence names at most this many of them.
const UNCOUNTED_NAMED_MAX: usize = 5;

/// The offsets that log starts have passed, by topic and partition.
pub type DeletedOffsets = BTreeMap<(Arc<str>, i32), Range<Offset>>;

/// The offsets that a group has lost in one partition by one deletion.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Overtaken {
    /// The group's name.
    pub group: Arc<str>,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's number.
    pub partition: i32,
    /// The number of offsets.
    pub offsets: u64,
    /// Whether an earlier deletion had overtaken the group's offset already.
    pub is_repeated: bool,
}

/// The partitions of a topic in which offsets were deleted while a group had no commit there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Uncounted {
    /// The group's name.
    pub group: Arc<str>,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partitions' numbers, at most [`UNCOUNTED_MAX`].
    pub partitions: Vec<i32>,
}

/// A deletion that ends a group's losses, so that a successor of the same name starts without them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Removal {
    /// The group was deleted, or has expired.
    Group(Arc<str>),
    /// The group's offsets in these partitions were deleted, or have expired.
    Offsets(Arc<str>, Vec<Partition>),
}

impl GroupCoordinator {
    /// Finds the groups whose committed offsets lie before the end of a deleted range.
    pub fn overtaken(&self, deleted: &DeletedOffsets) -> Vec<Overtaken> {
        let mut overtaken = Vec::new();
        for (group, partition, committed) in self.offsets.all() {
            if let Some(range) = deleted.get(partition)
                && let Some(committed) = Offset::from_wire(committed.offset)
                && committed < range.end
            {
                let (topic, number) = partition;
                overtaken.push(Overtaken {
                    group: group.clone(),
                    topic: topic.clone(),
                    partition: *number,
                    offsets: range.end.0 - committed.max(range.start).0,
                    is_repeated: committed < range.start,
                });
            }
        }
        overtaken
    }

    /// Finds the groups that read a topic, but have no offset in some of its `deleted` partitions.
    pub fn uncounted(&self, deleted: &DeletedOffsets) -> Vec<Uncounted> {
        let classic = self.groups.iter().map(|(id, group)| (id, group.subscribed_names()));
        let consumers = self.consumers.iter().map(|(id, group)| (id, group.subscribed_names()));
        let mut uncounted = Vec::new();
        for (group, mut topics) in classic.chain(consumers) {
            topics.extend(self.offsets.of_group(group).map(|((topic, _), _)| &**topic));
            for topic in topics.into_iter().map(Arc::<str>::from) {
                let partitions: Vec<i32> = deleted
                    .range((topic.clone(), 0)..=(topic.clone(), i32::MAX))
                    .filter(|(partition, _)| !self.has_offset(group, partition))
                    .map(|((_, number), _)| *number)
                    .take(UNCOUNTED_MAX)
                    .collect();
                if !partitions.is_empty() {
                    uncounted.push(Uncounted { group: group.clone(), topic, partitions });
                }
            }
        }
        uncounted
    }

    /// Whether a group has committed an offset in a partition.
    pub fn has_offset(&self, group: &str, partition: &(Arc<str>, i32)) -> bool {
        self.offsets.get(group, partition).is_some_and(|committed| 0 <= committed.offset)
    }
}

/// Says that a group has lost so many offsets of a topic, and an unknown number in the `uncounted`
/// partitions.
pub fn sentence(group: &str, topic: &str, offsets: u64, uncounted: &BTreeSet<i32>) -> String {
    let mut name = shell_word(group);
    if NAME_BYTES_MAX < name.len() {
        name = format!("{}...", &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
    }
    let plural = if offsets == 1 { "" } else { "s" };
    let loss = format!("unread offset{plural} of topic {topic} to retention or a trim");
    if uncounted.is_empty() {
        return format!("Group {name} has lost {offsets} {loss}.");
    }

    let named = uncounted.iter().take(UNCOUNTED_NAMED_MAX);
    let named: Vec<_> = named.map(|number| format!("{topic}-{number}")).collect();
    let others = if named.len() < uncounted.len() { " and others" } else { "" };
    let places = format!("{}{others}, where it had no commit", named.join(", "));
    if offsets == 0 {
        format!("Group {name} may have lost {loss} in {places}.")
    } else {
        format!("Group {name} has lost at least {offsets} {loss}. The count leaves out {places}.")
    }
}

/// The advice that follows a [`sentence`].
pub const REMEDY: &str =
    "If the group needs more time, raise the topic's retention.ms or retention.bytes.";
