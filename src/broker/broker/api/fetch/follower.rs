//! Reads from a follower's replica (KIP-392): who may make them, and when the replica may serve.

use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::internals::PartitionInternals;
use crate::shard::Partition;
use crate::units::BrokerId;
use crate::wire::error::ErrorCode;
use crate::wire::fetch::FetchRequest;

/// The replica id of tools that compare replicas, such as `kafka-replica-verification`.
pub const DEBUGGING_REPLICA: BrokerId = BrokerId(-2);

/// First version whose consumers know that followers may serve them.
const FOLLOWERS_FROM: i16 = 11;

/// Whether a follower's replica may serve the request. Other followers and old consumers need the
/// leader.
pub fn may_read_follower(request: &FetchRequest, version: i16) -> bool {
    let is_consumer = request.replica.0 < 0;
    request.replica == DEBUGGING_REPLICA || (is_consumer && version >= FOLLOWERS_FROM)
}

/// Refuses reads of a replica that may lack records, because its readers would skip them.
///
/// # Errors
/// KAFKA_STORAGE_ERROR, after which consumers go back to the leader; NOT_LEADER_OR_FOLLOWER between
/// this broker's election and the beginning of its leadership.
pub fn check_sound(
    broker: &BrokerShard,
    location: Location,
    partition: &Partition,
) -> Result<(), ErrorCode> {
    let Some(cluster) = &broker.shared.cluster else { return Ok(()) };
    // A read can find damage before the replica is marked as failed.
    if partition.cell().log().has_corrupt_ranges() {
        return Err(ErrorCode::KafkaStorageError);
    }
    if partition.leadership().is_some() {
        return Ok(());
    }

    let image = broker.image();
    let topic = image.topic_by_id(location.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if broker.role(topic, location.partition) != Role::Follower {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    if cluster.is_failed((location.topic, location.partition)) {
        return Err(ErrorCode::KafkaStorageError);
    }
    Ok(())
}
