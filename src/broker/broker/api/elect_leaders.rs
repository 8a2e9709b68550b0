//! ElectLeaders (43), versions 0 to 2. A standalone partition has one replica, which leads it, so
//! every partition gets ELECTION_NOT_NEEDED. A null list of topics asks for all partitions. The
//! response then lists the topics without any partitions.

use kafka_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_response::{
    ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};

use crate::broker::api::{text, truncated_name};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::Image;
use crate::broker::state::BrokerShard;
use crate::wire::error::ErrorCode;

/// The valid election types: preferred and unclean.
const ELECTION_TYPES: [i8; 2] = [0, 1];

/// Answers a request.
pub async fn respond(broker: &BrokerShard, request: ElectLeadersRequest) -> ElectLeadersResponse {
    broker.served().await;
    if !ELECTION_TYPES.contains(&request.election_type) {
        let error = ErrorCode::InvalidRequest.to_wire();
        return ElectLeadersResponse::default().with_error_code(error);
    }
    let image = broker.image();
    let Some(topics) = request.topic_partitions else {
        let results = image.topics().map(|topic| {
            ReplicaElectionResult::default().with_topic(super::topic_name(&topic.name))
        });
        return ElectLeadersResponse::default().with_replica_election_results(results.collect());
    };
    let results = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| {
            let refusal = refusal(&image, topic.topic.as_str(), *index);
            let message = (!refusal.message.is_empty()).then(|| text(&refusal.message));
            PartitionResult::default()
                .with_partition_id(*index)
                .with_error_code(refusal.code.to_wire())
                .with_error_message(message)
        });
        let partitions = partitions.collect();
        ReplicaElectionResult::default().with_topic(topic.topic).with_partition_result(partitions)
    });
    ElectLeadersResponse::default().with_replica_election_results(results.collect())
}

fn refusal(image: &Image, topic: &str, index: i32) -> Refusal {
    let unknown = |message| Refusal::new(ErrorCode::UnknownTopicOrPartition, message);
    let Some(known_topic) = image.topic(topic) else {
        return unknown(format!("No such topic as {}", truncated_name(topic)));
    };
    if !known_topic.has(index) {
        return unknown(format!("No such partition as {topic}-{index}"));
    }
    Refusal::new(ErrorCode::ElectionNotNeeded, "Leader election not needed for topic partition.")
}
