//! ListOffsets (2), versions 1 to 11.
//!
//! The timestamp in a request selects the offset:
//!
//! | timestamp | offset |
//! |---|---|
//! | 0 and up | the first record at that time or later |
//! | -1 | the end: the high watermark, or the last stable offset for `read_committed` |
//! | -2 | the log start |
//! | -3 | the record with the largest timestamp |
//! | -4 | the local start |
//! | -5 | the last uploaded offset |
//! | -6 | the first offset that is still to be uploaded |
//!
//! - A request's searches in the bucket run at the same time. A search that fails or takes too long
//!   gets KAFKA_STORAGE_ERROR.
//! - A record at or beyond the end is not shown, because it isn't durable or isn't committed. As in
//!   Kafka the response then has no offset, even if an earlier record would match.
//! - The client's leader epoch is checked from version 4 on.
//! - A special timestamp that the request's version doesn't have yet gets UNSUPPORTED_VERSION. A
//!   partition that is named twice gets INVALID_REQUEST.
//! - In a cluster, the end for a request with a replica id is the stored end. A follower answers
//!   only the replica id of debugging tools.
//! - Until a new leader's high watermark has reached its epoch, consumers get OFFSET_NOT_AVAILABLE
//!   for the end, and for a search that finds nothing (KIP-207). Before version 5 they get
//!   LEADER_NOT_AVAILABLE.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use kafka_protocol::messages::list_offsets_request::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::broker::api::caller::Caller;
use crate::broker::api::fetch::{DEBUGGING_REPLICA, check_epoch, check_sound};
use crate::broker::metadata::errors;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::broker::tiering::tiering_of;
use crate::config::Tiering;
use crate::format::acl::Operation;
use crate::internals::PartitionInternals;
use crate::shard::{FoundRecord, Partition, ReadError, runtime};
use crate::tiered::reader::RemoteReader;
use crate::units::{LeaderEpoch, Offset, Timestamp};
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;

const READ_COMMITTED: i8 = 1;

/// The replica id that consumers send.
const CONSUMER_REPLICA: i32 = -1;

/// The longest wait for a search in the bucket. The search's downloads go on afterwards, and serve
/// the client's next try.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(10);

/// First version whose clients know OFFSET_NOT_AVAILABLE.
const NOT_AVAILABLE_FROM: i16 = 5;

/// The kind of offset at which a partition ends for the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    LastStable,
    HighWatermark,
    Stored,
}

impl End {
    fn of(broker: &BrokerShard, request: &ListOffsetsRequest) -> End {
        if broker.is_member() && request.replica_id.0 != CONSUMER_REPLICA {
            return End::Stored;
        }
        if request.isolation_level == READ_COMMITTED { End::LastStable } else { End::HighWatermark }
    }

    fn offset_in(self, partition: &Partition) -> Offset {
        match self {
            End::LastStable => partition.last_stable(),
            End::HighWatermark => partition.cursors().high_watermark,
            End::Stored => partition.stored_end(),
        }
    }
}

/// The offset that a request looks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Target {
    Earliest,
    Latest,
    LargestTimestamp,
    At(Timestamp),
    EarliestLocal,
    LastUploaded,
    FirstToUpload,
}

impl Target {
    /// Interprets a timestamp. Returns `None` if it has no meaning in this version of the request
    /// (`ReplicaManager#timestampMinSupportedVersion`).
    fn of(timestamp: i64, version: i16) -> Option<Target> {
        let (target, first_version) = match timestamp {
            -1 => (Target::Latest, 1),
            -2 => (Target::Earliest, 1),
            -3 => (Target::LargestTimestamp, 7),
            -4 => (Target::EarliestLocal, 8),
            -5 => (Target::LastUploaded, 9),
            -6 => (Target::FirstToUpload, 11),
            0.. => (Target::At(Timestamp(timestamp)), 1),
            _ => return None,
        };
        (first_version <= version).then_some(target)
    }
}

/// The request for one partition, as it is sent to the partition's shard.
struct PartitionQuery {
    location: Result<Location, ErrorCode>,
    /// This is `None` if the request's timestamp has no meaning.
    target: Option<Target>,
    client_epoch: LeaderEpoch,
}

/// The lookup for one partition, with the limits on what its response may show.
struct PartitionLookup {
    target: Target,
    lookup: Lookup,
    end: Offset,
    /// The result of [`check_end`].
    end_check: Result<(), ErrorCode>,
}

enum Lookup {
    Done(Option<FoundRecord>),
    /// A search in the bucket. If it fails, it drops the sender.
    Running(oneshot::Receiver<Option<FoundRecord>>),
}

impl PartitionLookup {
    async fn outcome(self) -> Result<Option<FoundRecord>, ErrorCode> {
        let record = match self.lookup {
            Lookup::Done(record) => record,
            Lookup::Running(search) => search.await.map_err(|_| ErrorCode::KafkaStorageError)?,
        };
        let record = record.filter(|&(_, offset, _)| is_shown(self.target, offset, self.end));

        let depends_on_end = match self.target {
            Target::Latest => true,
            Target::At(_) | Target::LargestTimestamp => record.is_none(),
            _ => false,
        };
        if depends_on_end {
            self.end_check?;
        }
        Ok(record)
    }
}

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: ListOffsetsRequest,
    version: i16,
) -> ListOffsetsResponse {
    broker.served().await;
    let duplicates = duplicate_partitions(&request);
    let end = End::of(broker, &request);
    let may_read_follower = request.replica_id.0 == DEBUGGING_REPLICA.0;
    let queries = request.topics.iter().flat_map(|requested_topic| {
        let name = &requested_topic.name.0;
        let topic = caller.topic(Operation::Describe, &TopicKey::Name(name.clone()));
        let is_denied = matches!(topic, Err(ErrorCode::TopicAuthorizationFailed));
        let topic_duplicates = &duplicates[name];
        requested_topic.partitions.iter().map(move |partition| {
            let index = partition.partition_index;
            let location = if topic_duplicates.contains(&index) && !is_denied {
                Err(ErrorCode::InvalidRequest)
            } else {
                broker.replica_location(topic.as_deref(), index)
            };
            let query = PartitionQuery {
                location,
                target: Target::of(partition.timestamp, version),
                client_epoch: LeaderEpoch(partition.current_leader_epoch),
            };
            (location, query)
        })
    });

    let lookups = broker
        .visit(queries, async move |broker, partition, query| {
            let location = query.location?;
            let target = query.target.ok_or(ErrorCode::UnsupportedVersion)?;
            check_epoch(query.client_epoch, partition.leader_epoch())?;
            if partition.leadership().is_none() && !may_read_follower {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            check_sound(broker, location, &partition)?;
            let end_check = check_end(broker, location, end, version);
            let lookup = begin_lookup(broker, location, &partition, end, target).await?;
            Ok(PartitionLookup { target, lookup, end: end.offset_in(&partition), end_check })
        })
        .await;

    // All searches in the bucket have begun before the first is awaited.
    let mut outcomes = Vec::with_capacity(lookups.len());
    for lookup in lookups {
        let outcome = match lookup {
            Ok(lookup) => lookup.outcome().await,
            Err(code) => Err(code),
        };
        outcomes.push(outcome);
    }

    let mut outcomes = outcomes.into_iter();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .zip(&mut outcomes)
            .map(|(partition, outcome)| describe(partition.partition_index, outcome))
            .collect();
        ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions)
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

/// Fails while an earlier leader may have told consumers a greater end than this one knows.
fn check_end(
    broker: &BrokerShard,
    location: Location,
    end: End,
    version: i16,
) -> Result<(), ErrorCode> {
    match broker.check_latest_offset(location) {
        Err(_) if end == End::Stored => Ok(()),
        Err(_) if version < NOT_AVAILABLE_FROM => Err(ErrorCode::LeaderNotAvailable),
        outcome => outcome,
    }
}

/// For each topic of the request, the partitions that the request names more than once.
fn duplicate_partitions(request: &ListOffsetsRequest) -> HashMap<StrBytes, HashSet<i32>> {
    #[derive(Default)]
    struct Indexes {
        distinct: HashSet<i32>,
        duplicates: HashSet<i32>,
    }

    let mut by_topic: HashMap<StrBytes, Indexes> = HashMap::new();
    for topic in &request.topics {
        let indexes = by_topic.entry(topic.name.0.clone()).or_default();
        for partition in &topic.partitions {
            if !indexes.distinct.insert(partition.partition_index) {
                indexes.duplicates.insert(partition.partition_index);
            }
        }
    }
    by_topic.into_iter().map(|(topic, indexes)| (topic, indexes.duplicates)).collect()
}

fn describe(
    index: i32,
    outcome: Result<Option<FoundRecord>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_timestamp(-1)
        .with_offset(-1)
        .with_leader_epoch(-1);
    match outcome {
        Ok(Some((timestamp, offset, epoch))) => response
            .with_timestamp(timestamp.0)
            .with_offset(offset.to_wire())
            .with_leader_epoch(epoch.0),
        Ok(None) => response,
        Err(code) => response.with_error_code(code.to_wire()),
    }
}

async fn begin_lookup(
    broker: &BrokerShard,
    location: Location,
    partition: &Partition,
    end: End,
    target: Target,
) -> Result<Lookup, ErrorCode> {
    let log_start = partition.cursors().log_start;
    let local_start = partition.cell().log().local_start();
    let uploaded_end = partition.cell().log().catalog().map(|catalog| catalog.end);
    let record_at = |offset| (Timestamp::NONE, offset, partition.epoch_of(offset));
    let record = match target {
        Target::Latest => {
            Some((Timestamp::NONE, end.offset_in(partition), partition.leader_epoch()))
        }
        Target::Earliest => Some(record_at(log_start)),
        Target::EarliestLocal => Some(record_at(local_start)),
        Target::LastUploaded => uploaded_end.map(|offset| record_at(Offset(offset.0 - 1))),
        Target::FirstToUpload => {
            let tiering =
                broker.image().topic_by_id(location.topic).map(|topic| tiering_of(broker, topic));
            let is_tiered = matches!(tiering, Some(Tiering::On(_) | Tiering::ReadOnly));
            is_tiered.then(|| record_at(uploaded_end.unwrap_or(log_start)))
        }
        Target::LargestTimestamp | Target::At(_) => return search(broker, partition, target).await,
    };
    Ok(Lookup::Done(record))
}

/// Searches by timestamp, first in the local segments and then in the bucket. In this order, a
/// segment that is evicted meanwhile is not missed.
async fn search(
    broker: &BrokerShard,
    partition: &Partition,
    target: Target,
) -> Result<Lookup, ErrorCode> {
    let time = if let Target::At(time) = target { Some(time) } else { None };
    let local = match time {
        Some(time) => partition.offset_for_timestamp(time).await,
        None => partition.offset_of_max_timestamp().await,
    };
    let local = local.map_err(|error: ReadError| {
        broker.log_client_fault(|| format!("{}: {error}", partition.directory().display()));
        errors::of_read(&error)
    })?;

    // The bucket matters only if it may have a record with at least this timestamp.
    let local_timestamp = local.map(|(timestamp, ..)| timestamp);
    let timestamp_min = time.or(local_timestamp).unwrap_or(Timestamp::NONE);
    if !partition.cell().log().may_have_remote_time(timestamp_min) {
        return Ok(Lookup::Done(local));
    }

    let tier = broker.shared.tier.clone().ok_or(ErrorCode::KafkaStorageError)?;
    let partition = partition.clone();
    let (sender, receiver) = oneshot::channel();
    runtime::spawn(async move {
        let remote_search = timeout(SEARCH_WAIT_MAX, async {
            match RemoteReader::new(&tier, &partition) {
                Some(reader) if time.is_some() => reader.first_from(timestamp_min).await,
                Some(reader) => reader.first_of_largest(timestamp_min).await,
                None => Ok(None),
            }
        });
        if let Ok(Ok(remote)) = remote_search.await {
            // The request's connection may have ended.
            let _ = sender.send(remote.or(local));
        }
    });
    Ok(Lookup::Running(receiver))
}

/// Whether a client may see the offset. A record that a search has found must lie before the end.
fn is_shown(target: Target, offset: Offset, end: Offset) -> bool {
    match target {
        Target::Earliest
        | Target::Latest
        | Target::EarliestLocal
        | Target::LastUploaded
        | Target::FirstToUpload => true,
        Target::LargestTimestamp | Target::At(_) => offset < end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_timestamps_are_told_from_times() {
        let newest = |timestamp| Target::of(timestamp, 11);
        assert_eq!(newest(-1), Some(Target::Latest));
        assert_eq!(newest(-4), Some(Target::EarliestLocal));
        assert_eq!(newest(-6), Some(Target::FirstToUpload));
        assert_eq!(newest(0), Some(Target::At(Timestamp(0))));
        assert_eq!(newest(-7), None);
        assert_eq!(newest(i64::MIN), None);
    }

    #[test]
    fn special_timestamps_have_a_first_version() {
        for (timestamp, from) in [(-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11), (7, 1)] {
            assert!(Target::of(timestamp, from).is_some(), "{timestamp}");
            assert!(from == 1 || Target::of(timestamp, from - 1).is_none(), "{timestamp}");
        }
    }

    #[test]
    fn a_record_beyond_the_end_is_not_shown() {
        let at = Target::At(Timestamp(5));
        assert!(is_shown(at, Offset(6), Offset(7)));
        assert!(!is_shown(at, Offset(7), Offset(7)));
        assert!(!is_shown(Target::LargestTimestamp, Offset(7), Offset(7)));
        assert!(is_shown(Target::Latest, Offset(7), Offset(7)));
    }
}
