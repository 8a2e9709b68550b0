//! Administration of consumer groups: lists their members, and reads and changes their offsets.

use kafka_protocol::messages::describe_groups_response::DescribedGroupMember;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    FindCoordinatorRequest, FindCoordinatorResponse, GroupId, ListGroupsRequest,
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, TopicName,
    consumer_group_describe_response as new_groups, describe_groups_response as classic,
};
use kafka_protocol::protocol::Request as _;

use super::cluster::{Client, join_address};
use super::connection::Connection;
use super::error::ClientError;
use super::member::protocol;
use super::resources::only;
use super::share;
use crate::sorting::DynSort;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;
use crate::wire::unread::{self, UNREAD_TAG, UnreadCount};

pub(super) const GROUP_ID_NOT_FOUND: i16 = ErrorCode::GroupIdNotFound.to_wire();
/// The state that older coordinators report for an unknown group, in place of an error code.
pub(super) const DEAD: &str = "Dead";

/// The kind of key that FindCoordinator looks up.
#[derive(Clone, Copy)]
pub(super) enum CoordinatorKind {
    Group,
    Transaction,
}

/// A partition of a topic.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
}

impl TopicPartition {
    /// A partition of this topic.
    pub fn new(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition { topic: topic.to_owned(), partition }
    }
}

/// A group as its coordinator lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupListing {
    /// Its name.
    pub id: String,
    /// `consumer` for consumers; empty for a group that only has offsets.
    pub protocol_type: String,
    /// Its state, empty when the broker doesn't say (before Kafka 2.6).
    pub state: String,
    /// `classic`, `consumer` (KIP-848) or `share`; empty when the broker doesn't say.
    pub kind: String,
    /// The broker that coordinates it.
    pub coordinator: i32,
}

/// A group with its members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupDescription {
    /// Its name.
    pub id: String,
    /// `classic`, `share`, or `consumer` when its members speak KIP-848's protocol.
    pub kind: &'static str,
    /// Its state, in Kafka's words.
    pub state: String,
    /// The assignor; empty without members.
    pub assignor: String,
    /// Host and port of the broker that coordinates it.
    pub coordinator: String,
    /// Its members.
    pub members: Vec<GroupMember>,
}

impl GroupDescription {
    /// Whether the group has members, which would overwrite offsets that an operator commits.
    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    #[doc(hidden)]
    pub fn is_share(&self) -> bool {
        self.kind == share::SHARE
    }
}

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupMember {
    /// The id that the coordinator gave it.
    pub id: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// The member's client id.
    pub client_id: String,
    /// The host that the member connects from.
    pub host: String,
    /// The partitions that are assigned to the member.
    pub assigned: Vec<TopicPartition>,
}

/// An offset that a group has committed, or that is to be committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Committed {
    /// The partition.
    pub at: TopicPartition,
    /// The next offset to be read.
    pub offset: i64,
    /// The leader epoch of the record before `offset`; -1 if it is unknown.
    pub leader_epoch: i32,
    /// The text that the member has committed with the offset.
    pub metadata: String,
}

impl Client {
    /// A connection to the broker that coordinates the group.
    ///
    /// # Errors
    /// [`ClientError`]. While the group has no coordinator, the call retries until it times out.
    pub async fn coordinator(&self, group: &str) -> Result<Connection, ClientError> {
        let what = format!("looking for the coordinator of group {group:?}");
        self.retried(what, move || self.try_coordinator(group)).await
    }

    /// Asks once for a group's coordinator. Returns the broker's reason if there is none and the
    /// broker gives one.
    #[doc(hidden)]
    pub async fn why_no_coordinator(&self, group: &str) -> Option<String> {
        const UNAVAILABLE: i16 = ErrorCode::CoordinatorNotAvailable.to_wire();
        match self.try_coordinator(group).await {
            Err(ClientError::Refused { code: UNAVAILABLE, message, .. }) if !message.is_empty() => {
                Some(message)
            }
            _ => None,
        }
    }

    pub(super) async fn try_coordinator(&self, group: &str) -> Result<Connection, ClientError> {
        self.try_coordinator_of(CoordinatorKind::Group, group).await
    }

    pub(super) async fn try_coordinator_of(
        &self,
        kind: CoordinatorKind,
        key: &str,
    ) -> Result<Connection, ClientError> {
        let (key_type, noun) = match kind {
            CoordinatorKind::Group => (0, "group"),
            CoordinatorKind::Transaction => (1, "transactional id"),
        };
        let connection = self.any_connection().await?;
        let header = connection.header(FindCoordinatorRequest::KEY)?;
        let request = FindCoordinatorRequest::default().with_key_type(key_type);
        let request = match header.version {
            0..=3 => request.with_key(text(key)),
            _ => request.with_coordinator_keys(vec![text(key)]),
        };
        let response: FindCoordinatorResponse = connection.ask_with(header, &request).await?;
        let (code, message, host, port) = match response.coordinators.first() {
            Some(coordinator) => (
                coordinator.error_code,
                &coordinator.error_message,
                &coordinator.host,
                coordinator.port,
            ),
            None => (response.error_code, &response.error_message, &response.host, response.port),
        };
        let what = || format!("look for the coordinator of {noun} {key:?}");
        ClientError::check_message(code, message.as_deref(), what)?;
        self.connection_to(&join_address(host, port)).await
    }

    /// The groups of all brokers, by name.
    ///
    /// # Errors
    /// [`ClientError`], even if only one broker can't be asked.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, ClientError> {
        self.retried_elsewhere("listing groups".to_owned(), move || self.try_list_groups()).await
    }

    async fn try_list_groups(&self) -> Result<Vec<GroupListing>, ClientError> {
        let cluster = self.metadata(Some(&[])).await?;
        let mut all = Vec::new();
        for broker in &cluster.brokers {
            all.extend(self.groups_at(broker.id).await?);
        }
        all.dyn_sort_by(|left, right| left.id.cmp(&right.id));
        all.dedup_by(|left, right| left.id == right.id);
        Ok(all)
    }

    /// The groups of one broker, which is asked once.
    #[doc(hidden)]
    pub async fn groups_at(&self, broker: i32) -> Result<Vec<GroupListing>, ClientError> {
        let response = self.broker(broker).await?.ask(&ListGroupsRequest::default()).await?;
        ClientError::check(response.error_code, || format!("list groups of {broker}"))?;
        let listed = response.groups.iter().map(|group| GroupListing {
            id: group.group_id.to_string(),
            protocol_type: group.protocol_type.to_string(),
            state: group.group_state.to_string(),
            kind: group.group_type.to_string(),
            coordinator: broker,
        });
        Ok(listed.collect())
    }

    /// A group with its members; `None` when there is no such group.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn describe_group(
        &self,
        group: &str,
    ) -> Result<Option<GroupDescription>, ClientError> {
        let what = format!("describing group {group:?}");
        self.retried(what, move || self.try_describe_group(group)).await
    }

    async fn try_describe_group(
        &self,
        group: &str,
    ) -> Result<Option<GroupDescription>, ClientError> {
        let connection = self.try_coordinator(group).await?;
        let request = DescribeGroupsRequest::default().with_groups(vec![group_id(group)]);
        let response = connection.ask(&request).await?;
        let described = only(&connection, response.groups, "groups")?;
        let is_absent =
            described.error_code == GROUP_ID_NOT_FOUND || &*described.group_state == DEAD;
        if !is_absent {
            let what = || format!("describe group {group:?}");
            let message = described.error_message.as_deref();
            ClientError::check_message(described.error_code, message, what)?;
            return Ok(Some(from_classic(&connection, &described)));
        }
        if !connection.speaks(ConsumerGroupDescribeRequest::KEY) {
            return Ok(None);
        }
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(group)]);
        let response = connection.ask(&request).await?;
        let described = only(&connection, response.groups, "groups")?;
        if described.error_code == GROUP_ID_NOT_FOUND {
            return share::describe_one(&connection, group).await;
        }
        let what = || format!("describe group {group:?}");
        let message = described.error_message.as_deref();
        ClientError::check_message(described.error_code, message, what)?;
        Ok(Some(from_new(&connection, &described)))
    }

    /// The group's committed offsets, sorted by topic and partition.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn committed_offsets(&self, group: &str) -> Result<Vec<Committed>, ClientError> {
        let what = format!("asking for the offsets of group {group:?}");
        self.retried(what, move || self.try_committed_offsets(group, None)).await
    }

    /// The group's committed offsets in these partitions.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn committed_offsets_of(
        &self,
        group: &str,
        wanted: &[TopicPartition],
    ) -> Result<Vec<Committed>, ClientError> {
        let what = format!("asking for the offsets of group {group:?}");
        self.retried(what, move || self.try_committed_offsets(group, Some(wanted))).await
    }

    async fn try_committed_offsets(
        &self,
        group: &str,
        wanted: Option<&[TopicPartition]>,
    ) -> Result<Vec<Committed>, ClientError> {
        let connection = self.try_coordinator(group).await?;
        let header = connection.header(OffsetFetchRequest::KEY)?;
        let topics = wanted.map(offset_fetch_topics);
        let request = OffsetFetchRequest::default().with_require_stable(header.version >= 7);
        let request = match header.version {
            0..=7 => request.with_group_id(group_id(group)).with_topics(topics),
            _ => request.with_groups(vec![
                OffsetFetchRequestGroup::default()
                    .with_group_id(group_id(group))
                    .with_topics(topics.map(|topics| topics.into_iter().map(renamed).collect())),
            ]),
        };
        let response = connection.ask_with(header, &request).await?;
        let (code, mut committed) = read_committed(response);
        ClientError::check(code, || format!("ask for the offsets of group {group:?}"))?;
        committed.retain(|commit| commit.offset >= 0);
        committed.dyn_sort_by(|left, right| left.at.cmp(&right.at));
        Ok(committed)
    }

    /// The offsets that were deleted before these groups had read them, by group. `coordinator` is
    /// the address of their coordinator. Only uringlog knows such counts.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn unread_counts(
        &self,
        coordinator: &str,
        groups: &[&str],
    ) -> Result<Vec<(String, Vec<UnreadCount>)>, ClientError> {
        let connection = self.connection_to(coordinator).await?;
        let header = connection.header(OffsetFetchRequest::KEY)?;
        if header.version < 8 {
            return Ok(Vec::new());
        }
        let question = |group: &&str| {
            OffsetFetchRequestGroup::default()
                .with_group_id(group_id(group))
                .with_topics(Some(Vec::new()))
                .with_unknown_tagged_field(UNREAD_TAG, bytes::Bytes::new())
        };
        let request =
            OffsetFetchRequest::default().with_groups(groups.iter().map(question).collect());
        let mut counts = Vec::new();
        for group in connection.ask_with(header, &request).await?.groups {
            if let Some(field) = group.unknown_tagged_fields.get(&UNREAD_TAG) {
                counts.push((group.group_id.0.to_string(), unread::decode(field)));
            }
        }
        Ok(counts)
    }

    /// Commits for a group without members.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for the first partition that is refused: UNKNOWN_MEMBER_ID when
    /// the group has members.
    pub async fn commit_offsets(
        &self,
        group: &str,
        offsets: &[Committed],
    ) -> Result<(), ClientError> {
        let what = format!("committing offsets of group {group:?}");
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id(group))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(commit_topics(offsets));
        let request = &request;
        let attempt = move || async move {
            let connection = self.try_coordinator(group).await?;
            check_commit(group, connection.ask(request).await?)
        };
        self.retried(what, attempt).await
    }

    /// Deletes the group's committed offsets in these partitions. Returns an error code for each
    /// partition, which is 0 on success.
    ///
    /// # Errors
    /// [`ClientError`] when nothing was done.
    pub async fn delete_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<(TopicPartition, i16)>, ClientError> {
        let what = format!("deleting offsets of group {group:?}");
        self.retried_elsewhere(what, move || self.try_delete_offsets(group, partitions)).await
    }

    async fn try_delete_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<(TopicPartition, i16)>, ClientError> {
        let connection = self.coordinator(group).await?;
        let partition = |at: &TopicPartition| {
            OffsetDeleteRequestPartition::default().with_partition_index(at.partition)
        };
        let topic = |of_topic: &[TopicPartition]| {
            OffsetDeleteRequestTopic::default()
                .with_name(TopicName(text(&of_topic[0].topic)))
                .with_partitions(of_topic.iter().map(partition).collect())
        };
        let topics = partitions.chunk_by(|left, right| left.topic == right.topic).map(topic);
        let request = OffsetDeleteRequest::default()
            .with_group_id(group_id(group))
            .with_topics(topics.collect());
        let response = connection.ask(&request).await?;
        ClientError::check(response.error_code, || format!("delete offsets of group {group:?}"))?;
        let mut error_codes = Vec::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let at = TopicPartition::new(&topic.name, partition.partition_index);
                error_codes.push((at, partition.error_code));
            }
        }
        Ok(error_codes)
    }

    /// Deletes a group without members, and what it has committed.
    ///
    /// # Errors
    /// [`ClientError::Refused`]: NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        let what = format!("deleting group {group:?}");
        self.retried_elsewhere(what, move || self.try_delete_group(group)).await
    }

    async fn try_delete_group(&self, group: &str) -> Result<(), ClientError> {
        let connection = self.coordinator(group).await?;
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(group)]);
        let response = connection.ask(&request).await?;
        let deleted = only(&connection, response.results, "results")?;
        ClientError::check(deleted.error_code, || format!("delete group {group:?}"))
    }
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(super) fn group_id(group: &str) -> GroupId {
    GroupId(text(group))
}

pub(super) fn from_classic(
    connection: &Connection,
    group: &classic::DescribedGroup,
) -> GroupDescription {
    let member = |member: &DescribedGroupMember| GroupMember {
        id: member.member_id.to_string(),
        instance: member.group_instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.to_string(),
        host: member.client_host.trim_start_matches('/').to_owned(),
        assigned: protocol::read_assignment(&member.member_assignment).unwrap_or_default(),
    };
    GroupDescription {
        id: group.group_id.to_string(),
        kind: "classic",
        state: group.group_state.to_string(),
        assignor: group.protocol_data.to_string(),
        coordinator: connection.address().to_owned(),
        members: group.members.iter().map(member).collect(),
    }
}

pub(super) fn from_new(
    connection: &Connection,
    group: &new_groups::DescribedGroup,
) -> GroupDescription {
    let assigned = |topic: &new_groups::TopicPartitions| {
        let name = topic.topic_name.to_string();
        let named = move |partition: &i32| TopicPartition::new(&name, *partition);
        topic.partitions.iter().map(named).collect::<Vec<_>>()
    };
    let member = |member: &new_groups::Member| GroupMember {
        id: member.member_id.to_string(),
        instance: member.instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.to_string(),
        host: member.client_host.trim_start_matches('/').to_owned(),
        assigned: member.assignment.topic_partitions.iter().flat_map(assigned).collect(),
    };
    GroupDescription {
        id: group.group_id.to_string(),
        kind: "consumer",
        state: group.group_state.to_string(),
        assignor: group.assignor_name.to_string(),
        coordinator: connection.address().to_owned(),
        members: group.members.iter().map(member).collect(),
    }
}

fn offset_fetch_topics(wanted: &[TopicPartition]) -> Vec<OffsetFetchRequestTopic> {
    let topic = |of_topic: &[TopicPartition]| {
        OffsetFetchRequestTopic::default()
            .with_name(TopicName(text(&of_topic[0].topic)))
            .with_partition_indexes(of_topic.iter().map(|at| at.partition).collect())
    };
    wanted.chunk_by(|left, right| left.topic == right.topic).map(topic).collect()
}

/// Converts a topic of an OffsetFetch request to the form of versions 8 and later.
fn renamed(topic: OffsetFetchRequestTopic) -> OffsetFetchRequestTopics {
    OffsetFetchRequestTopics::default()
        .with_name(topic.name)
        .with_partition_indexes(topic.partition_indexes)
}

/// Returns the first error code of the group or a partition (0 if none), and the offsets.
pub(super) fn read_committed(response: OffsetFetchResponse) -> (i16, Vec<Committed>) {
    let mut code = response.error_code;
    let mut committed = Vec::new();
    let mut note_error = |error_code: i16| {
        if code == 0 {
            code = error_code;
        }
    };

    // Up to version 7 the response is about one group, and lists its topics directly.
    for topic in &response.topics {
        for partition in &topic.partitions {
            note_error(partition.error_code);
            committed.push(Committed {
                at: TopicPartition::new(&topic.name, partition.partition_index),
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata.as_deref().unwrap_or_default().to_owned(),
            });
        }
    }

    // Later versions have a list of groups.
    for group in &response.groups {
        note_error(group.error_code);
        for topic in &group.topics {
            for partition in &topic.partitions {
                note_error(partition.error_code);
                committed.push(Committed {
                    at: TopicPartition::new(&topic.name, partition.partition_index),
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.metadata.as_deref().unwrap_or_default().to_owned(),
                });
            }
        }
    }
    (code, committed)
}

pub(super) fn commit_topics(offsets: &[Committed]) -> Vec<OffsetCommitRequestTopic> {
    let partition = |commit: &Committed| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(commit.at.partition)
            .with_committed_offset(commit.offset)
            .with_committed_metadata(Some(text(&commit.metadata)))
    };
    let topic = |of_topic: &[Committed]| {
        OffsetCommitRequestTopic::default()
            .with_name(TopicName(text(&of_topic[0].at.topic)))
            .with_partitions(of_topic.iter().map(partition).collect())
    };
    let topics = offsets.chunk_by(|left, right| left.at.topic == right.at.topic);
    topics.map(topic).collect()
}

/// Fails with the first partition that was refused.
pub(super) fn check_commit(
    group: &str,
    response: kafka_protocol::messages::OffsetCommitResponse,
) -> Result<(), ClientError> {
    for topic in &response.topics {
        for partition in &topic.partitions {
            let name = &topic.name;
            let index = partition.partition_index;
            ClientError::check(partition.error_code, || {
                format!("commit for group {group:?} in partition {index} of topic {name:?}")
            })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::offset_fetch_response as fetched;

    use super::*;

    #[test]
    fn commits_of_one_topic_stand_together() {
        let commit = |topic: &str, partition, offset| Committed {
            at: TopicPartition::new(topic, partition),
            offset,
            leader_epoch: -1,
            metadata: String::new(),
        };
        let topics = commit_topics(&[commit("a", 0, 5), commit("a", 1, 6), commit("b", 0, 7)]);
        let found: Vec<_> =
            topics.iter().map(|topic| (topic.name.to_string(), topic.partitions.len())).collect();
        assert_eq!(found, [("a".to_owned(), 2), ("b".to_owned(), 1)]);
        assert_eq!(topics[1].partitions[0].committed_offset, 7);
    }

    #[test]
    fn offsets_are_read_from_old_and_new_answers() {
        let old = fetched::OffsetFetchResponsePartition::default()
            .with_partition_index(3)
            .with_committed_offset(9);
        let topic = fetched::OffsetFetchResponseTopic::default()
            .with_name(TopicName(text("t")))
            .with_partitions(vec![old]);
        let (code, old) = read_committed(OffsetFetchResponse::default().with_topics(vec![topic]));
        let new = fetched::OffsetFetchResponsePartitions::default()
            .with_partition_index(3)
            .with_committed_offset(9)
            .with_error_code(88);
        let topic = fetched::OffsetFetchResponseTopics::default()
            .with_name(TopicName(text("t")))
            .with_partitions(vec![new]);
        let group = fetched::OffsetFetchResponseGroup::default().with_topics(vec![topic]);
        let (later, new) = read_committed(OffsetFetchResponse::default().with_groups(vec![group]));
        assert_eq!((code, later), (0, 88));
        assert_eq!(old, new);
        assert_eq!((old[0].at.clone(), old[0].offset), (TopicPartition::new("t", 3), 9));
    }
}
