//! The markers of a decided transaction: to every partition of it, on whichever shard that is,
//! again and again until each has its own; then the transaction is over.

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use crate::broker::coordinators::internal_topic::{self, Kind};
use crate::broker::coordinators::transactions::Round;
use crate::broker::homes::{AWAY, Home};
use crate::broker::metadata::errors;
use crate::broker::node::Node;
use crate::coordinator::group;
use crate::coordinator::transactions::{MarkersDue, Request, TopicPartition};
use crate::log::producers::Marker;
use crate::units::{LeaderEpoch, PartitionId};
use crate::wire::error::ErrorCode;

/// Time between two tries.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// What became of a marker on one partition.
pub type Marked = (TopicPartition, Result<(), ErrorCode>);

/// Writes all markers of a decided transaction, then its last record.
pub async fn finish(round: Round, coordinator: PartitionId, due: MarkersDue) {
    let node = round.node().clone();
    let marker = due.marker(coordinator_epoch(&node, coordinator));
    let mut left = due.partitions.clone();
    while round.is_current() {
        let marked = write(&node, marker, std::mem::take(&mut left)).await;
        let is_over = |(it, outcome): &Marked| is_settled(&node, &due, it, *outcome);
        let (done, again): (Vec<_>, Vec<_>) = marked.into_iter().partition(is_over);
        left = again.into_iter().map(|(it, _)| it).collect();
        if left.is_empty() {
            break;
        }
        // Whoever describes the transaction sees what is left.
        let partitions = done.into_iter().map(|(it, _)| it).collect();
        let request = Request::Marked { id: due.id.clone(), partitions };
        let _ = node.coordinators.transactions.ask_partition(coordinator, request).await;
        tokio::time::sleep(AGAIN_AFTER).await;
    }
    while round.is_current() {
        let request = Request::Finish(due.complete.clone());
        match node.coordinators.transactions.ask_partition(coordinator, request).await {
            // The topic is gone, and the transactions with it.
            Ok(_) | Err(ErrorCode::NotCoordinator) => return,
            // When the coordinator has been loaded again the markers are somebody else's.
            Err(_) => tokio::time::sleep(AGAIN_AFTER).await,
        }
    }
}

/// The leader epoch of the coordinator's partition.
fn coordinator_epoch(node: &Node, partition: PartitionId) -> LeaderEpoch {
    let topic = internal_topic::get(node, Kind::Transactions);
    let open = topic.and_then(|topic| node.open_partition(topic.id, partition));
    open.map_or(LeaderEpoch(0), |open| open.leader_epoch())
}

/// Whether nothing more is to be done for a partition.
fn is_settled(
    node: &Node,
    due: &MarkersDue,
    partition: &TopicPartition,
    outcome: Result<(), ErrorCode>,
) -> bool {
    match outcome {
        Ok(()) => true,
        // The partition knows of a later epoch: this transaction is over there. Kafka gives the
        // whole transaction up until the coordinator is loaded again.
        Err(code @ (ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced)) => {
            tracing::warn!("transaction {:?}: marker for {partition}: {code}", due.id);
            true
        }
        Err(ErrorCode::UnknownTopicOrPartition) => {
            tracing::info!("transaction {:?}: {partition} has been deleted", due.id);
            true
        }
        Err(code) => {
            node.mention(|| format!("transaction {:?}: marker for {partition}: {code}", due.id));
            false
        }
    }
}

/// Writes a marker to partitions of any shard, to all at the same time, and waits until it is as
/// durable as they promise. The outcomes come in the order of the partitions.
pub async fn write(node: &Node, marker: Marker, partitions: Vec<TopicPartition>) -> Vec<Marked> {
    let image = node.image();
    let ask = |it: &TopicPartition| {
        let topic = image.topic(it.topic.as_str())?;
        topic.leader_epoch(it.partition)?;
        let home = node.home_of(topic.id, it.partition);
        Some(match it.topic.as_str() == Kind::Groups.topic_name() {
            true => {
                node.peers.ask(home.shard, move |node| tell_groups(node, marker, home.partition))
            }
            false => node.peers.ask(home.shard, move |node| append_in_turn(&node, marker, home)),
        })
    };
    let under_way: Vec<_> = partitions.iter().map(ask).collect();
    let mut marked = Vec::with_capacity(partitions.len());
    for (partition, asked) in partitions.into_iter().zip(under_way) {
        let outcome = match asked {
            // A second try comes behind the first, and a partition takes a marker twice.
            Some(asked) => asked.await.unwrap_or(Err(AWAY)),
            None => Err(ErrorCode::UnknownTopicOrPartition),
        };
        marked.push((partition, outcome));
    }
    marked
}

/// Appends as soon as the partition is open, behind the batches that wait for that.
fn append_in_turn(
    node: &Node,
    marker: Marker,
    home: Home,
) -> Pin<Box<dyn Future<Output = Result<(), ErrorCode>>>> {
    if !node.is_pending(home.topic, home.partition) {
        return Box::pin(append(node, &marker, home));
    }
    let appended = node.when_open(home, move |node| append(node, &marker, home));
    Box::pin(async { appended.await.expect("every opening ends").await })
}

/// Appends now; the future is the acknowledgement.
fn append(
    node: &Node,
    marker: &Marker,
    home: Home,
) -> impl Future<Output = Result<(), ErrorCode>> + use<> {
    let appended = node.partition(home).and_then(|partition| {
        let appended = partition.append_marker(marker).map_err(|error| errors::of_append(&error));
        Ok(partition.wait_for_high_watermark(appended?.due))
    });
    async move { appended?.await.map_err(|error| errors::of_append(&error)) }
}

/// A marker for a partition of `__consumer_offsets` goes by its coordinator, which learns that the
/// producer's offsets count. One that isn't ready is NOT_LEADER_OR_FOLLOWER, as in Kafka: whoever
/// writes the marker tries again.
async fn tell_groups(
    node: Rc<Node>,
    marker: Marker,
    partition: PartitionId,
) -> Result<(), ErrorCode> {
    let request = group::Request::EndTransaction(marker);
    match node.coordinators.groups.ask_partition(partition, request).await {
        Ok(_) => Ok(()),
        Err(
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator,
        ) => Err(ErrorCode::NotLeaderOrFollower),
        Err(code) => Err(code),
    }
}
