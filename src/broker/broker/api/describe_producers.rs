//! DescribeProducers (61), version 0: the producer state of partitions. A partition that is named
//! again is described once. Followers answer too.

use std::collections::{HashMap, HashSet};

use kafka_protocol::messages::describe_producers_request::DescribeProducersRequest;
use kafka_protocol::messages::describe_producers_response::{
    DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::text;
use crate::broker::state::BrokerShard;
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::format::producer_snapshot::ProducerEntry;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    mut request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    broker.served().await;
    let mut distinct_partitions: HashMap<StrBytes, HashSet<i32>> = HashMap::new();
    for topic in &mut request.topics {
        let numbers = distinct_partitions.entry(topic.name.0.clone()).or_default();
        topic.partition_indexes.retain(|number| numbers.insert(*number));
    }

    let locations = request.topics.iter().flat_map(|requested_topic| {
        let topic = match TopicName::new(&requested_topic.name) {
            Ok(_) => caller.topic(Operation::Read, &TopicKey::Name(requested_topic.name.0.clone())),
            Err(_) => Err(ErrorCode::InvalidTopicException),
        };
        let numbers = requested_topic.partition_indexes.iter();
        numbers.map(move |number| (broker.replica_location(topic.as_deref(), *number), ()))
    });
    let mut outcomes =
        broker.visit(locations, async |_, partition, ()| Ok(partition.producers())).await;

    let topics = request.topics.into_iter().map(|topic| {
        let name_error = TopicName::new(&topic.name).err().map(|error| text(&error.to_string()));
        let partitions =
            topic.partition_indexes.iter().zip(&mut outcomes).map(|(number, outcome)| {
                let response = PartitionResponse::default()
                    .with_partition_index(*number)
                    .with_error_message(name_error.clone());
                match outcome {
                    Ok(producers) => {
                        response.with_active_producers(producers.iter().map(describe).collect())
                    }
                    Err(code @ ErrorCode::TopicAuthorizationFailed) => response
                        .with_error_code(code.to_wire())
                        .with_error_message(Some(text("Topic authorization failed."))),
                    Err(code) => response.with_error_code(code.to_wire()),
                }
            });
        TopicResponse::default().with_partitions(partitions.collect()).with_name(topic.name)
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

fn describe(producer: &ProducerEntry) -> ProducerState {
    ProducerState::default()
        .with_producer_id(producer.producer_id.0.into())
        .with_producer_epoch(producer.epoch.0.into())
        .with_last_sequence(producer.batch.map_or(-1, |batch| batch.last_sequence.0))
        .with_last_timestamp(producer.timestamp.0)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(producer.transaction.map_or(-1, |offset| offset.to_wire()))
}
