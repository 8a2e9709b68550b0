//! Decides when the coordinator of a partition of an internal topic is loaded, kept or unloaded.
//!
//! The partition's leader is its coordinator. The coordinator's state is valid for one leadership
//! only, because another broker may have written to the log between two leaderships.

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
    /// This broker's replica leads.
    Leader(LeadershipId),
    /// This broker has a replica that does not lead: it follows, has failed, or is still being
    /// opened.
    Follower,
    /// Only other brokers have a replica.
    NoReplica,
    /// The topic is gone.
    Deleted,
}

/// The action to take on the partition's coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// The coordinator stays as it is, whether it is loaded or not.
    Keep,
    /// A new coordinator is loaded. An existing one is unloaded first, even while it is still
    /// loading.
    Load(LeadershipId),
    /// The coordinator's state is dropped, and waiting requests get NOT_COORDINATOR.
    Unload,
}

/// Decides from the present state alone, so it may be called after any change. `current` is the
/// leadership whose coordinator is loaded or being loaded.
pub fn decide(current: Option<LeadershipId>, role: PartitionRole) -> Decision {
    match (current, role) {
        // A change of the ISR or of the replicas is no election (KAFKA-15468).
        (Some(current), PartitionRole::Leader(latest)) if current == latest => Decision::Keep,
        (_, PartitionRole::Leader(latest)) => Decision::Load(latest),
        (None, _) => Decision::Keep,
        // No epochs are compared: a deletion (KAFKA-19274), a reassignment (KAFKA-13198) and a
        // failure of the log can each end a leadership without a higher one being seen here.
        (Some(_), PartitionRole::Follower | PartitionRole::NoReplica | PartitionRole::Deleted) => {
            Decision::Unload
        }
    }
}
