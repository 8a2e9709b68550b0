//! OffsetDelete (47), version 0: offsets of topics that the group's members don't subscribe to.
//!
//! A topic or partition that isn't there is UNKNOWN_TOPIC_OR_PARTITION; what nobody has committed
//! is deleted without an error.

use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequest;
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::{ask_named, code, wire};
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
    let found: Vec<_> = keys.map(|key| caller.topic(Operation::Read, &key)).collect();
    let mut partitions = Vec::new();
    for (topic, found) in request.topics.iter().zip(&found) {
        let name = topic.name.as_str();
        let numbers = topic.partitions.iter().map(|it| it.partition_index);
        let there = numbers.filter(|number| existing(found.as_deref(), *number).is_ok());
        partitions.extend(there.map(|number| (name.to_owned(), number)));
    }
    let delete = DeleteOffsets { group: group.clone(), partitions };
    let refused = |code: ErrorCode| OffsetDeleteResponse::default().with_error_code(code.to_wire());
    let mut outcomes = match ask_named(broker, &group, Request::DeleteOffsets(delete)).await {
        Ok(GroupResponse::DeleteOffsets(Ok(outcomes))) => outcomes.into_iter(),
        Ok(GroupResponse::DeleteOffsets(Err(error))) => return refused(code(error)),
        Ok(_) => unreachable!("a deletion is answered as one"),
        Err(code) => return refused(code),
    };
    let topics = request.topics.into_iter().zip(found).map(|(topic, found)| {
        let partitions = topic.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let error = match existing(found.as_deref(), index) {
                Ok(_) => wire(outcomes.next().expect("every offset has its outcome")),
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
