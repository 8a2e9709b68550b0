//! DescribeQuorum (55), versions 0 to 2: the metadata log with its one voter, which leads it.
//!
//! The voter is this broker; it is reached where clients reach it.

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
    let is_ours = |name: &str, index: i32| name == CLUSTER_METADATA && index == 0;
    let all_ours = request.topics.len() == 1
        && request.topics.iter().all(|topic| {
            let name = topic.topic_name.as_str();
            topic.partitions.len() == 1
                && topic.partitions.iter().all(|it| is_ours(name, it.partition_index))
        });
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let data = PartitionData::default().with_partition_index(partition.partition_index);
            if all_ours { describe(broker, data) } else { refuse(data) }
        });
        let partitions = partitions.collect();
        TopicData::default().with_topic_name(topic.topic_name).with_partitions(partitions)
    });
    let topics = topics.collect();
    let response =
        DescribeQuorumResponse::default().with_error_message(Some(text(""))).with_topics(topics);
    if all_ours { response.with_nodes(voters(broker, connection)) } else { response }
}

fn refuse(data: PartitionData) -> PartitionData {
    let error = ErrorCode::UnknownTopicOrPartition;
    data.with_error_code(error.to_wire()).with_error_message(None)
}

fn describe(broker: &BrokerShard, data: PartitionData) -> PartitionData {
    let end = broker.image().log_end.to_wire();
    let voter = ReplicaState::default()
        .with_replica_id(broker_id(broker.shared.node))
        .with_replica_directory_id(Uuid::from_bytes(broker.shared.log_dir().id().0))
        .with_log_end_offset(end)
        .with_last_fetch_timestamp(now().0)
        .with_last_caught_up_timestamp(now().0);
    data.with_error_message(Some(text("")))
        .with_leader_id(broker_id(broker.shared.node))
        .with_leader_epoch(LEADER_EPOCH)
        .with_high_watermark(end)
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
