//! AlterReplicaLogDirs (34), versions 1 and 2. There is one log directory: to be moved there is no
//! move, and there is no other (error 57).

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
    let own = std::path::absolute(broker.shared.log_dir().path());
    let mut results = Vec::new();
    for wanted in request.dirs {
        let path = Path::new(wanted.path.as_str());
        let is_own =
            own.as_ref().is_ok_and(|own| own == path) || path == broker.shared.log_dir().path();
        for topic in wanted.topics {
            let found = broker.topic(&TopicKey::Name(topic.name.0.clone()));
            let partitions = topic.partitions.iter().map(|index| {
                let error = match broker.replica_location(found.as_deref(), *index) {
                    _ if !is_own => ErrorCode::LogDirNotFound,
                    Ok(_) => ErrorCode::None,
                    // Tools try again after this one, while a reassignment brings the replica.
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
