//! The requests to a group coordinator, decoded from their wire format.

use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::group::cuts::Cuts;
use crate::coordinator::group::share::ShareRequest;
use crate::log::producers::Marker;
use crate::units::{ProducerEpoch, ProducerId, TopicId};

/// A request to a group coordinator. Most variants stand for the Kafka request that is named.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// JoinGroup.
    Join(Join),
    /// SyncGroup.
    Sync(Sync),
    /// Heartbeat.
    Heartbeat(Identity),
    /// LeaveGroup.
    Leave(Leave),
    /// OffsetCommit.
    Commit(Commit),
    /// TxnOffsetCommit.
    CommitTransactional(TransactionalCommit),
    /// WriteTxnMarkers for this partition.
    EndTransaction(Marker),
    /// OffsetFetch of one group.
    Fetch(Fetch),
    /// OffsetDelete.
    DeleteOffsets(DeleteOffsets),
    /// ConsumerGroupHeartbeat.
    ConsumerHeartbeat(ConsumerHeartbeat),
    /// ConsumerGroupDescribe of one group.
    ConsumerDescribe(String),
    /// DescribeGroups of one group.
    Describe(String),
    /// ListGroups.
    List,
    /// DeleteGroups of one group.
    Delete(String),
    /// A request about the share group with this id.
    Share(String, ShareRequest),
    /// A notice that the topics with these names and ids were deleted.
    TopicsDeleted(Arc<[(String, TopicId)]>),
    /// A notice that logs have lost their ends.
    LogsCut(Arc<Cuts>),
}

/// The client that sends a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Client {
    /// The client's `client.id`.
    pub id: String,
    /// The client's address, as Java prints it.
    pub host: String,
    /// The principal as which the client has authenticated.
    pub principal: Arc<str>,
}

/// A JoinGroup request, with which a client joins a group by the classic protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Join {
    /// The group's name.
    pub group: String,
    /// The member id. It is empty if the client has none yet.
    pub member: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The sender.
    pub client: Client,
    /// A random id, which the member gets if `member` is empty.
    pub fresh_id: String,
    /// Whether a client without a member id has to join again with `fresh_id` (from version 4 on).
    pub needs_id: bool,
    /// Whether the client can be the leader without computing assignments (from version 9 on).
    pub can_skip_assignment: bool,
    /// The kind of client, such as `consumer`.
    pub protocol_type: String,
    /// The name and the member's metadata for each supported protocol, with the preferred one
    /// first.
    pub protocols: Vec<(String, Bytes)>,
    /// The time without a heartbeat after which the member is removed.
    pub session_timeout_ms: i32,
    /// The time that the member may take to join again in a rebalance.
    pub rebalance_timeout_ms: i32,
}

/// A ConsumerGroupHeartbeat request, with which a member joins, stays or leaves. `None` stands for
/// a field that has not changed since the member's last heartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerHeartbeat {
    /// The group's name.
    pub group: String,
    /// The member id. It is empty if the client has none yet.
    pub member: String,
    /// The member's epoch, or 0 to join, -1 to leave, and -2 to leave and come back later.
    pub epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The member's rack.
    pub rack: Option<String>,
    /// The time that the member may take to give up partitions, or -1 if that has not changed.
    pub rebalance_timeout_ms: i32,
    /// The names of the topics that the member subscribes to.
    pub topics: Option<Vec<String>>,
    /// The regular expression by which the member subscribes. An empty string means none.
    pub regex: Option<String>,
    /// The assignor that the member prefers.
    pub assignor: Option<String>,
    /// The partitions that the member has at present.
    pub owned: Option<Vec<(TopicId, Vec<i32>)>>,
    /// The sender.
    pub client: Client,
    /// A random id, which the member gets if `member` is empty.
    pub fresh_id: String,
    /// Whether the client must choose its own member id (from version 1 on).
    pub brings_id: bool,
}

/// The fields by which a request identifies its sender as a member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The group's name.
    pub group: String,
    /// The member id.
    pub member: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The generation, or the member epoch, that the sender believes to be current.
    pub generation: i32,
}

/// A SyncGroup request, with which a member asks for its assignment. The leader's request carries
/// the assignments of all members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sync {
    /// The sender.
    pub identity: Identity,
    /// The protocol type that the member believes the group has, from version 5 on.
    pub protocol_type: Option<String>,
    /// The protocol that the member believes the group has chosen, from version 5 on.
    pub protocol: Option<String>,
    /// Each member's id and assignment. They are ignored unless the sender is the leader.
    pub assignments: Vec<(String, Bytes)>,
}

/// A LeaveGroup request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leave {
    /// The group's name.
    pub group: String,
    /// The member id and the instance id of each member that leaves. The member id is empty for a
    /// static member that is removed by its instance id alone.
    pub members: Vec<(String, Option<String>)>,
}

/// An offset to be committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewOffset {
    /// The topic's name.
    pub topic: String,
    /// The topic's id, or zero if it is unknown.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// The leader epoch of the last record that was consumed, or -1 for none.
    pub leader_epoch: i32,
    /// A string that the client stores with the offset.
    pub metadata: Option<String>,
}

/// An OffsetCommit request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Commit {
    /// The sender. Its generation is -1 if it is not a member.
    pub identity: Identity,
    /// Whether the request has version 9 or later. Such a client understands member epochs, and
    /// gets GROUP_ID_NOT_FOUND instead of ILLEGAL_GENERATION for an unknown group.
    pub knows_group_errors: bool,
    /// The time for which the offsets are kept, if the client chooses it (up to version 4), or -1.
    pub retention_ms: i64,
    /// The offsets to commit.
    pub offsets: Vec<NewOffset>,
}

/// A TxnOffsetCommit request, which commits offsets as part of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionalCommit {
    /// The consumer for which the producer commits. Its generation is -1 if it is not a member.
    pub identity: Identity,
    /// The producer.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: ProducerEpoch,
    /// The offsets to commit.
    pub offsets: Vec<NewOffset>,
}

/// A partition whose committed offset is requested.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WantedOffset {
    /// The topic's name. All partitions of a topic share the string.
    pub topic: Arc<str>,
    /// The topic's id, or zero if it is unknown.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: i32,
}

/// An OffsetFetch request for one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fetch {
    /// The group's name.
    pub group: String,
    /// The sender's member id and member epoch, if the request has them (from version 9 on).
    pub member: Option<(String, i32)>,
    /// The requested partitions, or `None` for all that have an offset.
    pub wanted: Option<Vec<WantedOffset>>,
    /// Whether an offset that an open transaction is about to change is reported as an error.
    pub require_stable: bool,
}

/// An OffsetDelete request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteOffsets {
    /// The group's name.
    pub group: String,
    /// The topic's name and the partition's number of each offset to delete.
    pub partitions: Vec<(String, i32)>,
}
