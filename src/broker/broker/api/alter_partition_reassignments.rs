//! AlterPartitionReassignments (45), versions 0 and 1. A standalone server is one broker, so the
//! only valid assignment is the current one. No reassignment is ever in progress, so a
//! cancellation gets NO_REASSIGNMENT_IN_PROGRESS.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition,
};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    AlterPartitionReassignmentsResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};

use crate::broker::api::{text, truncated_name};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Topic;
use crate::broker::metadata::new_topics;
use crate::broker::state::BrokerShard;
use crate::wire::error::ErrorCode;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    broker.served().await;
    let image = broker.image();
    // As in Kafka, the message is empty for a request without topics, and null otherwise.
    let message = request.topics.is_empty().then(|| text(""));
    let responses = request.topics.into_iter().map(|requested_topic| {
        let topic = image.topic(requested_topic.name.as_str());
        let partitions = requested_topic.partitions.iter().map(|partition| {
            let outcome = match topic {
                Some(topic) => check(broker, topic, partition),
                None => {
                    let name = truncated_name(requested_topic.name.as_str());
                    Err(unknown(format!("Unable to find a topic named {name}.")))
                }
            };
            let response = ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index);
            match outcome {
                Ok(()) => response.with_error_message(None),
                Err(refusal) => response
                    .with_error_code(refusal.code.to_wire())
                    .with_error_message(Some(text(&refusal.message))),
            }
        });
        let partitions = partitions.collect();
        ReassignableTopicResponse::default()
            .with_name(requested_topic.name)
            .with_partitions(partitions)
    });
    AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(request.allow_replication_factor_change)
        .with_error_message(message)
        .with_responses(responses.collect())
}

fn unknown(message: String) -> Refusal {
    Refusal::new(ErrorCode::UnknownTopicOrPartition, message)
}

fn check(
    broker: &BrokerShard,
    topic: &Topic,
    partition: &ReassignablePartition,
) -> Result<(), Refusal> {
    let index = partition.partition_index;
    if !topic.has(index) {
        return Err(unknown(format!("Unable to find partition {}:{index}.", topic.name)));
    }
    let Some(replicas) = &partition.replicas else {
        let message = "No partition reassignment is in progress.";
        return Err(Refusal::new(ErrorCode::NoReassignmentInProgress, message));
    };
    let replicas: Vec<i32> = replicas.iter().map(|id| id.0).collect();
    new_topics::check_replicas(&replicas, &[broker.shared.node.0])
}
