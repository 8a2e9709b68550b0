//! What only the leader of a replicated partition does for a Fetch: it serves followers, and sends
//! consumers to a follower in their rack (KIP-392).
//!
//! A follower's offset acknowledges all that lies before it. It counts once, when the request
//! arrives, and also for the partitions that an incremental request leaves to its session. For a
//! parked partition it counts [`VISITS_PER_LAG`] times in `replica.lag.time.max.ms`.

use super::limits::ReadLimit;
use super::part::{Reading, RequestedPartition, check_epoch, unreadable};
use crate::broker::api::caller::Caller;
use crate::broker::api::topology::Topology;
use crate::broker::authorization::Resource;
use crate::broker::clients::sessions::FollowerTerms;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::config::TopicConfigs;
use crate::format::acl::Operation;
use crate::internals::PartitionInternals;
use crate::log::ReadLimit::Stored;
use crate::replica::leader::{FetchDecision, FollowerFetch};
use crate::shard::{Partition, ReadSlice};
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp};
use crate::wire::error::ErrorCode;
use crate::wire::fetch::{EpochEnd, FetchPartition, FetchRequest, PartitionResponse};

/// Only a fetch keeps a follower in the ISR, so its requests visit even the parked partitions so
/// many times within the lag that is allowed.
const VISITS_PER_LAG: u64 = 10;

/// Another broker of the cluster, which asks for its replicas.
#[derive(Clone, Copy)]
pub struct Follower {
    id: BrokerId,
    broker_epoch: i64,
    /// `None` unless `leader.replication.throttled.rate` is set.
    is_rate_exceeded: Option<bool>,
}

impl Follower {
    /// The sender of a request, if it calls itself a replica and has a broker's right.
    pub fn of(broker: &BrokerShard, caller: Caller<'_>, request: &FetchRequest) -> Option<Self> {
        let cluster = broker.shared.cluster.as_ref().filter(|_| 0 <= request.replica.0)?;
        caller.check(Operation::ClusterAction, Resource::Cluster).ok()?;
        let is_exceeded = |_| cluster.leader_throttle().exceeded_until(uptime(broker)).is_some();
        let is_rate_exceeded = broker.config().leader_throttle().map(is_exceeded);
        Some(Follower {
            id: request.replica,
            broker_epoch: request.replica_epoch,
            is_rate_exceeded,
        })
    }

    /// The terms under which the follower's session parks partitions.
    pub fn terms(self, broker: &BrokerShard) -> Option<FollowerTerms> {
        let lag_ms_max = broker.shared.config.cluster.as_ref()?.replica_lag_ms_max;
        Some(FollowerTerms {
            broker_epoch: self.broker_epoch,
            image_version: broker.image_version(),
            period: broker.uptime_ms().checked_div(lag_ms_max / VISITS_PER_LAG)?,
        })
    }

    pub fn is_in_isr(self, broker: &BrokerShard, location: Location) -> bool {
        broker.with_leadership(location, |leadership| leadership.is_in_isr(self.id)) == Some(true)
    }

    /// Whether the follower may read from its offset. With `is_new`, which says that the request
    /// has just arrived, the leadership records the offset.
    pub fn admit(
        self,
        broker: &BrokerShard,
        partition: &Partition,
        RequestedPartition { location, asked, .. }: &RequestedPartition,
        is_new: bool,
    ) -> bool {
        let decision = check_leading(partition, asked.leader_epoch).and_then(|_| match is_new {
            true => broker.note_follower_fetch(*location, &self.fetch(asked)),
            false => broker.check_follower_fetch(*location, &self.fetch(asked)),
        });
        decision == Ok(FetchDecision::Read)
    }

    /// Reads a partition up to its stored end.
    pub async fn read(
        self,
        broker: &BrokerShard,
        RequestedPartition { location, asked, .. }: &RequestedPartition,
        ReadLimit { bytes_max, at_least_one }: ReadLimit,
    ) -> Result<Reading<ReadSlice>, ErrorCode> {
        let partition = broker.partition(*location)?;
        let epoch = check_leading(&partition, asked.leader_epoch)?;
        let fetch = self.fetch(asked);
        let decision = broker.check_follower_fetch(*location, &fetch)?;
        let mut reading = Reading::empty(asked.index, &partition, partition.stored_end());
        if let FetchDecision::Diverging(end) = decision {
            reading.response.diverging =
                Some(EpochEnd { epoch: end.epoch, end_offset: end.end.to_wire() });
            return Ok(Reading { is_final: true, ..reading });
        }
        let has_room = at_least_one || 0 < bytes_max.0;
        if fetch.offset < reading.end && has_room && !self.is_throttled(broker, *location) {
            let located = match partition.locate_tail(fetch.offset, Stored, None, bytes_max).await {
                Some(slice) => Ok(Some(slice)),
                None => {
                    Box::pin(partition.locate_stored(fetch.offset, bytes_max, at_least_one)).await
                }
            };
            // Meanwhile another leader's records may have taken these offsets (KAFKA-18723).
            check_leading(&partition, epoch)?;
            // An eviction during the read must not look like a move of the log start.
            if fetch.offset < partition.cell().log().local_start() {
                broker.check_follower_fetch(*location, &fetch)?;
            }
            reading.take(located.map_err(|error| unreadable(broker, *location, error))?);
        }
        Ok(reading)
    }

    /// Charges the throttle with what is sent of the partitions that it lists, in sync or not.
    pub fn count_sent(
        self,
        broker: &BrokerShard,
        request: &FetchRequest,
        all: &[PartitionResponse],
    ) {
        let cluster = broker.shared.cluster.as_ref();
        let Some(cluster) = cluster.filter(|_| self.is_rate_exceeded.is_some()) else { return };
        let config = broker.config();
        let configs = TopicConfigs::new(&config);
        let keys = request.topics.iter().flat_map(|it| std::iter::repeat_n(&it.key, it.partitions));
        let mut bytes = ByteCount(0);
        for (response, key) in all.iter().zip(keys).filter(|it| it.0.records.length().0 != 0) {
            let number = PartitionId(response.index.cast_unsigned());
            if broker.topic(key).is_ok_and(|it| configs.is_leader_throttled(&it.overrides, number))
            {
                bytes += response.records.length();
            }
        }
        cluster.leader_throttle().record(bytes, uptime(broker));
    }

    fn fetch(self, asked: &FetchPartition) -> FollowerFetch {
        // A negative offset is out of range, and no divergence.
        let position = Offset::from_wire(asked.offset).map(|it| (it, asked.last_fetched_epoch));
        let (offset, last_epoch) = position.unwrap_or((Offset::MAX, LeaderEpoch::NONE));
        FollowerFetch {
            broker: self.id,
            broker_epoch: self.broker_epoch,
            leader_epoch: asked.leader_epoch,
            offset,
            last_epoch,
            log_start: Offset::from_wire(asked.log_start),
        }
    }

    /// Never a member of the ISR, which would drop out of it.
    fn is_throttled(self, broker: &BrokerShard, location: Location) -> bool {
        let is_listed = || {
            let image = broker.image();
            let config = broker.config();
            image.topic_by_id(location.topic).is_some_and(|topic| {
                TopicConfigs::new(&config).is_leader_throttled(&topic.overrides, location.partition)
            })
        };
        self.is_rate_exceeded == Some(true)
            && broker.with_leadership(location, |it| it.is_in_isr(self.id)) == Some(false)
            && is_listed()
    }
}

/// The epoch in which the partition leads. As in Kafka, a wrong epoch counts before a wrong broker.
fn check_leading(partition: &Partition, believed: LeaderEpoch) -> Result<LeaderEpoch, ErrorCode> {
    check_epoch(believed, partition.leader_epoch())?;
    let epoch = partition.leadership().ok_or(ErrorCode::NotLeaderOrFollower)?;
    let log = partition.cell().log();
    // The follower of a damaged log would copy it with a hole.
    let is_sound = log.check_readable().is_ok() && !log.has_corrupt_ranges();
    if is_sound { Ok(epoch) } else { Err(ErrorCode::KafkaStorageError) }
}

/// The throttle's clock, which all shards share.
fn uptime(broker: &BrokerShard) -> Timestamp {
    Timestamp(i64::try_from(broker.uptime_ms()).unwrap_or(i64::MAX))
}

/// The brokers in a consumer's rack that its listener reaches. There are none unless this broker
/// selects replicas by rack and is in another one.
pub fn nearer_brokers(broker: &BrokerShard, caller: Caller<'_>, rack: &str) -> Vec<BrokerId> {
    if rack.is_empty()
        || !broker.shared.config.cluster.as_ref().is_some_and(|it| it.selects_by_rack)
    {
        return Vec::new();
    }
    let image = broker.image();
    let in_rack = || image.brokers().filter(|it| it.rack.as_deref() == Some(rack)).map(|it| it.id);
    if in_rack().any(|it| it == broker.shared.node) {
        return Vec::new();
    }
    let topology = Topology::of(&broker.shared, &image, caller.connection.policy().number);
    in_rack().filter(|it| topology.alive(*it).is_some()).collect()
}

/// Which of the `nearer` brokers a consumer at `offset` should ask instead of this leader.
pub fn preferred_replica(
    broker: &BrokerShard,
    location: Location,
    offset: Offset,
    nearer: &[BrokerId],
) -> Option<BrokerId> {
    if nearer.is_empty() {
        return None;
    }
    broker
        .with_leadership(location, |it| it.preferred_replica(offset, |id| nearer.contains(&id)))?
}
