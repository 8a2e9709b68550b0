//! ListOffsets (2), versions 1 to 11.
//!
//! - -1 is the end: the high watermark, or the last stable offset for a client that reads committed
//!   records. -2 is the log start, -3 the record with the largest timestamp, 0 and up the first
//!   record at that time or later. -4 is the local start, -5 the last uploaded offset, and -6 the
//!   first that is still to upload.
//! - The searches in the bucket run at the same time. One that fails or takes too long is error 56.
//! - A record at or beyond the end is not shown: it isn't durable, or not committed. As in Kafka
//!   there is then no response, even when one before it would do.
//! - The leader epoch that the client believes in is checked from version 4 on.
//! - A special time that the request's version doesn't have yet is error 35, a partition that is
//!   asked for twice is error 42.
//! - In a cluster a request with a replica id gets the end of what is stored for -1. A follower
//!   answers only the replica id of debugging tools.
//! - Until a new leader's high watermark has reached its epoch, consumers get error 78 (5 before
//!   version 5) for the end, and for a search that finds nothing (KIP-207).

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

const CONSUMER_REPLICA: i32 = -1;
/// The time for a search in the bucket. Its downloads go on, and serve the client's next try.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(10);

/// First version whose clients know OFFSET_NOT_AVAILABLE.
const NOT_AVAILABLE_FROM: i16 = 5;

/// Where a partition ends for whoever asks.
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

/// Which record a request looks for.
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
    /// What a time means in a version of the request; `None` when it means nothing
    /// (`ReplicaManager#timestampMinSupportedVersion`).
    fn of(timestamp: i64, version: i16) -> Option<Target> {
        let (target, from) = match timestamp {
            -1 => (Target::Latest, 1),
            -2 => (Target::Earliest, 1),
            -3 => (Target::LargestTimestamp, 7),
            -4 => (Target::EarliestLocal, 8),
            -5 => (Target::LastUploaded, 9),
            -6 => (Target::FirstToUpload, 11),
            0.. => (Target::At(Timestamp(timestamp)), 1),
            _ => return None,
        };
        (from <= version).then_some(target)
    }
}

/// The lookup for one partition, and what limits its response.
struct Asked {
    target: Target,
    lookup: Lookup,
    end: Offset,
    /// See [`check_end`].
    known_end: Result<(), ErrorCode>,
}

enum Lookup {
    Done(Option<FoundRecord>),
    /// A search in the bucket, whose sender is dropped if it fails.
    Running(oneshot::Receiver<Option<FoundRecord>>),
}

impl Asked {
    async fn outcome(self) -> Result<Option<FoundRecord>, ErrorCode> {
        let found = match self.lookup {
            Lookup::Done(found) => found,
            Lookup::Running(found) => found.await.map_err(|_| ErrorCode::KafkaStorageError)?,
        };
        match (self.target, found.filter(|it| is_shown(self.target, it.1, self.end))) {
            (Target::Latest, found) | (Target::At(_) | Target::LargestTimestamp, found @ None) => {
                self.known_end.map(|()| found)
            }
            (_, found) => Ok(found),
        }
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
    let twice = repeated(&request);
    let end = End::of(broker, &request);
    let may_follow = request.replica_id.0 == DEBUGGING_REPLICA.0;
    let wanted = request.topics.iter().flat_map(|wanted| {
        let topic = caller.topic(Operation::Describe, &TopicKey::Name(wanted.name.0.clone()));
        let is_denied = matches!(topic, Err(ErrorCode::TopicAuthorizationFailed));
        let twice = &twice[&wanted.name.0];
        wanted.partitions.iter().map(move |it| {
            let location = match twice.contains(&it.partition_index) && !is_denied {
                true => Err(ErrorCode::InvalidRequest),
                false => broker.replica_location(topic.as_deref(), it.partition_index),
            };
            let believed = LeaderEpoch(it.current_leader_epoch);
            (location, (location, Target::of(it.timestamp, version), believed))
        })
    });
    let lookups = broker
        .visit(wanted, async move |broker, it, (location, target, believed)| {
            let target = target.ok_or(ErrorCode::UnsupportedVersion)?;
            check_epoch(believed, it.leader_epoch())?;
            if it.leadership().is_none() && !may_follow {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            check_sound(broker, location?, &it)?;
            let known_end = check_end(broker, location?, end, version);
            let lookup = look(broker, location?, &it, end, target).await?;
            Ok(Asked { target, lookup, end: end.offset_in(&it), known_end })
        })
        .await;
    let mut found = Vec::with_capacity(lookups.len());
    for asked in lookups {
        found.push(async { asked?.outcome().await }.await);
    }
    let mut found = found.into_iter();
    let topics = request.topics.into_iter().map(|wanted| {
        let partitions = wanted.partitions.iter().zip(&mut found);
        let partitions =
            partitions.map(|(it, found)| describe(it.partition_index, found)).collect();
        ListOffsetsTopicResponse::default().with_name(wanted.name).with_partitions(partitions)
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
        checked => checked,
    }
}

/// Partitions of each topic that the request names more than once.
fn repeated(request: &ListOffsetsRequest) -> HashMap<StrBytes, HashSet<i32>> {
    let mut by_topic: HashMap<StrBytes, (HashSet<i32>, HashSet<i32>)> = HashMap::new();
    for topic in &request.topics {
        let (seen, twice) = by_topic.entry(topic.name.0.clone()).or_default();
        let indexes = topic.partitions.iter().map(|it| it.partition_index);
        twice.extend(indexes.filter(|index| !seen.insert(*index)));
    }
    by_topic.into_iter().map(|(topic, (_, twice))| (topic, twice)).collect()
}

fn describe(
    index: i32,
    found: Result<Option<FoundRecord>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_timestamp(-1)
        .with_offset(-1)
        .with_leader_epoch(-1);
    match found {
        Ok(Some((timestamp, offset, epoch))) => response
            .with_timestamp(timestamp.0)
            .with_offset(offset.to_wire())
            .with_leader_epoch(epoch.0),
        Ok(None) => response,
        Err(code) => response.with_error_code(code.to_wire()),
    }
}

async fn look(
    broker: &BrokerShard,
    location: Location,
    partition: &Partition,
    end: End,
    target: Target,
) -> Result<Lookup, ErrorCode> {
    let log_start = partition.cursors().log_start;
    let local_start = partition.cell().log().local_start();
    let uploaded_end = partition.cell().log().catalog().map(|it| it.end);
    let at = |offset| (Timestamp::NONE, offset, partition.epoch_of(offset));
    let found = match target {
        Target::Latest => {
            Some((Timestamp::NONE, end.offset_in(partition), partition.leader_epoch()))
        }
        Target::Earliest => Some(at(log_start)),
        Target::EarliestLocal => Some(at(local_start)),
        Target::LastUploaded => uploaded_end.map(|it| at(Offset(it.0 - 1))),
        Target::FirstToUpload => {
            let tiering =
                broker.image().topic_by_id(location.topic).map(|it| tiering_of(broker, it));
            let is_tiered = matches!(tiering, Some(Tiering::On(_) | Tiering::ReadOnly));
            is_tiered.then(|| at(uploaded_end.unwrap_or(log_start)))
        }
        Target::LargestTimestamp | Target::At(_) => return search(broker, partition, target).await,
    };
    Ok(Lookup::Done(found))
}

/// The local search comes first, so that a segment that is evicted meanwhile is not passed over.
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
    let least = time.or(local.map(|it| it.0)).unwrap_or(Timestamp::NONE);
    if !partition.cell().log().may_have_remote_time(least) {
        return Ok(Lookup::Done(local));
    }
    let tier = broker.shared.tier.clone().ok_or(ErrorCode::KafkaStorageError)?;
    let partition = partition.clone();
    let (done, found) = oneshot::channel();
    runtime::spawn(async move {
        let remote = timeout(SEARCH_WAIT_MAX, async {
            match RemoteReader::new(&tier, &partition) {
                Some(reader) if time.is_some() => reader.first_from(least).await,
                Some(reader) => reader.first_of_largest(least).await,
                None => Ok(None),
            }
        });
        if let Ok(Ok(remote)) = remote.await {
            // The request's connection may have ended.
            let _ = done.send(remote.or(local));
        }
    });
    Ok(Lookup::Running(found))
}

/// Whether a client may see the offset: a record that is found lies before the end.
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
