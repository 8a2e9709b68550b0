//! The markers of a decided transaction: to every partition of it, on whichever shard that is,
//! again and again until each has its own; then the transaction is over.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use crate::broker::coordinator_routing::internal_topic;
use crate::broker::coordinators::Kind;
use crate::broker::metadata::errors;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::{Location, UNRESPONSIVE};
use crate::broker::transactions::LOGGER;
use crate::coordinator::group;
use crate::coordinator::transactions::{MarkersDue, Request, TopicPartition, TransactionalId};
use crate::log::producers::Marker;
use crate::shard::runtime;
use crate::units::{LeaderEpoch, PartitionId};
use crate::wire::error::ErrorCode;

/// Time between two tries.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// What became of a marker on one partition.
pub type Marked = (TopicPartition, Result<(), ErrorCode>);

/// Starts the task that writes all markers of a decided transaction, then its last record. An
/// earlier task for the same id stops.
pub(super) fn start(broker: &Rc<BrokerShard>, coordinator: PartitionId, due: MarkersDue) {
    let (broker, id) = (broker.clone(), due.id.clone());
    let round = broker.coordinators.marker_rounds.begin(id.clone());
    runtime::spawn(async move {
        finish(broker.clone(), round, coordinator, due).await;
        broker.coordinators.marker_rounds.end(&id, round);
    });
}

async fn finish(broker: Rc<BrokerShard>, round: u64, coordinator: PartitionId, due: MarkersDue) {
    let is_current = || broker.coordinators.marker_rounds.is_current(&due.id, round);
    let marker = due.marker(coordinator_epoch(&broker, coordinator));
    let mut left = due.partitions.clone();
    while is_current() {
        let marked = write(&broker, marker, std::mem::take(&mut left)).await;
        let is_over = |(it, outcome): &Marked| is_done(&broker, &due.id, it, *outcome);
        let (done, again): (Vec<_>, Vec<_>) = marked.into_iter().partition(is_over);
        left = again.into_iter().map(|(it, _)| it).collect();
        if left.is_empty() {
            break;
        }
        // Whoever describes the transaction sees what is left.
        let partitions = done.into_iter().map(|(it, _)| it).collect();
        let request = Request::Marked { id: due.id.clone(), partitions };
        let _ = broker.coordinators.transactions.ask_partition(coordinator, request).await;
        tokio::time::sleep(AGAIN_AFTER).await;
    }
    while is_current() {
        let request = Request::Finish(due.complete.clone());
        match broker.coordinators.transactions.ask_partition(coordinator, request).await {
            // The topic is gone, and the transactions with it.
            Ok(_) | Err(ErrorCode::NotCoordinator) => return,
            // When the coordinator has been loaded again the markers are somebody else's.
            Err(_) => tokio::time::sleep(AGAIN_AFTER).await,
        }
    }
}

/// The leader epoch of the coordinator's partition.
fn coordinator_epoch(broker: &BrokerShard, partition: PartitionId) -> LeaderEpoch {
    let topic = internal_topic(broker, Kind::Transactions);
    let open = topic.and_then(|topic| broker.open_partition(topic.id, partition));
    open.map_or(LeaderEpoch(0), |open| open.leader_epoch())
}

/// Whether nothing more is to be done for a partition.
fn is_done(
    broker: &BrokerShard,
    id: &TransactionalId,
    partition: &TopicPartition,
    outcome: Result<(), ErrorCode>,
) -> bool {
    match outcome {
        Ok(()) => true,
        // The partition knows of a later epoch: this transaction is over there. Kafka gives the
        // whole transaction up until the coordinator is loaded again.
        Err(code @ (ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced)) => {
            tracing::warn!(target: LOGGER, "transaction {id:?}: marker for {partition}: {code}");
            true
        }
        Err(ErrorCode::UnknownTopicOrPartition) => {
            tracing::info!(target: LOGGER, "transaction {id:?}: {partition} has been deleted");
            true
        }
        Err(code) => {
            broker.mention(|| format!("transaction {id:?}: marker for {partition}: {code}"));
            false
        }
    }
}

/// Writes a marker to partitions of any shard, to all at the same time, and waits until it is as
/// durable as they promise. The outcomes come in the order of the partitions.
pub async fn write(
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
    let in_flight: Vec<Result<_, ErrorCode>> = partitions.iter().map(ask).collect();
    let mut marked = Vec::with_capacity(partitions.len());
    for (partition, asked) in partitions.into_iter().zip(in_flight) {
        let outcome = match asked {
            // A second try comes behind the first, and a partition takes a marker twice.
            Ok(asked) => asked.await.unwrap_or(Err(UNRESPONSIVE)),
            Err(code) => Err(code),
        };
        marked.push((partition, outcome));
    }
    marked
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
    let appended = broker.partition(location).and_then(|partition| {
        let appended = partition.append_marker(marker).map_err(|error| errors::of_append(&error));
        Ok(partition.wait_for_high_watermark(appended?.due))
    });
    async move { appended?.await.map_err(|error| errors::of_append(&error)) }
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
