//! The errors of a group coordinator. Most are named after Kafka's error codes.

use crate::coordinator::pattern::PatternError;

/// The reason for which a request, or a part of it, is refused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
pub enum GroupError {
    /// No more groups fit this partition, or memory is short.
    #[error("the partition has as many groups as it may have, or the memory budget is used up")]
    CoordinatorNotAvailable,
    /// A group's state would be larger than a record may be.
    #[error("the group's records would be larger than a batch may be")]
    UnknownServerError,
    /// The metadata string of an offset is too long.
    #[error("the offset's metadata is longer than offset.metadata.max.bytes")]
    OffsetMetadataTooLarge,
    /// The generation is not the group's.
    #[error("the generation is not the group's")]
    IllegalGeneration,
    /// The member has no protocol that all other members support.
    #[error("the member's protocols don't fit those of the group")]
    InconsistentGroupProtocol,
    /// The group's name is empty or too long.
    #[error("the group's name is not allowed")]
    InvalidGroupId,
    /// The sender is not a member of the group.
    #[error("the member is not in the group")]
    UnknownMemberId,
    /// The session timeout is outside the range that the broker allows.
    #[error(
        "the session timeout is not between group.min.session.timeout.ms and \
         group.max.session.timeout.ms"
    )]
    InvalidSessionTimeout,
    /// The member has to join again.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// The group would have too many offsets, or their strings are too long.
    #[error("the commit is larger than it may be")]
    InvalidCommitOffsetSize,
    /// Only groups without members may be deleted.
    #[error("the group has members")]
    NonEmptyGroup,
    /// There is no such group.
    #[error("there is no group of this name")]
    GroupIdNotFound,
    /// The member has to come back with the id that it is given.
    #[error("the member has to join with the id that it is given")]
    MemberIdRequired,
    /// The group has as many members as it may have.
    #[error("the group has as many members as group.max.size allows")]
    GroupMaxSizeReached,
    /// Another member has taken the instance id over.
    #[error("another member has this group.instance.id")]
    FencedInstanceId,
    /// An offset cannot be deleted while the group subscribes to its topic.
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// The request is invalid, for the reason that the text gives.
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// The assignor that the member prefers is not configured.
    #[error("the assignor is not one of group.consumer.assignors")]
    UnsupportedAssignor,
    /// The member has to give up all its partitions and join again.
    #[error("the member's epoch is not the one that it was given; it must join again")]
    FencedMemberEpoch,
    /// The member has to learn its current epoch from a heartbeat, and then retry.
    #[error("the member's epoch is not its current one")]
    StaleMemberEpoch,
    /// Another member has this instance id and has not left.
    #[error("another member has this group.instance.id and has not left")]
    UnreleasedInstanceId,
    /// The regular expression of a subscription is not valid.
    #[error("the regular expression is not valid: {0}")]
    InvalidRegularExpression(PatternError),
    /// The request has to have a newer version.
    #[error("members with the consumer protocol need version 9 of this request")]
    UnsupportedVersion,
    /// A transaction that is still open has committed this offset.
    #[error("an open transaction has committed the offset")]
    UnstableOffsetCommit,
    /// Consumer groups, share groups and streams groups cannot have the same id.
    #[error("another kind of group has this id; choose another id, or delete that group")]
    OtherKindOfGroup,
    /// A share group would outgrow a limit, which the text names.
    #[error("{0}")]
    ShareLimit(&'static str),
    /// The request has to wait for a call to the share coordinator.
    #[error("the group is waiting for its share coordinator; try again")]
    ShareGroupBusy,
    /// A call to the share coordinator has failed with the named error.
    #[error("the share coordinator has failed with {0}; see the brokers' logs")]
    ShareStateFailed(&'static str),
    /// The share coordinator's state has this epoch, and is newer than the group's records.
    #[error("the stored state is from an earlier group with this id; delete the offsets first")]
    FencedStateEpoch(i32),
}
