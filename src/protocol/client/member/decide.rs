//! Decides a member's next step. These functions do no I/O.

use crate::client::TopicPartition;
use crate::wire::error::ErrorCode;

/// A member's reaction to the error code of a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reaction {
    /// All is well.
    Fine,
    /// Join again; id and partitions stay.
    Rejoin,
    /// Join again with the id that came with the response.
    RejoinAs,
    /// Join again with the same id. The partitions belong to other members by now.
    Lost,
    /// Join again with a new id. The partitions belong to other members by now.
    Forgotten,
    /// Look for the coordinator and try again.
    Elsewhere,
    /// Try again a little later.
    Wait,
    /// The member cannot continue.
    Fatal,
}

/// The reaction to an error code, which is the same for all requests.
pub fn verdict(code: i16) -> Reaction {
    match ErrorCode::from_wire(code) {
        Some(ErrorCode::None) => Reaction::Fine,
        // A commit gets STALE_MEMBER_EPOCH if it crosses the heartbeat that brings the next epoch.
        Some(ErrorCode::RebalanceInProgress | ErrorCode::StaleMemberEpoch) => Reaction::Rejoin,
        Some(ErrorCode::MemberIdRequired) => Reaction::RejoinAs,
        Some(ErrorCode::IllegalGeneration | ErrorCode::FencedMemberEpoch) => Reaction::Lost,
        Some(ErrorCode::UnknownMemberId) => Reaction::Forgotten,
        Some(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) => Reaction::Elsewhere,
        Some(ErrorCode::CoordinatorLoadInProgress) => Reaction::Wait,
        _ => Reaction::Fatal,
    }
}

/// The difference between the old and the new assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Change {
    /// Partitions to let go of.
    pub revoked: Vec<TopicPartition>,
    /// Partitions to begin with.
    pub added: Vec<TopicPartition>,
    /// Whether to join once more, so that the revoked partitions get a new owner (KIP-429).
    pub rejoin: bool,
}

/// Compares a member's partitions with its new assignment. A member that is not cooperative has
/// released all partitions before it joined.
pub fn change(
    owned: &[TopicPartition],
    assigned: &[TopicPartition],
    is_cooperative: bool,
) -> Change {
    let without = |list: &[TopicPartition], other: &[TopicPartition]| {
        list.iter().filter(|partition| !other.contains(partition)).cloned().collect::<Vec<_>>()
    };
    let revoked = without(owned, assigned);
    let rejoin = is_cooperative && !revoked.is_empty();
    Change { added: without(assigned, owned), revoked, rejoin }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(numbers: &[i32]) -> Vec<TopicPartition> {
        numbers.iter().map(|number| TopicPartition::new("t", *number)).collect()
    }

    #[test]
    fn codes_say_what_to_do() {
        for (code, expected) in [
            (0, Reaction::Fine),
            (14, Reaction::Wait),
            (15, Reaction::Elsewhere),
            (16, Reaction::Elsewhere),
            (22, Reaction::Lost),
            (25, Reaction::Forgotten),
            (27, Reaction::Rejoin),
            (79, Reaction::RejoinAs),
            (110, Reaction::Lost),
            (113, Reaction::Rejoin),
            // INCONSISTENT_GROUP_PROTOCOL, GROUP_AUTHORIZATION_FAILED, FENCED_INSTANCE_ID.
            (23, Reaction::Fatal),
            (30, Reaction::Fatal),
            (82, Reaction::Fatal),
            // UNRELEASED_INSTANCE_ID, UNSUPPORTED_ASSIGNOR.
            (111, Reaction::Fatal),
            (112, Reaction::Fatal),
        ] {
            assert_eq!(verdict(code), expected, "{code}");
        }
    }

    #[test]
    fn who_lets_go_cooperatively_joins_once_more() {
        let more = change(&partitions(&[0, 1]), &partitions(&[1, 2]), true);
        assert_eq!(more.revoked, partitions(&[0]));
        assert_eq!(more.added, partitions(&[2]));
        assert!(more.rejoin);
        assert!(!change(&partitions(&[0]), &partitions(&[0, 1]), true).rejoin);
        assert_eq!(change(&partitions(&[0]), &partitions(&[0]), true), Change::default());
        let eager = change(&[], &partitions(&[0]), false);
        assert_eq!((eager.added, eager.rejoin), (partitions(&[0]), false));
    }
}
