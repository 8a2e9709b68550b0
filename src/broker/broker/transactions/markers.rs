//! The markers of a decided transaction: to the leader of every partition of it, again and again
//! until each has its own; then the transaction is over.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::broker::state::BrokerShard;
use crate::broker::transactions::local::Marked;
use crate::broker::transactions::{LOGGER, local, remote};
use crate::coordinator::transactions::{MarkersDue, Request, TopicPartition, TransactionalId};
use crate::log::producers::Marker;
use crate::logger;
use crate::shard::runtime;
use crate::units::{LeaderEpoch, PartitionId};
use crate::wire::error::ErrorCode;

/// Time between two tries.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Starts the task that writes all markers of a decided transaction, then its last record. An
/// earlier task for the same id stops, and so does this one when the coordinator is unloaded.
pub(super) fn start(broker: &Rc<BrokerShard>, coordinator: PartitionId, due: MarkersDue) {
    let Some(leadership) = broker.coordinators.transactions.leadership(coordinator) else { return };
    // Read now: by the time that the task runs, the log may have another leader's epoch.
    let log = broker.open_partition(leadership.topic, coordinator);
    let marker = due.marker(log.map_or(LeaderEpoch(0), |it| it.leader_epoch()));
    let (broker, round) = (broker.clone(), broker.coordinators.marker_rounds.begin(due.id.clone()));
    // The task of the next load may begin late, and must not find the transaction over.
    let reloads = broker.coordinators.transactions.reloads(coordinator);
    runtime::spawn(async move {
        let is_current = || {
            broker.coordinators.marker_rounds.is_current(&due.id, round)
                && broker.coordinators.transactions.leadership(coordinator) == Some(leadership)
                && broker.coordinators.transactions.reloads(coordinator) == reloads
        };
        finish(&broker, coordinator, &due, marker, is_current).await;
        broker.coordinators.marker_rounds.end(&due.id, round);
    });
}

async fn finish(
    broker: &BrokerShard,
    coordinator: PartitionId,
    due: &MarkersDue,
    marker: Marker,
    is_current: impl Fn() -> bool,
) {
    let mut left = due.partitions.clone();
    while is_current() {
        let marked = write(broker, marker, std::mem::take(&mut left)).await;
        let is_over = |(it, outcome): &Marked| is_done(broker, &due.id, it, *outcome);
        let (done, again): (Vec<_>, Vec<_>) = marked.into_iter().partition(is_over);
        left = again.into_iter().map(|(it, _)| it).collect();
        if left.is_empty() || !is_current() {
            break;
        }
        // Whoever describes the transaction sees what is left.
        let partitions = done.into_iter().map(|(it, _)| it).collect();
        let request = Request::Marked { id: due.id.clone(), partitions };
        let _ = broker.coordinators.transactions.ask_partition(coordinator, request).await;
        tokio::time::sleep(AGAIN_AFTER).await;
    }
    while left.is_empty() && is_current() {
        let request = Request::Finish(due.complete.clone());
        match broker.coordinators.transactions.ask_partition(coordinator, request).await {
            // The transaction is another broker's now, or gone with the topic.
            Ok(_) | Err(ErrorCode::NotCoordinator) => return,
            // When the coordinator has been loaded again the markers are somebody else's.
            Err(_) => tokio::time::sleep(AGAIN_AFTER).await,
        }
    }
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
        // A later coordinator's marker may not be replicated yet. This one is about to be unloaded.
        Err(ErrorCode::TransactionCoordinatorFenced) if broker.is_member() => false,
        // The partition knows of a later epoch: this transaction is over there. Kafka gives the
        // whole transaction up until the coordinator is loaded again.
        Err(code @ (ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced)) => {
            logger::warn!(target: LOGGER, "transaction {id:?}: marker for {partition}: {code}");
            true
        }
        Err(ErrorCode::UnknownTopicOrPartition) => {
            logger::info!(target: LOGGER, "transaction {id:?}: {partition} has been deleted");
            true
        }
        Err(code) => {
            broker.log_once_a_minute(|| {
                format!("transaction {id:?}: marker for {partition}: {code}")
            });
            false
        }
    }
}

/// Writes a marker to all of the partitions at the same time, wherever their leaders are now.
async fn write(broker: &BrokerShard, marker: Marker, mut here: Vec<TopicPartition>) -> Vec<Marked> {
    let elsewhere = remote::split_off(broker, &mut here).into_iter();
    let elsewhere =
        join_all(elsewhere.map(|(leader, led)| remote::write_marker(broker, marker, leader, led)));
    let (elsewhere, mut marked) =
        tokio::join!(elsewhere, local::write_marker(broker, marker, here));
    marked.extend(elsewhere.into_iter().flatten());
    marked
}
