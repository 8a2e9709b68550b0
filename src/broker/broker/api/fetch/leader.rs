//! The leader's side of a Fetch on a replicated partition. The leader serves followers, and sends
//! consumers to a follower in their rack (KIP-392).
//!
//! A follower's fetch offset acknowledges all records before it. The leader records that offset
//! once, when the request arrives, and does so also for the partitions that an incremental request
//! leaves to its session. For a parked partition the offset is recorded [`VISITS_PER_LAG`] times
//! within `replica.lag.time.max.ms`.

use super::limits::ReadLimit;
use super::part::{Reading, RequestedPartition, check_epoch, report_read_error};
use super::turns::Turn;
use crate::broker::api::caller::Caller;
use crate::broker::api::key_per_partition;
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

/// The number of times that a follower's requests visit a parked partition within the allowed lag.
/// The visits are needed because only a fetch keeps a follower in the ISR.
const VISITS_PER_LAG: u64 = 10;

/// Another broker of the cluster, which fetches records for its replicas.
#[derive(Clone, Copy)]
pub struct Follower {
    id: BrokerId,
    broker_epoch: i64,
    /// Whether replication exceeds `leader.replication.throttled.rate`. This is `None` if no such
    /// rate is set.
    is_rate_exceeded: Option<bool>,
}

impl Follower {
    /// Returns the sender of a request if it gives a replica id and has a broker's right.
    pub fn of(broker: &BrokerShard, caller: Caller<'_>, request: &FetchRequest) -> Option<Self> {
        let cluster = broker.shared.cluster.as_ref()?;
        if request.replica.0 < 0 {
            return None;
        }
        caller.check(Operation::ClusterAction, Resource::Cluster).ok()?;

        let has_throttle = broker.config().leader_throttle().is_some();
        let is_rate_exceeded = has_throttle
            .then(|| cluster.leader_throttle().exceeded_until(uptime(broker)).is_some());
        Some(Follower {
            id: request.replica,
            broker_epoch: request.replica_epoch,
            is_rate_exceeded,
        })
    }

    /// The conditions under which the follower's session parks partitions. When one of them
    /// changes, the next request visits all partitions.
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

    /// Whether the high watermark waits for the follower, as it does while that joins the ISR.
    pub fn is_awaited(self, broker: &BrokerShard, location: Location) -> bool {
        let is_member = broker.with_leadership(location, |leadership| {
            leadership.maximal_isr().any(|member| member == self.id)
        });
        is_member == Some(true)
    }

    /// Whether the follower may read from its offset. On the request's first read, the leadership
    /// also records that offset.
    pub fn admit(
        self,
        broker: &BrokerShard,
        partition: &Partition,
        requested: &RequestedPartition,
        is_first_read: bool,
    ) -> bool {
        if check_leading(partition, requested.params.leader_epoch).is_err() {
            return false;
        }
        let fetch = self.follower_fetch(&requested.params);
        let decision = if is_first_read {
            broker.note_follower_fetch(requested.location, &fetch)
        } else {
            broker.check_follower_fetch(requested.location, &fetch)
        };
        decision == Ok(FetchDecision::Read)
    }

    /// Reads a partition up to its stored end.
    pub async fn read(
        self,
        broker: &BrokerShard,
        RequestedPartition { location, params, .. }: &RequestedPartition,
        limit: ReadLimit,
    ) -> Result<Reading<ReadSlice>, ErrorCode> {
        let ReadLimit { bytes_max, at_least_one, turn } = limit;
        let partition = broker.partition(*location)?;
        let epoch = check_leading(&partition, params.leader_epoch)?;
        let fetch = self.follower_fetch(params);
        let decision = broker.check_follower_fetch(*location, &fetch)?;

        let mut reading = Reading::empty(params.index, &partition, partition.stored_end());
        if let FetchDecision::Diverging(epoch_end) = decision {
            reading.response.diverging =
                Some(EpochEnd { epoch: epoch_end.epoch, end_offset: epoch_end.end.to_wire() });
            return Ok(Reading { is_final: true, ..reading });
        }
        let has_room = at_least_one || bytes_max.0 > 0;
        if fetch.offset >= reading.end || !has_room || self.is_throttled(broker, *location) {
            return Ok(reading);
        }

        let located = match partition.locate_tail(fetch.offset, Stored, None, bytes_max).await {
            Some(slice) => Ok(Some(slice)),
            None if turn != Turn::Now => return Ok(reading.without_turn(turn)),
            None if self.is_awaited(broker, *location) => {
                Box::pin(partition.locate_stored(fetch.offset, bytes_max, at_least_one)).await
            }
            None => {
                Box::pin(partition.locate_stored_in_background(
                    fetch.offset,
                    bytes_max,
                    at_least_one,
                ))
                .await
            }
        };
        // Meanwhile another leader's records may have taken these offsets (KAFKA-18723).
        check_leading(&partition, epoch)?;
        // An eviction during the read must not look like a move of the log start.
        if fetch.offset < partition.cell().log().local_start() {
            broker.check_follower_fetch(*location, &fetch)?;
        }
        let slice = located.map_err(|error| report_read_error(broker, *location, error))?;
        reading.set_records(&partition, fetch.offset, limit, slice);
        Ok(reading)
    }

    /// Charges the replication throttle with the bytes that are sent from throttled partitions,
    /// whether the follower is in sync or not.
    pub fn charge_throttle(
        self,
        broker: &BrokerShard,
        request: &FetchRequest,
        responses: &[PartitionResponse],
    ) {
        let Some(cluster) = &broker.shared.cluster else { return };
        if self.is_rate_exceeded.is_none() {
            return;
        }

        let config = broker.config();
        let configs = TopicConfigs::new(&config);
        let mut bytes = ByteCount(0);
        for (response, key) in responses.iter().zip(key_per_partition(&request.topics)) {
            let length = response.records.length();
            if length.0 == 0 {
                continue;
            }
            let Ok(topic) = broker.topic(key) else { continue };
            let number = PartitionId(response.index.cast_unsigned());
            if configs.is_leader_throttled(&topic.overrides, number) {
                bytes += length;
            }
        }
        cluster.leader_throttle().record(bytes, uptime(broker));
    }

    /// Converts the request for one partition to the form that the leadership takes.
    fn follower_fetch(self, params: &FetchPartition) -> FollowerFetch {
        let (offset, last_epoch) = match Offset::from_wire(params.offset) {
            Some(offset) => (offset, params.last_fetched_epoch),
            // A negative offset must count as out of range, and not as a divergence.
            None => (Offset::MAX, LeaderEpoch::NONE),
        };
        FollowerFetch {
            broker: self.id,
            broker_epoch: self.broker_epoch,
            leader_epoch: params.leader_epoch,
            offset,
            last_epoch,
            log_start: Offset::from_wire(params.log_start),
        }
    }

    /// Whether the throttle keeps this partition's records from the follower. A member of the ISR
    /// is never throttled, because it would drop out of the ISR.
    pub fn is_throttled(self, broker: &BrokerShard, location: Location) -> bool {
        if self.is_rate_exceeded != Some(true) {
            return false;
        }
        let is_out_of_sync =
            broker.with_leadership(location, |leadership| !leadership.is_in_isr(self.id));
        if is_out_of_sync != Some(true) {
            return false;
        }
        let image = broker.image();
        let config = broker.config();
        let Some(topic) = image.topic_by_id(location.topic) else { return false };
        TopicConfigs::new(&config).is_leader_throttled(&topic.overrides, location.partition)
    }
}

/// Checks that this broker leads the partition with an undamaged log, and returns its leader epoch.
/// As in Kafka, a wrong epoch is reported before a wrong broker.
fn check_leading(
    partition: &Partition,
    client_epoch: LeaderEpoch,
) -> Result<LeaderEpoch, ErrorCode> {
    check_epoch(client_epoch, partition.leader_epoch())?;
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

/// The brokers in a consumer's rack that the consumer can reach through its listener. The list is
/// empty unless this broker selects replicas by rack, and is itself in another rack.
pub fn nearer_brokers(broker: &BrokerShard, caller: Caller<'_>, rack: &str) -> Vec<BrokerId> {
    let Some(cluster_config) = &broker.shared.config.cluster else { return Vec::new() };
    if rack.is_empty() || !cluster_config.selects_by_rack {
        return Vec::new();
    }

    let image = broker.image();
    let ids_in_rack =
        || image.brokers().filter(|node| node.rack.as_deref() == Some(rack)).map(|node| node.id);
    if ids_in_rack().any(|id| id == broker.shared.node) {
        return Vec::new();
    }
    let topology = Topology::of(&broker.shared, &image, caller.connection.policy().number);
    ids_in_rack().filter(|id| topology.live_endpoint(*id).is_some()).collect()
}

/// Chooses one of the `nearer_brokers` for a consumer at `offset` to ask instead of this leader.
pub fn preferred_replica(
    broker: &BrokerShard,
    location: Location,
    offset: Offset,
    nearer_brokers: &[BrokerId],
) -> Option<BrokerId> {
    if nearer_brokers.is_empty() {
        return None;
    }
    let replica = broker.with_leadership(location, |leadership| {
        leadership.preferred_replica(offset, |id| nearer_brokers.contains(&id))
    });
    replica.flatten()
}
