//! AlterShareGroupOffsets (91), version 0: resets the start offsets of an empty or a new group.
//!
//! - With a negative offset, the leader chooses one by `share.auto.offset.reset`.
//! - Unlike Kafka, a reset raises the group epoch, so that a leader's older writes are fenced.
//! - Unlike Kafka, the response does not give away the id of a topic that the client may not read.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use uuid::Uuid;

use super::{CodedError, admit_change, ask};
use crate::broker::api::caller::Caller;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::existing;
use crate::coordinator::group::share::{ShareRequest, ShareResponse, StartOffset};
use crate::coordinator::share::ShareKey;
use crate::format::acl::Operation;
use crate::units::Offset;
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;

pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let response = AlterShareGroupOffsetsResponse::default();
    match reset(broker, caller, &request).await {
        Ok(topics) => response.with_responses(topics),
        Err(failure) => {
            response.with_error_code(failure.code.to_wire()).with_error_message(failure.message)
        }
    }
}

async fn reset(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: &AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlteredTopic>, CodedError> {
    let group: Arc<str> = request.group_id.as_str().into();
    admit_change(broker, caller, Operation::Read, &group)?;
    let share_key = |topic: &Result<Arc<Topic>, ErrorCode>, index| -> Result<ShareKey, ErrorCode> {
        let (topic, partition) = existing(topic.as_deref(), index)?;
        Ok(ShareKey { group: group.clone(), topic: topic.id, partition })
    };

    // If a partition is named twice, its last offset counts.
    let mut lookups = Vec::new();
    let mut starts = BTreeMap::new();
    for topic in &request.topics {
        let lookup = caller.topic(Operation::Read, &TopicKey::Name(topic.topic_name.0.clone()));
        for partition in &topic.partitions {
            if let Ok(key) = share_key(&lookup, partition.partition_index) {
                starts.insert(key, Offset::from_wire(partition.start_offset));
            }
        }
        lookups.push(lookup);
    }

    let starts = starts.into_iter().map(|(key, start)| StartOffset { key, start }).collect();
    let response = ask(broker, &group, ShareRequest::Reset(starts)).await?;
    let ShareResponse::Reset(failures) = response else {
        unreachable!("a reset is answered as one")
    };

    let topics = request.topics.iter().zip(&lookups).map(|(topic, lookup)| {
        let partitions = topic.partitions.iter().map(|partition| {
            let CodedError { code, message } = match share_key(lookup, partition.partition_index) {
                Ok(key) => failures.get(&key).copied().map_or(CodedError::NONE, CodedError::from),
                Err(code) => code.into(),
            };
            AlteredPartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code.to_wire())
                .with_error_message(message)
        });
        let id =
            lookup.as_ref().map_or(Uuid::nil(), |known_topic| Uuid::from_bytes(known_topic.id.0));
        AlteredTopic::default()
            .with_topic_name(topic.topic_name.clone())
            .with_topic_id(id)
            .with_partitions(partitions.collect())
    });
    Ok(topics.collect())
}
