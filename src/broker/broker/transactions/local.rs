//! Writes transaction markers to the partitions that this broker leads, on any shard.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::broker::coordinators::Kind;
use crate::broker::metadata::errors;
use crate::broker::metadata::image::Image;
use crate::broker::state::BrokerShard;
use crate::broker::state::peers::Asked;
use crate::broker::state::routing::{Location, UNRESPONSIVE};
use crate::coordinator::group;
use crate::coordinator::transactions::TopicPartition;
use crate::log::producers::Marker;
use crate::units::PartitionId;
use crate::wire::error::ErrorCode;

/// A partition, and the outcome of writing a marker to it.
pub type Marked = (TopicPartition, Result<(), ErrorCode>);

/// Writes a marker to all of the partitions at the same time, as with acks=all. The outcomes come
/// in the order of the partitions.
pub async fn write_marker(
    broker: &BrokerShard,
    marker: Marker,
    partitions: Vec<TopicPartition>,
) -> Vec<Marked> {
    let image = broker.image();
    let writes = partitions.into_iter().map(|partition| {
        let call = start_write(broker, &image, marker, &partition);
        async move {
            // It is safe to try again after UNRESPONSIVE: the second attempt reaches the shard
            // after the first, and a partition accepts a marker twice.
            let outcome = match call {
                Ok(call) => call.await.unwrap_or(Err(UNRESPONSIVE)),
                Err(code) => Err(code),
            };
            (partition, outcome)
        }
    });
    join_all(writes).await
}

/// Asks the shard of a partition to write the marker.
fn start_write(
    broker: &BrokerShard,
    image: &Image,
    marker: Marker,
    partition: &TopicPartition,
) -> Result<Asked<Result<(), ErrorCode>>, ErrorCode> {
    let topic = image.topic(partition.topic.as_str()).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let location = broker.location(Ok(topic), partition.partition.0.cast_signed())?;

    let peers = &broker.peers;
    let call = if partition.topic.as_str() == Kind::Groups.topic_name() {
        peers.ask(location.shard, move |owner| tell_groups(owner, marker, location.partition))
    } else {
        peers.ask(location.shard, move |owner| append_when_open(&owner, marker, location))
    };
    Ok(call)
}

/// Appends a marker as soon as the partition is open, after the batches that already wait for that.
fn append_when_open(
    broker: &BrokerShard,
    marker: Marker,
    location: Location,
) -> Pin<Box<dyn Future<Output = Result<(), ErrorCode>>>> {
    if !broker.is_pending(location.topic, location.partition) {
        return Box::pin(append(broker, &marker, location));
    }
    let opening = broker.when_open(location, move |broker| append(broker, &marker, location));
    Box::pin(async {
        let commit = opening.await.expect("every opening ends");
        commit.await
    })
}

/// Appends a marker at once. The returned future waits until the marker is committed.
fn append(
    broker: &BrokerShard,
    marker: &Marker,
    location: Location,
) -> impl Future<Output = Result<(), ErrorCode>> + use<> {
    let commit = broker.led_partition(location).and_then(|partition| {
        broker.check_min_isr(location)?;
        let appended =
            partition.append_marker(marker).map_err(|error| errors::of_append(&error))?;
        Ok(partition.wait_for_high_watermark(appended.due))
    });
    let cluster = broker.shared.config.cluster.as_ref();
    let timeout = cluster.map(|cluster| Duration::from_millis(cluster.request_timeout_ms));

    async move {
        let commit = commit?;
        let outcome = match timeout {
            Some(timeout) => tokio::time::timeout(timeout, commit)
                .await
                .map_err(|_| ErrorCode::RequestTimedOut)?,
            None => commit.await,
        };
        outcome.map_err(|error| errors::of_append(&error))
    }
}

/// Writes a marker to a partition of `__consumer_offsets` through the group coordinator, which so
/// learns whether the producer's offsets count.
///
/// A coordinator that is not ready yields NOT_LEADER_OR_FOLLOWER, as in Kafka, so that the writer
/// of the marker tries again.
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
