//! OffsetDelete (47), version 0: deletes a group's offsets in topics that its members don't
//! subscribe to.
//!
//! A topic or partition that does not exist gets UNKNOWN_TOPIC_OR_PARTITION. Deleting an offset
//! that was never committed succeeds.

use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequest;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::{ask_named, error_code, wire_code};
use crate::broker::api::{forward_changes, forward_group};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::existing;
use crate::coordinator::group::request::DeleteOffsets;
use crate::coordinator::group::{GroupResponse, Request};
use crate::format::acl::Operation;
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    broker.served().await;
    let group = request.group_id.0.to_string();
    let keys = request.topics.iter().map(|topic| TopicKey::Name(topic.name.0.clone()));
    let lookups: Vec<_> = keys.map(|key| caller.topic(Operation::Read, &key)).collect();
    let mut partitions = Vec::new();
    for (topic, lookup) in request.topics.iter().zip(&lookups) {
        for partition in &topic.partitions {
            let index = partition.partition_index;
            if existing(lookup.as_deref(), index).is_ok() {
                partitions.push((topic.name.as_str().to_owned(), index));
            }
        }
    }

    let is_protected = forward_group::is_protected(caller, &group);
    if is_protected && !partitions.is_empty() {
        let names: Vec<_> =
            partitions.iter().map(|(topic, index)| format!("{topic}-{index}")).collect();
        forward_group::log_request(caller, "delete offsets of", &names);
    }

    let delete = Request::DeleteOffsets(DeleteOffsets { group: group.clone(), partitions });
    let response = if is_protected {
        forward_changes::change_group(broker, delete).await
    } else {
        ask_named(broker, &group, delete).await
    };
    let refused = |code: ErrorCode| OffsetDeleteResponse::default().with_error_code(code.to_wire());
    let mut outcomes = match response {
        Ok(GroupResponse::DeleteOffsets(Ok(outcomes))) => outcomes.into_iter(),
        Ok(GroupResponse::DeleteOffsets(Err(error))) => return refused(error_code(error)),
        Ok(_) => unreachable!("a deletion is answered as one"),
        Err(code) => return refused(code),
    };

    // The coordinator has returned one outcome for each partition that exists.
    let topics = request.topics.into_iter().zip(lookups).map(|(topic, lookup)| {
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let error = match existing(lookup.as_deref(), index) {
                Ok(_) => wire_code(outcomes.next().expect("every offset has its outcome")),
                Err(code) => code.to_wire(),
            };
            OffsetDeleteResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(error)
        });
        let partitions = partitions.collect();
        OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}
