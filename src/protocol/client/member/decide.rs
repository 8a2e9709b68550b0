//! What a member does next: decisions on plain data, apart from what carries them out.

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
    /// Join again: the partitions are somebody else's by now. The id stays.
    Lost,
    /// Join again as somebody new, and the partitions are somebody else's by now.
    Forgotten,
    /// Look for the coordinator and try again.
    Elsewhere,
    /// Try again a little later.
    Wait,
    /// There is no going on.
    Fatal,
}

/// The earlier name of [`Reaction`], which stays usable.
pub use Reaction as Verdict;

/// The reaction to an error code, which is the same for all requests.
pub fn verdict(code: i16) -> Reaction {
    match ErrorCode::from_wire(code) {
        Some(ErrorCode::None) => Reaction::Fine,
        // A stale epoch is told to a commit that crossed the heartbeat which brings the next one.
        Some(ErrorCode::RebalanceInProgress | ErrorCode::StaleMemberEpoch) => Reaction::Rejoin,
        Some(ErrorCode::MemberIdRequired) => Reaction::RejoinAs,
        Some(ErrorCode::IllegalGeneration | ErrorCode::FencedMemberEpoch) => Reaction::Lost,
        Some(ErrorCode::UnknownMemberId) => Reaction::Forgotten,
        Some(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) => Reaction::Elsewhere,
        Some(ErrorCode::CoordinatorLoadInProgress) => Reaction::Wait,
        _ => Reaction::Fatal,
    }
}

/// What a new assignment changes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Change {
    /// Partitions to let go of.
    pub revoked: Vec<TopicPartition>,
    /// Partitions to begin with.
    pub added: Vec<TopicPartition>,
    /// Whether to join once more, so that what was let go of finds its new reader (KIP-429).
    pub rejoin: bool,
}

/// Compares what a member has with what it shall have. One that is not cooperative has let go of
/// everything before it joined.
pub fn change(
    owned: &[TopicPartition],
    assigned: &[TopicPartition],
    is_cooperative: bool,
) -> Change {
    let without = |list: &[TopicPartition], other: &[TopicPartition]| {
        list.iter().filter(|one| !other.contains(one)).cloned().collect::<Vec<_>>()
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
