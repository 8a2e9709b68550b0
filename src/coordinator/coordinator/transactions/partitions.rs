//! AddPartitionsToTxn, AddOffsetsToTxn, and the question whether a partition belongs to a
//! transaction (KIP-890).

use std::collections::BTreeSet;

use crate::coordinator::transactions::{
    Outcome, Producer, Refused, TRANSACTION_BYTES_MAX, TRANSACTION_PARTITIONS_MAX, TransactionalId,
    Transactions, memory,
};
use crate::format::transaction_records;
use crate::format::transaction_state::{State, TopicPartition, Transaction, TransactionVersion};
use crate::units::Timestamp;

/// The response to a partition that was added.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Added;

impl Transactions {
    /// Adds partitions to the producer's transaction. The first partition begins the transaction.
    ///
    /// # Errors
    /// [`Refused`].
    pub fn add_partitions(
        &mut self,
        id: &TransactionalId,
        producer: Producer,
        partitions: &BTreeSet<TopicPartition>,
        version: TransactionVersion,
        now: Timestamp,
    ) -> Result<Outcome<Added>, Refused> {
        let room_bytes = self.room.existing_bytes;
        let entry = self.entry(id)?;
        if entry.pending.is_some() {
            return Err(Refused::Concurrent);
        }
        check_producer(&entry.current, producer)?;

        let is_ongoing = entry.current.state == State::Ongoing;
        if is_ongoing && partitions.is_subset(&entry.current.partitions) {
            return Ok(Outcome::Response(Added));
        }

        let mut target = entry.current.next(State::Ongoing);
        target.partitions.extend(partitions.iter().cloned());
        if is_too_large(&target) {
            return Err(Refused::TooManyPartitions);
        }
        // Without memory the client is told to retry. Other transactions end in the meantime.
        let growth_bytes = memory::of_transaction(id, &target).saturating_sub(entry.bytes);
        if room_bytes < growth_bytes {
            return Err(Refused::Concurrent);
        }

        if !is_ongoing {
            target.started = now;
        }
        target.updated = now;
        target.version = version;
        Ok(Outcome::Change(entry.begin_change(id, target)))
    }

    /// Returns those of `partitions` that belong to the producer's transaction (Kafka's
    /// `handleVerifyPartitionsInTransaction`). The others get TRANSACTION_ABORTABLE. A pending
    /// change does not matter, because the partition's log makes the final check.
    ///
    /// # Errors
    /// [`Refused`].
    pub fn verify_partitions(
        &mut self,
        id: &TransactionalId,
        producer: Producer,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<BTreeSet<TopicPartition>, Refused> {
        let entry = self.entry(id)?;
        check_producer(&entry.current, producer)?;
        if entry.current.state.is_prepared() {
            return Err(Refused::Concurrent);
        }
        Ok(partitions.intersection(&entry.current.partitions).cloned().collect())
    }
}

fn is_too_large(transaction: &Transaction) -> bool {
    if TRANSACTION_PARTITIONS_MAX < transaction.partitions.len() {
        return true;
    }
    // The upper bound is cheap, and spares most transactions the encoding.
    TRANSACTION_BYTES_MAX < transaction_records::value_bytes_max(transaction)
        && TRANSACTION_BYTES_MAX < transaction_records::encode_value(transaction).len()
}

fn check_producer(transaction: &Transaction, producer: Producer) -> Result<(), Refused> {
    if transaction.producer_id != producer.id {
        return Err(Refused::Mapping);
    }
    if transaction.epoch != producer.epoch {
        return Err(Refused::Fenced);
    }
    Ok(())
}
