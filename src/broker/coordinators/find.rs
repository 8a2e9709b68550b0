//! Who coordinates a key.

use crate::broker::broker_shard::BrokerShard;
use crate::broker::coordinators::internal_topic::{self, Kind};
use crate::broker::metadata::image::Topic;
use crate::broker::routing::Location;
use crate::coordinator::partition_for;
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;

/// The partition of the topic that a key belongs to.
pub fn partition_of(topic: &Topic, key: &str) -> PartitionId {
    partition_for(key, topic.partition_count())
}

/// The partition that has a key's state, and its shard.
///
/// # Errors
/// NOT_COORDINATOR while there is no internal topic: FindCoordinator makes it.
pub fn location_of(broker: &BrokerShard, kind: Kind, key: &str) -> Result<Location, ErrorCode> {
    let topic = internal_topic::get(broker, kind).ok_or(ErrorCode::NotCoordinator)?;
    Ok(broker.location_of(topic.id, partition_of(&topic, key)))
}
