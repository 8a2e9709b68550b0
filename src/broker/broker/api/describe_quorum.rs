//! DescribeQuorum (55), versions 0 to 2: describes the metadata log of a standalone server.
//!
//! This broker is the log's only voter and its leader. The response gives the address at which
//! clients reach it.

use kafka_protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_response::{
    DescribeQuorumResponse, Listener, Node as VoterNode, PartitionData, ReplicaState, TopicData,
};
use uuid::Uuid;

use crate::broker::api::{broker_id, text};
use crate::broker::state::BrokerShard;
use crate::format::names::CLUSTER_METADATA;
use crate::net::ConnectionInfo;
use crate::shard::now;
use crate::wire::error::ErrorCode;

/// The metadata log has had one leader since it was made.
const LEADER_EPOCH: i32 = 1;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    connection: &ConnectionInfo,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    broker.served().await;
    let is_valid = names_only_metadata_log(&request);
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let data = PartitionData::default().with_partition_index(partition.partition_index);
            if is_valid { describe(broker, data) } else { refuse(data) }
        });
        let partitions = partitions.collect();
        TopicData::default().with_topic_name(topic.topic_name).with_partitions(partitions)
    });
    let topics = topics.collect();
    let response =
        DescribeQuorumResponse::default().with_error_message(Some(text(""))).with_topics(topics);
    if is_valid { response.with_nodes(voters(broker, connection)) } else { response }
}

/// Whether the request names exactly one partition, which is that of the metadata log.
fn names_only_metadata_log(request: &DescribeQuorumRequest) -> bool {
    let [topic] = request.topics.as_slice() else { return false };
    let [partition] = topic.partitions.as_slice() else { return false };
    topic.topic_name.as_str() == CLUSTER_METADATA && partition.partition_index == 0
}

fn refuse(data: PartitionData) -> PartitionData {
    let error = ErrorCode::UnknownTopicOrPartition;
    data.with_error_code(error.to_wire()).with_error_message(None)
}

fn describe(broker: &BrokerShard, data: PartitionData) -> PartitionData {
    let log_end = broker.image().log_end.to_wire();
    let voter = ReplicaState::default()
        .with_replica_id(broker_id(broker.shared.node))
        .with_replica_directory_id(Uuid::from_bytes(broker.shared.log_dir().id().0))
        .with_log_end_offset(log_end)
        .with_last_fetch_timestamp(now().0)
        .with_last_caught_up_timestamp(now().0);
    data.with_error_message(Some(text("")))
        .with_leader_id(broker_id(broker.shared.node))
        .with_leader_epoch(LEADER_EPOCH)
        .with_high_watermark(log_end)
        .with_current_voters(vec![voter])
}

fn voters(broker: &BrokerShard, connection: &ConnectionInfo) -> Vec<VoterNode> {
    let endpoint = broker.shared.endpoint(connection);
    let listener = Listener::default()
        .with_name(text(&broker.shared.listeners.all[connection.policy().number].name))
        .with_host(text(&endpoint.host))
        .with_port(endpoint.port);
    vec![VoterNode::default().with_node_id(broker_id(endpoint.id)).with_listeners(vec![listener])]
}
