//! ListOffsets (2), versions 1 to 11.
//!
//! - -1 is the end: the high watermark, or the last stable offset for a client that reads committed
//!   records. -2 and -4 the log start, -3 the record with the largest timestamp, -5 and -6 nothing
//!   without tiers; 0 and up the first record at that time or later.
//! - A record at or beyond the end is not shown: it isn't durable, or not committed. As in Kafka
//!   there is then no answer, even when one before it would do.
//! - The leader epoch that the client believes in is checked from version 4 on.
//! - A special time that the request's version doesn't have yet is error 35, a partition that is
//!   asked for twice is error 42.
//! - In a cluster a request with a replica id gets the end of what is stored for -1. A follower
//!   answers only the replica id of debugging tools.
//! - Until a new leader's high watermark has reached its epoch, consumers get error 78 (5 before
//!   version 5) for the end, and for a search that finds nothing (KIP-207).

use std::collections::{HashMap, HashSet};

use kafka_protocol::messages::list_offsets_request::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::fetch::{DEBUGGING_REPLICA, check_epoch, check_sound};
use crate::broker::metadata::errors;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::format::acl::Operation;
use crate::shard::{FoundRecord, Partition, ReadError};
use crate::units::{LeaderEpoch, Offset, Timestamp};
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;
use crate::wire::topics::TopicKey;

const READ_COMMITTED: i8 = 1;

const CONSUMER_REPLICA: i32 = -1;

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
    /// Something that only exists with tiered storage.
    Tiered,
}

impl Target {
    /// What a time means in a version of the request; `None` when it means nothing
    /// (`ReplicaManager#timestampMinSupportedVersion`).
    fn of(timestamp: i64, version: i16) -> Option<Target> {
        let (target, from) = match timestamp {
            -1 => (Target::Latest, 1),
            -2 => (Target::Earliest, 1),
            -3 => (Target::LargestTimestamp, 7),
            -4 => (Target::Earliest, 8),
            -5 => (Target::Tiered, 9),
            -6 => (Target::Tiered, 11),
            0.. => (Target::At(Timestamp(timestamp)), 1),
            _ => return None,
        };
        (from <= version).then_some(target)
    }
}

/// Answers a request.
pub async fn answer(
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
    let mut found = broker
        .visit(wanted, async move |broker, it, (location, target, believed)| {
            let target = target.ok_or(ErrorCode::UnsupportedVersion)?;
            check_epoch(believed, it.leader_epoch())?;
            if it.leadership().is_none() && !may_follow {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            check_sound(broker, location?, &it)?;
            let known_end = check_end(broker, location?, end, version);
            match (target, look(broker, &it, end, target).await?) {
                (Target::Latest, found) | (_, found @ None) => known_end.map(|()| found),
                (_, found) => Ok(found),
            }
        })
        .await;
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
    let answer = ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_timestamp(-1)
        .with_offset(-1)
        .with_leader_epoch(-1);
    match found {
        Ok(Some((timestamp, offset, epoch))) => answer
            .with_timestamp(timestamp.0)
            .with_offset(offset.to_wire())
            .with_leader_epoch(epoch.0),
        Ok(None) => answer,
        Err(code) => answer.with_error_code(code.to_wire()),
    }
}

async fn look(
    broker: &BrokerShard,
    partition: &Partition,
    end: End,
    target: Target,
) -> Result<Option<FoundRecord>, ErrorCode> {
    let epoch = partition.leader_epoch();
    let cursors = partition.cursors();
    let found = match target {
        Target::Latest => Ok(Some((Timestamp::NONE, end.offset_in(partition), epoch))),
        Target::Earliest => {
            let epoch = partition.epoch_of(cursors.log_start);
            Ok(Some((Timestamp::NONE, cursors.log_start, epoch)))
        }
        Target::Tiered => Ok(None),
        Target::LargestTimestamp => partition.offset_of_max_timestamp().await,
        Target::At(time) => partition.offset_for_timestamp(time).await,
    };
    let found = found.map_err(|error: ReadError| {
        broker.complain(|| format!("{}: {error}", partition.directory().display()));
        errors::of_read(&error)
    })?;
    let end = end.offset_in(partition);
    Ok(found.filter(|(_, offset, _)| is_shown(target, *offset, end)))
}

/// Whether a client may see the offset: a record that is found lies before the end.
fn is_shown(target: Target, offset: Offset, end: Offset) -> bool {
    match target {
        Target::Earliest | Target::Latest | Target::Tiered => true,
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
        assert_eq!(newest(-4), newest(-2));
        assert_eq!(newest(-6), Some(Target::Tiered));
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
