//! AddPartitionsToTxn, AddOffsetsToTxn, and the question whether a partition belongs to a
//! transaction (KIP-890).

use std::collections::BTreeSet;

use crate::coordinator::transactions::{
    Outcome, Producer, Refused, TRANSACTION_BYTES_MAX, TRANSACTION_PARTITIONS_MAX, TransactionalId,
    Transactions, memory,
};
use crate::format::transaction_records;
use crate::format::transaction_state::{State, TopicPartition, TransactionVersion};
use crate::units::Timestamp;

/// The response to a partition that was added.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Added;

impl Transactions {
    /// Adds partitions to the producer's transaction; the first one begins it.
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
        check_producer(&entry.now, producer)?;
        let is_ongoing = entry.now.state == State::Ongoing;
        if is_ongoing && partitions.is_subset(&entry.now.partitions) {
            return Ok(Outcome::Response(Added));
        }
        let mut to = entry.now.next(State::Ongoing);
        to.partitions.extend(partitions.iter().cloned());
        if TRANSACTION_PARTITIONS_MAX < to.partitions.len()
            || TRANSACTION_BYTES_MAX < transaction_records::value_bytes_max(&to)
                && TRANSACTION_BYTES_MAX < transaction_records::encode_value(&to).len()
        {
            return Err(Refused::TooManyPartitions);
        }
        // The client asks again, and other transactions end meanwhile.
        if room_bytes < memory::of_transaction(id, &to).saturating_sub(entry.bytes) {
            return Err(Refused::Concurrent);
        }
        if !is_ongoing {
            to.started = now;
        }
        to.updated = now;
        to.version = version;
        Ok(Outcome::Change(entry.change(id, to)))
    }

    /// Which of these partitions belong to the producer's transaction
    /// (`handleVerifyPartitionsInTransaction`). The others are TRANSACTION_ABORTABLE. A change on
    /// its way doesn't matter: the log has the last word.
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
        check_producer(&entry.now, producer)?;
        if entry.now.state.is_prepared() {
            return Err(Refused::Concurrent);
        }
        Ok(partitions.intersection(&entry.now.partitions).cloned().collect())
    }
}

fn check_producer(transaction: &super::Transaction, producer: Producer) -> Result<(), Refused> {
    if transaction.producer_id != producer.id {
        return Err(Refused::Mapping);
    }
    if transaction.epoch != producer.epoch {
        return Err(Refused::Fenced);
    }
    Ok(())
}
