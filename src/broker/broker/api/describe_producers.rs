//! DescribeProducers (61), version 0: what partitions know of producers, each
//! once however often it is named. Followers answer too.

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
    let mut seen: HashMap<StrBytes, HashSet<i32>> = HashMap::new();
    for wanted in &mut request.topics {
        let seen = seen.entry(wanted.name.0.clone()).or_default();
        wanted.partition_indexes.retain(|number| seen.insert(*number));
    }
    let wanted = request.topics.iter().flat_map(|wanted| {
        let name = TopicName::new(&wanted.name).map_err(|_| ErrorCode::InvalidTopicException);
        let topic = name
            .and_then(|_| caller.topic(Operation::Read, &TopicKey::Name(wanted.name.0.clone())));
        wanted
            .partition_indexes
            .iter()
            .map(move |it| (broker.replica_location(topic.as_deref(), *it), ()))
    });
    let mut found = broker.visit(wanted, async |_, partition, ()| Ok(partition.producers())).await;
    let topics = request.topics.into_iter().map(|wanted| {
        let message = TopicName::new(&wanted.name).err().map(|error| text(&error.to_string()));
        let partitions = wanted.partition_indexes.iter().zip(&mut found).map(|(number, found)| {
            let response = PartitionResponse::default()
                .with_partition_index(*number)
                .with_error_message(message.clone());
            match found {
                Ok(producers) => {
                    response.with_active_producers(producers.iter().map(state).collect())
                }
                Err(code @ ErrorCode::TopicAuthorizationFailed) => response
                    .with_error_code(code.to_wire())
                    .with_error_message(Some(text("Topic authorization failed."))),
                Err(code) => response.with_error_code(code.to_wire()),
            }
        });
        TopicResponse::default().with_partitions(partitions.collect()).with_name(wanted.name)
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

fn state(it: &ProducerEntry) -> ProducerState {
    ProducerState::default()
        .with_producer_id(it.producer_id.0.into())
        .with_producer_epoch(it.epoch.0.into())
        .with_last_sequence(it.batch.map_or(-1, |batch| batch.last_sequence.0))
        .with_last_timestamp(it.timestamp.0)
        .with_coordinator_epoch(it.coordinator_epoch)
        .with_current_txn_start_offset(it.transaction.map_or(-1, |offset| offset.to_wire()))
}
