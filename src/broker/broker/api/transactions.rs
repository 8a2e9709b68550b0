//! What the APIs of transactions have in common.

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

/// What a client is told of a coordinator's refusal.
pub fn refusal(refused: &Refused) -> Refusal {
    Refusal::new(of_transaction(refused), refused.to_string())
}

/// Logs a refusal. In a cluster coordinators move and wait for followers, and clients ask again
/// until that is over, so those refusals are logged once a minute.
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

/// Clients of the first versions know INVALID_PRODUCER_EPOCH instead of PRODUCER_FENCED.
pub fn fenced_as(code: ErrorCode, knows_fenced: bool) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}

/// A producer from a request's fields.
pub fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

/// A partition that a request names, if there is one.
pub fn existing(broker: &BrokerShard, topic: &str, number: i32) -> Option<TopicPartition> {
    let image = broker.image();
    let topic = image.topic(topic)?;
    let partition = PartitionId(u32::try_from(number).ok()?);
    topic.leader_epoch(partition)?;
    Some(TopicPartition { topic: topic.name.clone(), partition })
}

/// A partition that may be there or not.
pub fn named(topic: &str, number: i32) -> Option<TopicPartition> {
    let partition = PartitionId(u32::try_from(number).ok()?);
    Some(TopicPartition { topic: TopicName::new(topic).ok()?, partition })
}

/// How a client's protocol has partitions become part of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Joining {
    /// By what is written to them (transaction version 2).
    Writing,
    /// By AddPartitionsToTxn and AddOffsetsToTxn, before.
    Asking,
}

/// For how long the coordinator's yes counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VerificationGuard {
    /// Transaction version 2: this transaction's marker raises the epoch, which fences the batch.
    /// A marker that comes meanwhile with the batch's own epoch ends the transaction before it.
    ForTheEpoch,
    /// While the producer stands where it did when the coordinator was asked.
    WhileAt(Option<ProducerState>),
}

impl VerificationGuard {
    /// Makes the guard. `before` is the producer's state when the coordinator was asked.
    pub fn of(joining: Joining, before: Option<ProducerState>) -> VerificationGuard {
        if joining == Joining::Writing {
            VerificationGuard::ForTheEpoch
        } else {
            VerificationGuard::WhileAt(before)
        }
    }

    /// Whether the verification is still valid for a producer in this state.
    pub fn holds(self, state: Option<ProducerState>) -> bool {
        self == VerificationGuard::ForTheEpoch || self == VerificationGuard::WhileAt(state)
    }
}

impl Joining {
    /// Asks the coordinator once, on this broker or another.
    async fn ask(
        self,
        broker: &BrokerShard,
        id: &TransactionalId,
        producer: Producer,
        wanted: &BTreeSet<TopicPartition>,
    ) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
        if let Some(coordinator) = RemoteCoordinator::of(broker, id) {
            let partitions = wanted.iter().cloned().collect();
            let verify_only = self == Self::Asking;
            let entry = AdditionEntry {
                id: id.clone(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                verify_only,
                partitions,
            };
            return coordinator.add(broker, entry).await;
        }
        let partitions = wanted.clone();
        let request = match self {
            Joining::Writing => {
                let version = TransactionVersion::Two;
                Request::AddPartitions { id: id.clone(), producer, partitions, version }
            }
            Joining::Asking => Request::Verify { id: id.clone(), producer, partitions },
        };
        match transactions::ask_for_partition(broker, id, request).await? {
            TxnResponse::Added => Ok(wanted.clone()),
            TxnResponse::Verified(verified) => Ok(verified),
            TxnResponse::Refused(refused) => Err(of_transaction(&refused)),
            other => unreachable!("no answer to this question: {other:?}"),
        }
    }
}

/// Which of these partitions belong to the producer's transaction, now that it wants to write to
/// them (KIP-890). While the transaction before is still being ended the question is put again for
/// a while (`add.partitions.to.txn.retry.backoff.max.ms`).
///
/// # Errors
/// What the coordinator refuses, and those of [`transactions::ask_for_partition`].
pub async fn members(
    broker: &BrokerShard,
    id: &TransactionalId,
    producer: Producer,
    partitions: &BTreeSet<TopicPartition>,
    joining: Joining,
) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
    let config = &broker.shared.config.coordinators.transactions;
    if joining == Joining::Asking && !broker.config().verifies_transactions() {
        return Ok(partitions.clone());
    }
    let deadline = Instant::now() + Duration::from_millis(config.add_wait_ms_max);
    loop {
        let response = joining.ask(broker, id, producer, partitions).await;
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
            assert!(VerificationGuard::of(Joining::Writing, before).holds(at(5, false, 11)));
            assert!(!VerificationGuard::of(Joining::Asking, before).holds(at(5, false, 11)));
            assert!(VerificationGuard::of(Joining::Asking, before).holds(before));
        }
    }
}
