//! Lets the cold partitions of a request load side by side. They are still read in order, because
//! each read gets what the earlier ones have left of the request's limit.

use super::limits::Limits;
use super::part::{Reader, ShardPart, check_epoch};
use super::quiet::Observation;
use crate::broker::state::BrokerShard;
use crate::internals::PartitionInternals;
use crate::units::Offset;

/// The number of partitions that load beside the one that is being read. Finding a partition cold
/// costs a small read that no scheduler limits.
const PARTITIONS_AHEAD_MAX: usize = 7;

impl ShardPart {
    /// Starts the loads of the partitions after the one at `current`, as far as `limits` has room
    /// for them. Those before `started_to` have begun earlier.
    pub async fn preload(
        &self,
        broker: &BrokerShard,
        observations: &[Observation],
        current: usize,
        started_to: &mut usize,
        mut limits: Limits,
    ) {
        let with_news =
            (current..observations.len()).filter(|&index| !observations[index].is_quiet);
        for index in with_news.take(1 + PARTITIONS_AHEAD_MAX) {
            let requested = &self.partitions[index];
            let bytes_max = limits.for_partition(&requested.params).bytes_max;
            limits.charge(bytes_max);
            if index == current || index < *started_to || bytes_max.0 == 0 {
                continue;
            }

            let location = requested.location;
            let is_awaited = match &self.reader {
                // Such a consumer is likely to be sent to another broker.
                Reader::Consumer(consumer) if !consumer.nearer_brokers.is_empty() => return,
                Reader::Consumer(_) => false,
                Reader::Follower(follower) if follower.is_throttled(broker, location) => continue,
                Reader::Follower(follower) => follower.is_awaited(broker, location),
            };
            if let Some(partition) = broker.open_partition(location.topic, location.partition)
                && check_epoch(requested.params.leader_epoch, partition.leader_epoch()).is_ok()
                && let Some(offset) = Offset::from_wire(requested.params.offset)
            {
                partition.preload(offset, bytes_max, is_awaited).await;
            }
            *started_to = index + 1;
        }
    }
}
