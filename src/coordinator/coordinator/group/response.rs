//! The responses of a group coordinator, before they are encoded for the wire.

use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::group::consumer::Partitions;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::share::ShareResponse;
use crate::format::group_records::{CommittedOffset, ModernMember};
use crate::units::TopicId;

/// The response to a [`Request`](super::Request). Each variant is named after its request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GroupResponse {
    /// The response to `Join`.
    Join(Joined),
    /// The response to `Sync`.
    Sync(Result<Synced, GroupError>),
    /// The response to `Heartbeat`.
    Heartbeat(Result<(), GroupError>),
    /// The outcome for each member of a `Leave`.
    Leave(Vec<Result<(), GroupError>>),
    /// The outcome for each offset of a `Commit` or `CommitTransactional`, or one error for all.
    Commit(Result<Vec<Result<(), GroupError>>, GroupError>),
    /// The response to `EndTransaction`, `TopicsDeleted` and `LogsCut`, which cannot be refused.
    Done,
    /// The offsets of a `Fetch` in the order of the request. If all offsets were requested, they
    /// are ordered by topic and partition.
    Fetch(Result<Vec<FetchedOffset>, GroupError>),
    /// The response to `ConsumerHeartbeat`.
    ConsumerHeartbeat(Result<Beat, GroupError>),
    /// The response to `ConsumerDescribe`, which is `None` if there is no such group.
    ConsumerDescribe(Option<DescribedConsumerGroup>),
    /// The outcome for each partition of a `DeleteOffsets`, or one error for all.
    DeleteOffsets(Result<Vec<Result<(), GroupError>>, GroupError>),
    /// The response to `Describe`, which is `None` if there is no such group.
    Describe(Option<DescribedGroup>),
    /// The response to `List`.
    List(Vec<ListedGroup>),
    /// The response to `Delete`.
    Delete(Result<(), GroupError>),
    /// The response to `Share`.
    Share(Result<ShareResponse, GroupError>),
}

/// The response to JoinGroup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joined {
    /// The reason for which the member has not joined.
    pub error: Option<GroupError>,
    /// The member's id. It is empty if the member has none.
    pub member: String,
    /// The group's generation, or -1 with an error.
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: Option<String>,
    /// The protocol that the members have agreed on.
    pub protocol: Option<String>,
    /// The leader's member id. It is empty with an error.
    pub leader: String,
    /// Whether the leader should keep the existing assignment instead of computing a new one.
    pub skip_assignment: bool,
    /// All members in the response to the leader, and none in the other responses.
    pub members: Vec<JoinedMember>,
}

/// A member as the leader sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinedMember {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The member's metadata for the group's protocol.
    pub metadata: Bytes,
}

impl Joined {
    /// The response to a member that cannot join.
    pub fn refused(member: &str, error: GroupError) -> Joined {
        Joined {
            error: Some(error),
            member: member.to_owned(),
            generation: -1,
            protocol_type: None,
            protocol: None,
            leader: String::new(),
            skip_assignment: false,
            members: Vec::new(),
        }
    }
}

/// The response to SyncGroup, which has the member's assignment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synced {
    /// The group's protocol type.
    pub protocol_type: Option<String>,
    /// The protocol that the members have agreed on.
    pub protocol: Option<String>,
    /// The assignment that the leader has computed for the member.
    pub assignment: Bytes,
}

/// The result of OffsetFetch for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedOffset {
    /// The topic's name. All partitions of a topic share the string.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The committed offset, or `None` if the group has none in this partition.
    pub committed: Result<Option<CommittedOffset>, GroupError>,
}

/// The kind of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupType {
    /// The members assign the partitions themselves.
    Classic,
    /// The coordinator assigns the partitions (KIP-848).
    Consumer,
    /// The members share partitions (KIP-932).
    Share,
}

impl GroupType {
    /// Kafka's name for this kind of group.
    pub fn name(self) -> &'static str {
        match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Share => "share",
        }
    }
}

/// A group in the response to ListGroups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedGroup {
    /// The group's name.
    pub group: String,
    /// The protocol type, such as `consumer`. It is empty if the group has never had members.
    pub protocol_type: String,
    /// Kafka's name for the group's state.
    pub state: &'static str,
    /// The kind of the group.
    pub kind: GroupType,
}

/// A classic group in the response to DescribeGroups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedGroup {
    /// Kafka's name for the group's state.
    pub state: &'static str,
    /// The protocol type, such as `consumer`.
    pub protocol_type: String,
    /// The protocol that the members have agreed on. It is empty unless the group is stable.
    pub protocol: String,
    /// The members.
    pub members: Vec<DescribedMember>,
}

/// A member of a classic group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedMember {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The client's `client.id`.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The member's metadata for the group's protocol. It is empty unless the group is stable.
    pub metadata: Bytes,
    /// The member's assignment. It is empty unless the group is stable.
    pub assignment: Bytes,
}

/// A list of topics, each with the numbers of some of its partitions.
pub type TopicPartitions = Vec<(TopicId, Vec<i32>)>;

pub(super) fn to_topic_partitions(partitions: &Partitions) -> TopicPartitions {
    partitions.iter().map(|(topic, numbers)| (*topic, numbers.iter().copied().collect())).collect()
}

/// The response to a ConsumerGroupHeartbeat or a ShareGroupHeartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Beat {
    /// The member id.
    pub member: String,
    /// The member's epoch.
    pub epoch: i32,
    /// The interval at which the member should send heartbeats.
    pub interval_ms: i32,
    /// The partitions that the member should have, or `None` if they have not changed.
    pub assignment: Option<TopicPartitions>,
}

/// A group in the response to ConsumerGroupDescribe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedConsumerGroup {
    /// Kafka's name for the group's state.
    pub state: &'static str,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub target_epoch: i32,
    /// The assignor that computes the target assignment.
    pub assignor: String,
    /// The members.
    pub members: Vec<DescribedConsumer>,
}

/// A member of a group with the consumer protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedConsumer {
    /// The member id.
    pub id: String,
    /// The member's metadata: its client, timeouts and subscription.
    pub said: ModernMember,
    /// The target epoch that the member has reached.
    pub epoch: i32,
    /// The member's present partitions, including those that it still has to give up.
    pub assignment: TopicPartitions,
    /// The partitions that the member should eventually have.
    pub target: TopicPartitions,
}
