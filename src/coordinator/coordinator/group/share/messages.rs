//! The requests and responses of share groups, and their calls to the share coordinator.
//!
//! A *share-partition* is a partition as one share group reads it. The share coordinator stores its
//! state.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::request::Client;
use crate::coordinator::group::response::Beat;
use crate::coordinator::group::share::ShareMember;
use crate::coordinator::share::ShareKey;
use crate::units::{Offset, TopicId};

/// A request about one share group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareRequest {
    /// ShareGroupHeartbeat.
    Heartbeat(ShareHeartbeat),
    /// ShareGroupDescribe.
    Describe,
    /// Lists the initialized partitions.
    Partitions,
    /// Lists the partitions that were added while no member subscribed to their topics.
    AddedPartitions,
    /// AlterShareGroupOffsets.
    Reset(Vec<StartOffset>),
    /// DeleteShareGroupOffsets.
    DeleteOffsets(Vec<TopicId>),
    /// DeleteGroups.
    Delete,
    /// Reports the end of a task, with the share-partitions for which it has failed.
    Finished(Arc<StateTask>, BTreeMap<ShareKey, GroupError>),
}

/// A heartbeat with which a member joins, stays or leaves. `None` stands for an unchanged field.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareHeartbeat {
    /// The id that the member has chosen.
    pub member: Arc<str>,
    /// The member's epoch: 0 to join, -1 to leave.
    pub epoch: i32,
    /// The member's rack.
    pub rack: Option<String>,
    /// The subscribed topics.
    pub topics: Option<Vec<String>>,
    /// The sender.
    pub client: Client,
}

/// The response to a [`ShareRequest`] that was not refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareResponse {
    /// The response to a heartbeat.
    Heartbeat(Beat),
    /// The description of the group.
    Describe(DescribedShareGroup),
    /// The listed partitions, in ascending order.
    Partitions(Vec<ShareKey>),
    /// The share-partitions that were not reset.
    Reset(BTreeMap<ShareKey, GroupError>),
    /// The outcome for each named topic that had state.
    DeleteOffsets(BTreeMap<TopicId, Result<(), GroupError>>),
    /// The request was carried out.
    Done,
}

/// A share group with its members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedShareGroup {
    /// `Empty` or `Stable`.
    pub state: &'static str,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the targets were computed.
    pub target_epoch: i32,
    /// The members by id.
    pub members: BTreeMap<Arc<str>, ShareMember>,
}

/// A call to the share coordinator on behalf of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateTask {
    /// The group.
    pub group: Arc<str>,
    /// The state epoch. It is greater than that of the group's earlier tasks, and so fences them.
    pub epoch: i32,
    /// The change to be made.
    pub change: StateChange,
}

/// A change of the state of some share-partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StateChange {
    /// Gives the share-partitions their first state.
    Initialize(Vec<StartOffset>),
    /// Replaces the state of the share-partitions.
    Reset(Vec<StartOffset>),
    /// Deletes the state of the share-partitions.
    Delete(Vec<ShareKey>),
}

/// The offset at which a share-partition begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StartOffset {
    /// The share-partition.
    pub key: ShareKey,
    /// The offset. With `None`, the partition's leader chooses it by `share.auto.offset.reset`.
    pub start: Option<Offset>,
}

impl ShareRequest {
    /// Whether the request may write records.
    pub fn may_write(&self) -> bool {
        !matches!(
            self,
            ShareRequest::Describe | ShareRequest::Partitions | ShareRequest::AddedPartitions
        )
    }
}
