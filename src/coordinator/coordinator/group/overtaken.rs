//! Offsets that were deleted before a consumer group had committed them.
//!
//! The log start has then *overtaken* the group. The server and `group describe` both report this
//! with the text of this module.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::coordinator::group::beyond_end::shell_word;
use crate::coordinator::group::machine::GroupCoordinator;
use crate::units::Offset;

/// A longer name of a group is shortened, so that the log does not cut the line.
const NAME_BYTES_MAX: usize = 300;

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

    /// Whether a group has committed an offset in a partition.
    pub fn has_offset(&self, group: &str, partition: &(Arc<str>, i32)) -> bool {
        self.offsets.get(group, partition).is_some_and(|committed| 0 <= committed.offset)
    }
}

/// Says that a group has lost so many offsets of a topic.
pub fn sentence(group: &str, topic: &str, offsets: u64) -> String {
    let mut name = shell_word(group);
    if NAME_BYTES_MAX < name.len() {
        name = format!("{}...", &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
    }
    let plural = if offsets == 1 { "" } else { "s" };
    format!(
        "Group {name} has lost {offsets} unread offset{plural} of topic {topic} to retention or a \
         trim."
    )
}

/// The advice that follows a [`sentence`].
pub const REMEDY: &str =
    "If the group needs more time, raise the topic's retention.ms or retention.bytes.";
