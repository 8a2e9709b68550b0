//! Whether the batches of a transaction belong to it (KIP-890): its coordinator is asked before a
//! partition takes the first one. A batch that comes late would begin a transaction that nobody
//! ends, and hold up readers of committed records for ever.
//!
//! - From Produce 12 on the question adds the partition to the transaction (transaction version
//!   2); before that clients have added it themselves, and it is only looked up.
//! - While the transaction before is still being ended the question is put again for a while
//!   (`add.partitions.to.txn.retry.backoff.max.ms`).
//! - Between the response and the append the transaction may be ended, by its timeout: then the
//!   partition has a marker that it hadn't before, and the response counts no longer
//!   ([`VerificationGuard`]).

use std::collections::{BTreeMap, BTreeSet};

use crate::broker::api::caller::Caller;
use crate::broker::api::transactions::{Joining, VerificationGuard, members};
use crate::broker::authorization::Resource;
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::coordinator::transactions::{Producer, TopicPartition, TransactionalId};
use crate::format::acl::Operation;
use crate::format::batch::BatchHeader;
use crate::log::producers::ProducerState;
use crate::wire::error::ErrorCode;
use crate::wire::produce::ProduceFrame;

/// First version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;

/// First version whose batches add their partition to the transaction.
const ADDS_FROM: i16 = 12;

/// Errors of batches that could not be routed, by their places in the request.
type Unrouted = BTreeMap<usize, ErrorCode>;

/// The outcome of a [`Question`].
#[derive(Default, Debug)]
pub struct Verified {
    /// What the coordinator says of the partitions that asked; nobody else is in here.
    words: BTreeMap<TopicPartition, Result<VerificationGuard, Refusal>>,
    unrouted: Unrouted,
}

/// What the coordinator is asked.
pub struct Question {
    id: TransactionalId,
    version: i16,
    producer: Producer,
    partitions: BTreeMap<TopicPartition, Location>,
    unrouted: Unrouted,
}

impl Verified {
    /// The coordinator's yes for a partition, if it was asked.
    ///
    /// # Errors
    /// Why the partition may not take its batch.
    pub fn of(&self, partition: &TopicPartition) -> Result<Option<VerificationGuard>, Refusal> {
        self.words.get(partition).cloned().transpose()
    }

    /// A partition that this broker has begun to lead since the question was left out of it.
    ///
    /// # Errors
    /// Why the batch at this place in the request could not be routed then.
    pub fn check_routed(&self, place: usize) -> Result<(), ErrorCode> {
        self.unrouted.get(&place).map_or(Ok(()), |code| Err(*code))
    }
}

impl Question {
    /// The partitions that are not known here to have the transaction open; `None` when
    /// there is none.
    ///
    /// # Errors
    /// INVALID_PRODUCER_ID_MAPPING for batches of more than one producer; as [`Caller::check`] for
    /// the transactional id.
    pub fn of(
        broker: &BrokerShard,
        caller: Caller<'_>,
        version: i16,
        frame: &ProduceFrame,
    ) -> Result<Option<Question>, ErrorCode> {
        // Such batches are refused one by one.
        let Some(id) = &frame.transactional_id else { return Ok(None) };
        if frame.partitions.iter().any(|sent| transactional(&sent.batch).is_some()) {
            caller.check(Operation::Write, Resource::TransactionalId(id))?;
        }
        let mut producer: Option<Producer> = None;
        let mut asking = BTreeMap::new();
        let mut unrouted = Unrouted::new();
        let mut partitions = frame.partitions.iter().enumerate();
        for group in &frame.topics {
            let topic = caller.topic(Operation::Write, &group.key);
            for (place, sent) in partitions.by_ref().take(group.partitions) {
                let Some(header) = transactional(&sent.batch) else { continue };
                let its = Producer { id: header.producer_id, epoch: header.producer_epoch };
                if *producer.get_or_insert(its) != its {
                    return Err(ErrorCode::InvalidProducerIdMapping);
                }
                let location = broker.location(topic.as_deref(), sent.index);
                let (Ok(topic), Ok(location)) = (&topic, location) else {
                    unrouted.extend(location.err().map(|code| (place, code)));
                    continue;
                };
                let is_open_here = location.shard == broker.shard
                    && broker
                        .led_partition(location)
                        .is_ok_and(|it| goes_on(it.producer_state(its.id), its));
                if !is_open_here {
                    let name =
                        TopicPartition { topic: topic.name.clone(), partition: location.partition };
                    asking.insert(name, location);
                }
            }
        }
        let producer = producer.filter(|_| !asking.is_empty());
        Ok(producer.map(|producer| {
            let id: TransactionalId = id.as_str().into();
            Question { id, version, producer, partitions: asking, unrouted }
        }))
    }

    /// Asks the partitions where the producer stands, behind the batches that went there before,
    /// then the coordinator for those that it has no open transaction on.
    pub async fn put(self, broker: &BrokerShard) -> Verified {
        let Question { id, version, producer, partitions, unrouted } = self;
        let locations = partitions.values().map(|location| (Ok(*location), producer.id));
        let states = broker.visit_led(locations, async |_, it, id| Ok(it.producer_state(id))).await;
        let asking = partitions.into_keys().zip(states);
        let asking = asking.filter(|(_, before)| !before.is_ok_and(|it| goes_on(it, producer)));
        let joining = if version < ADDS_FROM { Joining::Asking } else { Joining::Writing };
        let refused = |code: ErrorCode| Refusal::new(code, code.name());
        let mut words: BTreeMap<_, _> = asking
            .map(|(it, before)| {
                (it, before.map(|it| VerificationGuard::of(joining, it)).map_err(refused))
            })
            .collect();
        let names = words.iter().filter(|(_, before)| before.is_ok()).map(|(name, _)| name.clone());
        let names: BTreeSet<_> = names.collect();
        if names.is_empty() {
            return Verified { words, unrouted };
        }
        let response = members(broker, &id, producer, &names, joining).await;
        for name in names {
            let code = match &response {
                Ok(verified) if verified.contains(&name) => continue,
                Ok(_) => ErrorCode::TransactionAbortable,
                Err(code) => *code,
            };
            words.insert(name, Err(as_produce(code, version)));
        }
        Verified { words, unrouted }
    }
}

/// Whether the producer has its transaction open there.
fn goes_on(state: Option<ProducerState>, producer: Producer) -> bool {
    state.is_some_and(|it| it.is_open && it.epoch == producer.epoch)
}

/// The header of a transaction's batch. What is no batch is refused later.
fn transactional(batch: &[u8]) -> Option<BatchHeader> {
    let header = BatchHeader::decode(batch).ok()?;
    (header.is_transactional() && !header.is_control()).then_some(header)
}

/// What the coordinator says, in codes that producers understand (`AddPartitionsToTxnManager`,
/// `ReplicaManager#handleProduceAppend`). NOT_ENOUGH_REPLICAS makes all of them try again.
fn as_produce(code: ErrorCode, version: i16) -> Refusal {
    const NOT_ADDED: &str = "the partition was not added to the transaction";
    let again = || {
        let message = format!("the transaction could not be verified: {code}");
        Refusal::new(ErrorCode::NotEnoughReplicas, message)
    };
    match code {
        ErrorCode::ProducerFenced => Refusal::new(ErrorCode::InvalidProducerEpoch, code.name()),
        ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => {
            Refusal::new(ErrorCode::InvalidTxnState, NOT_ADDED)
        }
        ErrorCode::TransactionAbortable => Refusal::new(code, NOT_ADDED),
        ErrorCode::ConcurrentTransactions if version < ADDS_FROM => again(),
        ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => again(),
        other => Refusal::new(other, other.name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_hear_what_they_understand() {
        let check = |code, version, expected| {
            assert_eq!(as_produce(code, version).code, expected, "{code} {version}");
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
