//! Markers for partitions that this broker leads, on whichever shard.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::broker::coordinators::Kind;
use crate::broker::metadata::errors;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::{Location, UNRESPONSIVE};
use crate::coordinator::group;
use crate::coordinator::transactions::TopicPartition;
use crate::log::producers::Marker;
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;

/// What became of a marker on one partition.
pub type Marked = (TopicPartition, Result<(), ErrorCode>);

/// Writes a marker to all of the partitions at the same time, as with acks=all. The outcomes come
/// in the order of the partitions.
pub async fn write_marker(
    broker: &BrokerShard,
    marker: Marker,
    partitions: Vec<TopicPartition>,
) -> Vec<Marked> {
    let image = broker.image();
    let ask = |it: &TopicPartition| {
        let topic = image.topic(it.topic.as_str()).ok_or(&ErrorCode::UnknownTopicOrPartition);
        let location = broker.location(topic.map(|it| &**it), it.partition.0.cast_signed())?;
        Ok(match it.topic.as_str() == Kind::Groups.topic_name() {
            true => broker
                .peers
                .ask(location.shard, move |broker| tell_groups(broker, marker, location.partition)),
            false => broker
                .peers
                .ask(location.shard, move |broker| append_when_open(&broker, marker, location)),
        })
    };
    let in_flight = partitions.into_iter().map(|partition| {
        let asked: Result<_, ErrorCode> = ask(&partition);
        async move {
            match asked {
                // A second try comes behind the first, and a partition takes a marker twice.
                Ok(asked) => (partition, asked.await.unwrap_or(Err(UNRESPONSIVE))),
                Err(code) => (partition, Err(code)),
            }
        }
    });
    join_all(in_flight).await
}

/// Appends as soon as the partition is open, behind the batches that wait for that.
fn append_when_open(
    broker: &BrokerShard,
    marker: Marker,
    location: Location,
) -> Pin<Box<dyn Future<Output = Result<(), ErrorCode>>>> {
    if !broker.is_pending(location.topic, location.partition) {
        return Box::pin(append(broker, &marker, location));
    }
    let appended = broker.when_open(location, move |broker| append(broker, &marker, location));
    Box::pin(async { appended.await.expect("every opening ends").await })
}

/// Appends now; the future is the acknowledgement.
fn append(
    broker: &BrokerShard,
    marker: &Marker,
    location: Location,
) -> impl Future<Output = Result<(), ErrorCode>> + use<> {
    let appended = broker.led_partition(location).and_then(|partition| {
        broker.check_min_isr(location)?;
        let appended = partition.append_marker(marker).map_err(|error| errors::of_append(&error));
        Ok(partition.wait_for_high_watermark(appended?.due))
    });
    let cluster = broker.shared.config.cluster.as_ref();
    let limit = cluster.map(|it| Duration::from_millis(it.request_timeout_ms));
    async move {
        let late = |_| ErrorCode::RequestTimedOut;
        let outcome = match limit {
            Some(limit) => tokio::time::timeout(limit, appended?).await.map_err(late)?,
            None => appended?.await,
        };
        outcome.map_err(|error| errors::of_append(&error))
    }
}

/// A marker for a partition of `__consumer_offsets` goes by its coordinator, which learns that the
/// producer's offsets count. One that isn't ready is NOT_LEADER_OR_FOLLOWER, as in Kafka: whoever
/// writes the marker tries again.
async fn tell_groups(
    broker: Rc<BrokerShard>,
    marker: Marker,
    partition: PartitionId,
) -> Result<(), ErrorCode> {
    let request = group::Request::EndTransaction(marker);
    match broker.coordinators.groups.ask_partition(partition, request).await {
        Ok(_) => Ok(()),
        Err(
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator,
        ) => Err(ErrorCode::NotLeaderOrFollower),
        Err(code) => Err(code),
    }
}
