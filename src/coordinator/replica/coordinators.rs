//! When the coordinator of a partition of an internal topic is loaded, kept or unloaded.
//!
//! Leading the partition is being its coordinator. The state belongs to one leadership, because
//! another broker may have written to the log between two of them.

use crate::units::{LeaderEpoch, TopicId};

/// One leadership of a partition. A topic that is created again begins its epochs anew.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeadershipId {
    /// The partition's topic.
    pub topic: TopicId,
    /// The leader epoch, which is also the epoch of a transaction coordinator.
    pub epoch: LeaderEpoch,
}

/// This broker's present role for the partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartitionRole {
    /// Its log leads.
    Leader(LeadershipId),
    /// It has a replica that doesn't lead: it follows, has failed, or is still being opened.
    Follower,
    /// Only other brokers have a replica.
    NoReplica,
    /// The topic is gone.
    Deleted,
}

/// What becomes of the partition's coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// It stays as it is, or absent.
    Keep,
    /// A new one is loaded. One that is there is unloaded first, even in the middle of its load.
    Load(LeadershipId),
    /// Its state is dropped, and whoever waits for it is told NOT_COORDINATOR.
    Unload,
}

/// Decides by the present state alone, so it may be asked after any change. `current` is the
/// leadership whose coordinator is loaded or being loaded.
pub fn decide(current: Option<LeadershipId>, role: PartitionRole) -> Decision {
    match (current, role) {
        // A change of the ISR or of the replicas is no election (KAFKA-15468).
        (Some(current), PartitionRole::Leader(now)) if current == now => Decision::Keep,
        (_, PartitionRole::Leader(now)) => Decision::Load(now),
        (None, _) => Decision::Keep,
        // No epochs are compared: a deletion (KAFKA-19274), a reassignment (KAFKA-13198) and a
        // failure of the log can each end a leadership without a higher one being seen here.
        (Some(_), PartitionRole::Follower | PartitionRole::NoReplica | PartitionRole::Deleted) => {
            Decision::Unload
        }
    }
}
