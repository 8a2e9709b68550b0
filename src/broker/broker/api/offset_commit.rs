//! OffsetCommit (8), versions 2 to 10.
//!
//! - A topic or partition that does not exist gets UNKNOWN_TOPIC_OR_PARTITION. From version 10 on,
//!   topics are named by id, and an unknown one gets UNKNOWN_TOPIC_ID. The offsets of the other
//!   partitions are still committed.
//! - Versions 2 to 4 may say for how long offsets are kept.
//! - From version 9 on, an unknown group gets GROUP_ID_NOT_FOUND instead of ILLEGAL_GENERATION.
//! - The response waits until the offsets are as durable as `__consumer_offsets` promises.

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::{ask, error_code, identity, owned_string, wire_code};
use crate::broker::api::{forward_changes, forward_group, topic_name};
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::request::{Commit, NewOffset};
use crate::coordinator::group::{GroupResponse, Request};
use crate::format::acl::Operation;
use crate::units::{PartitionId, TopicId};
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;
use crate::wire::versions::OFFSET_TOPIC_IDS_FROM;

/// Last version that has a retention time.
const RETENTION_UNTIL: i16 = 4;
/// First version that knows GROUP_ID_NOT_FOUND.
const GROUP_ERRORS_FROM: i16 = 9;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: OffsetCommitRequest,
    version: i16,
) -> OffsetCommitResponse {
    broker.served().await;
    let group = request.group_id.0.to_string();
    let member = &request.member_id;
    let instance = request.group_instance_id.clone();

    let mut topics = Vec::with_capacity(request.topics.len());
    let mut offsets = Vec::new();
    for topic in request.topics {
        topics.push(look_up(caller, topic, version, &mut offsets));
    }

    let outcomes = if offsets.is_empty() {
        Vec::new()
    } else {
        let count = offsets.len();
        let commit = Commit {
            identity: identity(&group, member, instance, request.generation_id_or_member_epoch),
            knows_group_errors: version >= GROUP_ERRORS_FROM,
            retention_ms: match version {
                ..=RETENTION_UNTIL => request.retention_time_ms,
                _ => -1,
            },
            offsets,
        };
        let response = if forward_group::is_protected(caller, &group) {
            let name =
                |new: &NewOffset| format!("{}-{} to {}", new.topic, new.partition, new.offset);
            let positions: Vec<_> = commit.offsets.iter().map(name).collect();
            forward_group::log_request(caller, "reset", &positions);
            forward_changes::change_group(broker, Request::Commit(commit)).await
        } else {
            ask(broker, &group, Request::Commit(commit)).await
        };
        match response {
            Ok(GroupResponse::Commit(Ok(outcomes))) => {
                outcomes.into_iter().map(wire_code).collect()
            }
            Ok(GroupResponse::Commit(Err(error))) => vec![error_code(error).to_wire(); count],
            Ok(_) => unreachable!("a commit is answered as one"),
            Err(code) => vec![code.to_wire(); count],
        }
    };

    let mut outcomes = outcomes.into_iter();
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if partition.error_code == PENDING {
            partition.error_code = outcomes.next().expect("every offset has its outcome");
        }
    }
    OffsetCommitResponse::default().with_topics(topics)
}

/// The placeholder for an error code that the coordinator has yet to decide. No real error has it.
const PENDING: i16 = i16::MAX;

/// Builds the response for a topic as far as the metadata decides it. Each valid partition gets
/// [`PENDING`], and its offset is added to `offsets` for the coordinator.
fn look_up(
    caller: Caller<'_>,
    requested: OffsetCommitRequestTopic,
    version: i16,
    offsets: &mut Vec<NewOffset>,
) -> OffsetCommitResponseTopic {
    let key = match version {
        OFFSET_TOPIC_IDS_FROM.. => TopicKey::Id(TopicId(requested.topic_id.into_bytes())),
        _ => TopicKey::Name(requested.name.0.clone()),
    };
    let topic = caller.topic(Operation::Read, &key);
    let name = topic.as_ref().map_or(requested.name, |topic| topic_name(&topic.name));
    let partitions = requested.partitions.into_iter().map(|partition| {
        let index = partition.partition_index;
        let error_code = match &topic {
            Err(code) => code.to_wire(),
            Ok(topic) if has_partition(topic, index) => {
                let topic_id =
                    if version >= OFFSET_TOPIC_IDS_FROM { topic.id } else { TopicId::ZERO };
                offsets.push(new_offset(topic, topic_id, partition));
                PENDING
            }
            Ok(_) => ErrorCode::UnknownTopicOrPartition.to_wire(),
        };
        OffsetCommitResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(error_code)
    });
    OffsetCommitResponseTopic::default()
        .with_partitions(partitions.collect())
        .with_name(name)
        .with_topic_id(requested.topic_id)
}

fn has_partition(topic: &Topic, partition: i32) -> bool {
    u32::try_from(partition).is_ok_and(|number| topic.leader_epoch(PartitionId(number)).is_some())
}

fn new_offset(
    topic: &Topic,
    topic_id: TopicId,
    partition: OffsetCommitRequestPartition,
) -> NewOffset {
    NewOffset {
        topic: topic.name.to_string(),
        topic_id,
        partition: partition.partition_index,
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: owned_string(partition.committed_metadata),
    }
}
