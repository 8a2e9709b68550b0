//! AlterReplicaLogDirs (34), versions 1 and 2. The server has one log directory. A move to that
//! directory succeeds and does nothing, and any other directory gets LOG_DIR_NOT_FOUND.

use std::path::Path;

use kafka_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};

use crate::broker::state::BrokerShard;
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    broker.served().await;
    let log_dir = broker.shared.log_dir().path();
    let absolute_log_dir = std::path::absolute(log_dir);
    let mut results = Vec::new();
    for directory in request.dirs {
        let path = Path::new(directory.path.as_str());
        let is_log_dir =
            path == log_dir || absolute_log_dir.as_ref().is_ok_and(|absolute| absolute == path);
        for topic in directory.topics {
            let known_topic = broker.topic(&TopicKey::Name(topic.name.0.clone()));
            let partitions = topic.partitions.iter().map(|index| {
                let error = match broker.replica_location(known_topic.as_deref(), *index) {
                    _ if !is_log_dir => ErrorCode::LogDirNotFound,
                    Ok(_) => ErrorCode::None,
                    // Tools retry after this error, until a reassignment has brought the replica.
                    Err(ErrorCode::NotLeaderOrFollower) => ErrorCode::ReplicaNotAvailable,
                    Err(code) => code,
                };
                AlterReplicaLogDirPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(error.to_wire())
            });
            let partitions = partitions.collect();
            results.push(
                AlterReplicaLogDirTopicResult::default()
                    .with_topic_name(topic.name)
                    .with_partitions(partitions),
            );
        }
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}
