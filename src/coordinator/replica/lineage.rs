//! Decides whether the controllers' metadata log continues the one that a data directory has
//! followed.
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
    /// Whether an earlier run has found that the controllers have a different log.
    pub is_marked: bool,
}

impl Followed {
    /// Whether the controllers' log, which `current` summarizes, has everything that the followed
    /// log had.
    ///
    /// Operators also delete topics and unregister brokers on purpose. So a missing topic or broker
    /// counts only together with other evidence, or if the two logs have nothing in common.
    pub fn is_continued_by(&self, current: &Summary) -> bool {
        if self.last_batch == LastBatch::Confirmed {
            return true;
        }
        // A copy that does not name this directory is not the node's own, and proves nothing.
        let copy = self.copy.as_ref().filter(|copy| copy.has_directory);
        if copy.is_some_and(|copy| current.contradicts(copy)) {
            return false;
        }

        let still_exists = |topic| current.topics.contains_key(topic);
        let is_copy_contradicted = copy.is_some() && self.last_batch == LastBatch::Contradicted;
        if self.is_marked || is_copy_contradicted {
            return current.has_directory && self.topics.iter().all(still_exists);
        }

        // Without evidence against the log, anything in common is enough.
        current.has_directory
            || self.topics.is_empty()
            || self.topics.iter().any(still_exists)
            || copy.is_some_and(|copy| current.overlaps(copy))
    }
}

impl Summary {
    /// Whether this log says something that no continuation of `earlier` can say.
    fn contradicts(&self, earlier: &Summary) -> bool {
        self.end < earlier.end
            || self.has_registration_unknown_to(earlier)
            || self.has_older_topic_than(earlier)
    }

    /// Whether this log has a registration at an offset that `earlier` covers, and `earlier` lacks
    /// that registration.
    fn has_registration_unknown_to(&self, earlier: &Summary) -> bool {
        self.brokers.iter().any(|(id, incarnation)| {
            incarnation.epoch < earlier.end.to_wire()
                && earlier.brokers.get(id) != Some(incarnation)
        })
    }

    /// Whether a topic has fewer partitions, or a lower partition epoch, than it has in `earlier`.
    fn has_older_topic_than(&self, earlier: &Summary) -> bool {
        self.topics.iter().any(|(id, epochs)| {
            let Some(earlier_epochs) = earlier.topics.get(id) else { return false };
            epochs.len() < earlier_epochs.len()
                || epochs
                    .iter()
                    .zip(earlier_epochs)
                    .any(|(epoch, earlier_epoch)| epoch < earlier_epoch)
        })
    }

    /// Whether the two logs have a topic or a registration in common.
    fn overlaps(&self, other: &Summary) -> bool {
        self.topics.keys().any(|id| other.topics.contains_key(id))
            || self
                .brokers
                .iter()
                .any(|(id, incarnation)| other.brokers.get(id) == Some(incarnation))
    }
}
