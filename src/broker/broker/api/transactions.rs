//! Helpers that the APIs of transactions share.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::broker::metadata::errors::{Refusal, of_transaction};
use crate::broker::state::BrokerShard;
use crate::broker::transactions;
use crate::broker::transactions::remote::RemoteCoordinator;
use crate::coordinator::transactions::{
    Producer, Refused, Request, TopicPartition, TransactionVersion, TransactionalId, TxnResponse,
};
use crate::format::names::TopicName;
use crate::log::producers::ProducerState;
use crate::units::{PartitionId, ProducerEpoch, ProducerId};
use crate::wire::cluster::AdditionEntry;
use crate::wire::error::ErrorCode;

/// Converts a coordinator's refusal to the error code and message for the client.
pub fn refusal(refused: &Refused) -> Refusal {
    Refusal::new(of_transaction(refused), refused.to_string())
}

/// Logs a refusal. In a cluster, coordinators move and wait for followers, and clients retry
/// meanwhile. The refusals for those reasons are logged only once a minute.
pub fn log_refusal(broker: &BrokerShard, code: ErrorCode, line: impl FnOnce() -> String) {
    match code {
        ErrorCode::ConcurrentTransactions => {}
        ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::NotEnoughReplicas
            if broker.is_member() =>
        {
            broker.log_once_a_minute(line);
        }
        _ => broker.log_client_fault(line),
    }
}

/// Replaces PRODUCER_FENCED by INVALID_PRODUCER_EPOCH for a client that is too old to know it.
pub fn translate_fenced(code: ErrorCode, knows_fenced: bool) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}

/// A producer from a request's fields.
pub fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

/// Looks up a partition that a request names. Returns `None` if it does not exist.
pub fn existing_partition(
    broker: &BrokerShard,
    topic: &str,
    number: i32,
) -> Option<TopicPartition> {
    let image = broker.image();
    let topic = image.topic(topic)?;
    let partition = PartitionId(u32::try_from(number).ok()?);
    let exists = topic.leader_epoch(partition).is_some();
    exists.then(|| TopicPartition { topic: topic.name.clone(), partition })
}

/// Parses a partition's name, without checking that it exists. Returns `None` for an illegal name.
pub fn parse_partition(topic: &str, number: i32) -> Option<TopicPartition> {
    let partition = PartitionId(u32::try_from(number).ok()?);
    Some(TopicPartition { topic: TopicName::new(topic).ok()?, partition })
}

/// Whether a partition's state for a producer shows an open transaction in the producer's epoch.
pub fn has_open_transaction(state: Option<ProducerState>, producer: Producer) -> bool {
    state.is_some_and(|state| state.is_open && state.epoch == producer.epoch)
}

/// The way in which a client's protocol adds partitions to a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AddMode {
    /// Writing to a partition adds it (transaction version 2).
    Implicit,
    /// The client first sends AddPartitionsToTxn or AddOffsetsToTxn (earlier versions).
    Explicit,
}

/// The condition under which the coordinator's verification of a partition stays valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VerificationGuard {
    /// With transaction version 2, the verification lasts for the producer's epoch. This
    /// transaction's marker raises the epoch, which fences a late batch. A marker that comes
    /// meanwhile with the batch's own epoch belongs to the previous transaction.
    WholeEpoch,
    /// The verification lasts while the producer has this state, which it had when the coordinator
    /// was asked.
    WhileUnchanged(Option<ProducerState>),
}

impl VerificationGuard {
    /// Makes the guard. `before` is the producer's state when the coordinator was asked.
    pub fn of(add_mode: AddMode, before: Option<ProducerState>) -> VerificationGuard {
        match add_mode {
            AddMode::Implicit => VerificationGuard::WholeEpoch,
            AddMode::Explicit => VerificationGuard::WhileUnchanged(before),
        }
    }

    /// Whether the verification is still valid for a producer in this state.
    pub fn is_valid_for(self, state: Option<ProducerState>) -> bool {
        match self {
            VerificationGuard::WholeEpoch => true,
            VerificationGuard::WhileUnchanged(before) => state == before,
        }
    }
}

impl AddMode {
    /// Asks the coordinator once, on this broker or another.
    async fn ask(
        self,
        broker: &BrokerShard,
        id: &TransactionalId,
        producer: Producer,
        requested: &BTreeSet<TopicPartition>,
    ) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
        if let Some(coordinator) = RemoteCoordinator::of(broker, id) {
            let partitions = requested.iter().cloned().collect();
            let verify_only = self == Self::Explicit;
            let entry = AdditionEntry {
                id: id.clone(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                verify_only,
                partitions,
            };
            return coordinator.add(broker, entry).await;
        }
        let partitions = requested.clone();
        let request = match self {
            AddMode::Implicit => {
                let version = TransactionVersion::Two;
                Request::AddPartitions { id: id.clone(), producer, partitions, version }
            }
            AddMode::Explicit => Request::Verify { id: id.clone(), producer, partitions },
        };
        match transactions::ask_for_partition(broker, id, request).await? {
            TxnResponse::Added => Ok(requested.clone()),
            TxnResponse::Verified(verified) => Ok(verified),
            TxnResponse::Refused(refused) => Err(of_transaction(&refused)),
            other => unreachable!("no answer to this question: {other:?}"),
        }
    }
}

/// Returns those of the partitions that belong to the producer's transaction, before the producer
/// writes to them (KIP-890). With [`AddMode::Implicit`] they are added first.
///
/// While the previous transaction is still being ended, the coordinator is asked again for a while
/// (`add.partitions.to.txn.retry.backoff.max.ms`).
///
/// # Errors
/// The coordinator's refusal, and the errors of [`transactions::ask_for_partition`].
pub async fn verify_partitions(
    broker: &BrokerShard,
    id: &TransactionalId,
    producer: Producer,
    partitions: &BTreeSet<TopicPartition>,
    add_mode: AddMode,
) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
    let config = &broker.shared.config.coordinators.transactions;
    if add_mode == AddMode::Explicit && !broker.config().verifies_transactions() {
        return Ok(partitions.clone());
    }
    let deadline = Instant::now() + Duration::from_millis(config.add_wait_ms_max);
    loop {
        let response = add_mode.ask(broker, id, producer, partitions).await;
        if response != Err(ErrorCode::ConcurrentTransactions) || deadline <= Instant::now() {
            return response;
        }
        tokio::time::sleep(Duration::from_millis(config.add_again_after_ms)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{Offset, ProducerEpoch};

    /// EndTxn is answered before its markers are written, so the next batch may overtake them.
    #[test]
    fn the_marker_of_the_transaction_before_voids_no_word_that_added_the_partition() {
        let at = |epoch, is_open, last| {
            Some(ProducerState { epoch: ProducerEpoch(epoch), is_open, last_offset: Offset(last) })
        };
        for before in [None, at(4, true, 10)] {
            assert!(
                VerificationGuard::of(AddMode::Implicit, before).is_valid_for(at(5, false, 11))
            );
            assert!(
                !VerificationGuard::of(AddMode::Explicit, before).is_valid_for(at(5, false, 11))
            );
            assert!(VerificationGuard::of(AddMode::Explicit, before).is_valid_for(before));
        }
    }
}
