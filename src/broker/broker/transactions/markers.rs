//! Writes the markers of a decided transaction to the leaders of all its partitions. It tries again
//! until each partition has its marker, and then completes the transaction.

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

/// The pause between two attempts.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Starts the task that writes all markers of a decided transaction, then its last record. An
/// earlier task for the same id stops, and so does this one when the coordinator is unloaded.
pub(super) fn start(broker: &Rc<BrokerShard>, coordinator: PartitionId, due: MarkersDue) {
    let coordinators = &broker.coordinators;
    let Some(leadership) = coordinators.transactions.leadership(coordinator) else { return };

    // The epoch is read now, because the log may have another leader's epoch when the task runs.
    let log = broker.open_partition(leadership.topic, coordinator);
    let coordinator_epoch = log.map_or(LeaderEpoch(0), |log| log.leader_epoch());
    let marker = due.marker(coordinator_epoch);

    let round = coordinators.marker_rounds.begin(due.id.clone());
    // A reload stops this task at once. The task of the next load may begin late, and must not find
    // the transaction already over.
    let reloads = coordinators.transactions.reloads(coordinator);

    let broker = broker.clone();
    runtime::spawn(async move {
        let coordinators = &broker.coordinators;
        let is_current = || {
            coordinators.marker_rounds.is_current(&due.id, round)
                && coordinators.transactions.leadership(coordinator) == Some(leadership)
                && coordinators.transactions.reloads(coordinator) == reloads
        };
        finish(&broker, coordinator, &due, marker, is_current).await;
        coordinators.marker_rounds.end(&due.id, round);
    });
}

/// Writes all markers and then completes the transaction. It gives up as soon as `is_current`
/// returns `false`.
async fn finish(
    broker: &BrokerShard,
    coordinator: PartitionId,
    due: &MarkersDue,
    marker: Marker,
    is_current: impl Fn() -> bool,
) {
    let mut unmarked = due.partitions.clone();
    while is_current() {
        let outcomes = write(broker, marker, unmarked).await;
        unmarked = Vec::new();
        let mut done = Vec::new();
        for (partition, outcome) in outcomes {
            if is_done(broker, &due.id, &partition, outcome) {
                done.push(partition);
            } else {
                unmarked.push(partition);
            }
        }
        if unmarked.is_empty() || !is_current() {
            break;
        }

        // The coordinator is told, so that DescribeTransactions shows the remaining partitions.
        let request = Request::Marked { id: due.id.clone(), partitions: done };
        let _ = broker.coordinators.transactions.ask_partition(coordinator, request).await;
        tokio::time::sleep(AGAIN_AFTER).await;
    }
    if !unmarked.is_empty() {
        return;
    }

    while is_current() {
        let request = Request::Finish(due.complete.clone());
        match broker.coordinators.transactions.ask_partition(coordinator, request).await {
            // After NOT_COORDINATOR the transaction belongs to another broker, or is gone with the
            // topic.
            Ok(_) | Err(ErrorCode::NotCoordinator) => return,
            // If the coordinator is loaded again meanwhile, the loop ends and a new task takes
            // over.
            Err(_) => tokio::time::sleep(AGAIN_AFTER).await,
        }
    }
}

/// Whether a partition needs no further attempt after this outcome. It also logs a failure.
fn is_done(
    broker: &BrokerShard,
    id: &TransactionalId,
    partition: &TopicPartition,
    outcome: Result<(), ErrorCode>,
) -> bool {
    match outcome {
        Ok(()) => true,
        // A later coordinator's marker may not be replicated yet. This coordinator is about to be
        // unloaded.
        Err(ErrorCode::TransactionCoordinatorFenced) if broker.is_member() => false,
        // The partition knows of a later epoch, so this transaction is over there. Kafka instead
        // gives the whole transaction up until the coordinator is loaded again.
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
async fn write(
    broker: &BrokerShard,
    marker: Marker,
    mut partitions: Vec<TopicPartition>,
) -> Vec<Marked> {
    let by_remote_leader = remote::split_off(broker, &mut partitions);
    let remote_writes = by_remote_leader
        .into_iter()
        .map(|(leader, led)| remote::write_marker(broker, marker, leader, led));
    let local_write = local::write_marker(broker, marker, partitions);

    let (remote_outcomes, mut outcomes) = tokio::join!(join_all(remote_writes), local_write);
    outcomes.extend(remote_outcomes.into_iter().flatten());
    outcomes
}
