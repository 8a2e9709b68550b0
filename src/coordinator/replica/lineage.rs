//! Whether the controllers' metadata log continues the one that a data directory has followed.
//!
//! Controllers that are formatted again keep their cluster id, and a metadata log has no id of its
//! own. If the leader still has the last batch of the node's copy, that batch decides. A snapshot
//! may have replaced it, so the node also compares what the two logs say.

use std::collections::{BTreeMap, BTreeSet};

use crate::units::{BrokerId, Offset, TopicId};

/// The facts by which two metadata logs are compared.
#[derive(Clone, Default, Debug)]
pub struct Summary {
    /// The offset after the log's last record.
    pub end: Offset,
    /// The registration of each broker.
    pub brokers: BTreeMap<BrokerId, Incarnation>,
    /// The partition epochs of each topic.
    pub topics: BTreeMap<TopicId, Vec<i32>>,
    /// Whether a broker is registered with this node's data directory.
    pub has_directory: bool,
}

/// One registration of a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Incarnation {
    /// The broker epoch, which is the offset of the registration's record.
    pub epoch: i64,
    /// The random id that the broker has sent.
    pub id: [u8; 16],
}

/// The leader's response to a fetch of the last batch of the node's copy.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum LastBatch {
    /// The leader has the same batch.
    Confirmed,
    /// The leader has another batch there, or its log ends earlier.
    Contradicted,
    /// The node has no such batch, or the leader has sent a snapshot instead.
    #[default]
    Unknown,
}

/// The node's knowledge of the log that it has followed.
#[derive(Clone, Default, Debug)]
pub struct Followed {
    /// The node's copy of that log, if the copy has only committed records.
    pub copy: Option<Summary>,
    /// The leader's response for the copy's last batch.
    pub last_batch: LastBatch,
    /// The topics of which the node has replicas.
    pub topics: BTreeSet<TopicId>,
    /// Whether an earlier run has found another log.
    pub is_marked: bool,
}

impl Followed {
    /// Whether the controllers' log has what the followed one had.
    ///
    /// Topics are deleted and brokers unregistered on purpose too. So their absence counts only
    /// beside another sign, or if the two logs have nothing in common.
    pub fn is_continued_by(&self, found: &Summary) -> bool {
        if self.last_batch == LastBatch::Confirmed {
            return true;
        }
        // A copy without this directory is not the node's own, and proves nothing.
        let copy = self.copy.as_ref().filter(|it| it.has_directory);
        if copy.is_some_and(|it| found.is_behind(it)) {
            return false;
        }
        let is_known = |topic| found.topics.contains_key(topic);
        if self.is_marked || (copy.is_some() && self.last_batch == LastBatch::Contradicted) {
            return found.has_directory && self.topics.iter().all(is_known);
        }
        found.has_directory
            || self.topics.is_empty()
            || self.topics.iter().any(is_known)
            || copy.is_some_and(|it| found.overlaps(it))
    }
}

impl Summary {
    /// Whether this log says something that no continuation of `earlier` can say.
    fn is_behind(&self, earlier: &Summary) -> bool {
        let is_unheard_of = |(id, it): (&BrokerId, &Incarnation)| {
            it.epoch < earlier.end.to_wire() && earlier.brokers.get(id) != Some(it)
        };
        let has_fallen = |(id, now): (&TopicId, &Vec<i32>)| {
            earlier.topics.get(id).is_some_and(|then| {
                now.len() < then.len() || now.iter().zip(then).any(|(now, then)| now < then)
            })
        };
        self.end < earlier.end
            || self.brokers.iter().any(is_unheard_of)
            || self.topics.iter().any(has_fallen)
    }

    fn overlaps(&self, other: &Summary) -> bool {
        self.topics.keys().any(|id| other.topics.contains_key(id))
            || self.brokers.iter().any(|(id, it)| other.brokers.get(id) == Some(it))
    }
}
