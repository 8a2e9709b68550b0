//! Verifies that a partition belongs to a transaction before it takes the transaction's first batch
//! (KIP-890). A batch that comes late would otherwise begin a transaction that nobody ends, and
//! hold up the readers of committed records for ever.
//!
//! - From Produce 12 on, the request to the coordinator adds the partition to the transaction
//!   (transaction version 2). Older clients add it themselves, and the request only verifies that.
//! - While the previous transaction is still being ended, the request is repeated for a while
//!   (`add.partitions.to.txn.retry.backoff.max.ms`).
//! - The transaction may time out between the coordinator's response and the append. The partition
//!   then has a new marker, and the verification is void ([`VerificationGuard`]).

use std::collections::{BTreeMap, BTreeSet};

use crate::broker::api::caller::Caller;
use crate::broker::api::transactions::has_open_transaction;
use crate::broker::api::transactions::{AddMode, VerificationGuard, verify_partitions};
use crate::broker::authorization::Resource;
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::coordinator::transactions::{Producer, TopicPartition, TransactionalId};
use crate::format::acl::Operation;
use crate::format::batch::BatchHeader;
use crate::wire::error::ErrorCode;
use crate::wire::produce::ProduceFrame;

/// First version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;

/// First version whose batches add their partition to the transaction.
const ADDS_FROM: i16 = 12;

/// The errors of batches that could not be routed, by their indexes in the request.
type Unrouted = BTreeMap<usize, ErrorCode>;

/// The outcome of a [`VerificationRequest`].
#[derive(Default, Debug)]
pub struct Verified {
    /// The outcome for each partition that needed a verification.
    outcomes: BTreeMap<TopicPartition, Result<VerificationGuard, Refusal>>,
    unrouted: Unrouted,
}

/// The partitions of a Produce request that may need the coordinator's verification.
pub struct VerificationRequest {
    id: TransactionalId,
    version: i16,
    producer: Producer,
    partitions: BTreeMap<TopicPartition, Location>,
    unrouted: Unrouted,
}

impl Verified {
    /// Returns the guard for a partition, or `None` if the partition needed no verification.
    ///
    /// # Errors
    /// The reason why the partition may not take its batch.
    pub fn guard_for(
        &self,
        partition: &TopicPartition,
    ) -> Result<Option<VerificationGuard>, Refusal> {
        self.outcomes.get(partition).cloned().transpose()
    }

    /// Refuses a batch that could not be routed when the verification began. This broker may have
    /// become the partition's leader since, but the partition was not verified.
    ///
    /// # Errors
    /// The error that routing the batch with this index had at that time.
    pub fn check_routed(&self, request_index: usize) -> Result<(), ErrorCode> {
        match self.unrouted.get(&request_index) {
            Some(code) => Err(*code),
            None => Ok(()),
        }
    }
}

impl VerificationRequest {
    /// Collects the partitions in which this shard does not know the transaction to be open.
    /// Returns `None` if there are none.
    ///
    /// # Errors
    /// INVALID_PRODUCER_ID_MAPPING for batches of more than one producer; as [`Caller::check`] for
    /// the transactional id.
    pub fn of(
        broker: &BrokerShard,
        caller: Caller<'_>,
        version: i16,
        frame: &ProduceFrame,
    ) -> Result<Option<VerificationRequest>, ErrorCode> {
        // Without a transactional id, each transactional batch is refused later.
        let Some(id) = &frame.transactional_id else { return Ok(None) };
        if frame.partitions.iter().any(|partition| transactional_header(&partition.batch).is_some())
        {
            caller.check(Operation::Write, Resource::TransactionalId(id))?;
        }

        let mut request_producer: Option<Producer> = None;
        let mut unverified = BTreeMap::new();
        let mut unrouted = Unrouted::new();
        let mut partitions = frame.partitions.iter().enumerate();
        for group in &frame.topics {
            let topic = caller.topic(Operation::Write, &group.key);
            for (request_index, partition) in partitions.by_ref().take(group.partitions) {
                let Some(header) = transactional_header(&partition.batch) else { continue };
                let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
                if request_producer.is_some_and(|earlier| earlier != producer) {
                    return Err(ErrorCode::InvalidProducerIdMapping);
                }
                request_producer = Some(producer);

                // `location` also fails with the topic's error, if the topic has one.
                let location = match broker.location(topic.as_deref(), partition.index) {
                    Ok(location) => location,
                    Err(code) => {
                        unrouted.insert(request_index, code);
                        continue;
                    }
                };
                if !is_open_on_this_shard(broker, location, producer) {
                    let topic = topic.as_ref().expect("a partition with a location has a topic");
                    let name =
                        TopicPartition { topic: topic.name.clone(), partition: location.partition };
                    unverified.insert(name, location);
                }
            }
        }

        let Some(producer) = request_producer else { return Ok(None) };
        if unverified.is_empty() {
            return Ok(None);
        }
        let id: TransactionalId = id.as_str().into();
        Ok(Some(VerificationRequest { id, version, producer, partitions: unverified, unrouted }))
    }

    /// Reads the producer's state in each partition, after the batches that were sent there
    /// earlier. Then asks the coordinator about the partitions without an open transaction.
    pub async fn verify(self, broker: &BrokerShard) -> Verified {
        let VerificationRequest { id, version, producer, partitions, unrouted } = self;
        let locations = partitions.values().map(|location| (Ok(*location), producer.id));
        let states = broker
            .visit_led(locations, async |_, partition, producer_id| {
                Ok(partition.producer_state(producer_id))
            })
            .await;

        let add_mode = if version < ADDS_FROM { AddMode::Explicit } else { AddMode::Implicit };
        let mut outcomes = BTreeMap::new();
        let mut names_to_verify = BTreeSet::new();
        for (name, state) in partitions.into_keys().zip(states) {
            match state {
                Ok(state) if has_open_transaction(state, producer) => {}
                Ok(state) => {
                    names_to_verify.insert(name.clone());
                    outcomes.insert(name, Ok(VerificationGuard::of(add_mode, state)));
                }
                Err(code) => {
                    outcomes.insert(name, Err(Refusal::new(code, code.name())));
                }
            }
        }
        if names_to_verify.is_empty() {
            return Verified { outcomes, unrouted };
        }

        // A partition that the coordinator does not confirm loses its guard.
        let response = verify_partitions(broker, &id, producer, &names_to_verify, add_mode).await;
        for name in names_to_verify {
            let code = match &response {
                Ok(confirmed) if confirmed.contains(&name) => continue,
                Ok(_) => ErrorCode::TransactionAbortable,
                Err(code) => *code,
            };
            outcomes.insert(name, Err(translate_error(code, version)));
        }
        Verified { outcomes, unrouted }
    }
}

/// Whether this shard leads the partition, and the producer's transaction is open in it.
fn is_open_on_this_shard(broker: &BrokerShard, location: Location, producer: Producer) -> bool {
    if location.shard != broker.shard {
        return false;
    }
    let Ok(partition) = broker.led_partition(location) else { return false };
    has_open_transaction(partition.producer_state(producer.id), producer)
}

/// Returns the header of a transaction's data batch. Bytes that are no batch are refused later.
fn transactional_header(batch: &[u8]) -> Option<BatchHeader> {
    let header = BatchHeader::decode(batch).ok()?;
    (header.is_transactional() && !header.is_control()).then_some(header)
}

/// Translates a coordinator's error to one that producers understand (`AddPartitionsToTxnManager`,
/// `ReplicaManager#handleProduceAppend`). NOT_ENOUGH_REPLICAS makes every producer try again.
fn translate_error(code: ErrorCode, version: i16) -> Refusal {
    const NOT_ADDED: &str = "the partition was not added to the transaction";
    let retriable = || {
        let message = format!("the transaction could not be verified: {code}");
        Refusal::new(ErrorCode::NotEnoughReplicas, message)
    };
    match code {
        ErrorCode::ProducerFenced => Refusal::new(ErrorCode::InvalidProducerEpoch, code.name()),
        ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => {
            Refusal::new(ErrorCode::InvalidTxnState, NOT_ADDED)
        }
        ErrorCode::TransactionAbortable => Refusal::new(code, NOT_ADDED),
        ErrorCode::ConcurrentTransactions if version < ADDS_FROM => retriable(),
        ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => retriable(),
        other => Refusal::new(other, other.name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_hear_what_they_understand() {
        let check = |code, version, expected| {
            assert_eq!(translate_error(code, version).code, expected, "{code} {version}");
        };
        check(ErrorCode::ProducerFenced, 9, ErrorCode::InvalidProducerEpoch);
        check(ErrorCode::TransactionAbortable, 10, ErrorCode::InvalidTxnState);
        check(ErrorCode::TransactionAbortable, 11, ErrorCode::TransactionAbortable);
        check(ErrorCode::ConcurrentTransactions, 11, ErrorCode::NotEnoughReplicas);
        check(ErrorCode::ConcurrentTransactions, 12, ErrorCode::ConcurrentTransactions);
        check(ErrorCode::NotCoordinator, 13, ErrorCode::NotEnoughReplicas);
        check(ErrorCode::InvalidProducerIdMapping, 13, ErrorCode::InvalidProducerIdMapping);
    }
}
