//! InitProducerId with a transactional id, which hands that id to a producer.
//!
//! The epoch is raised, which fences the producer that had the id before. A producer that recovers
//! from an error sends its id and epoch (KIP-360), and must be the latest owner. If a transaction
//! is still open, it is aborted first, and the client retries.

use crate::coordinator::transactions::{
    Entry, Outcome, Producer, Refused, Settings, TransactionalId, Transactions, memory,
};
use crate::format::transaction_state::{State, Transaction, is_exhausted, raised};
use crate::units::{ProducerEpoch, ProducerId, Timestamp};

const EPOCH_NONE: ProducerEpoch = ProducerEpoch(-1);

/// An InitProducerId request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Init {
    /// The transactional id.
    pub id: TransactionalId,
    /// The coordinator aborts a transaction that stays open for longer than this.
    pub timeout_ms: i32,
    /// The client's previous id and epoch, if it recovers from an error.
    pub expected: Option<Producer>,
}

impl Transactions {
    /// Hands the transactional id to the client. `fresh_id` is an unused producer id, if an earlier
    /// attempt got [`Outcome::NeedsProducerId`]. [`super::Change::producer`] gives the response.
    ///
    /// # Errors
    /// [`Refused`].
    pub fn init_producer(
        &mut self,
        request: &Init,
        mut fresh_id: Option<ProducerId>,
        now: Timestamp,
    ) -> Result<Outcome<Producer>, Refused> {
        if request.id.is_empty() {
            return Err(Refused::EmptyId);
        }
        let timeout_ms = request.timeout_ms;
        let limit = self.settings.timeout_ms_max;
        if !(1..=limit).contains(&timeout_ms) {
            return Err(Refused::Timeout { timeout_ms, limit });
        }

        if !self.entries.contains_key(&request.id) {
            if self.entries.len() >= self.settings.ids_max {
                return Err(Refused::TooManyIds);
            }
            if self.room.new_bytes < memory::of_id(&request.id) {
                return Err(Refused::NoMemory);
            }
            // The new entry uses the fresh id up, so the steps below cannot assign it again.
            let Some(producer_id) = fresh_id.take() else { return Ok(Outcome::NeedsProducerId) };
            self.insert(request.id.clone(), Transaction::new(producer_id, timeout_ms, now));
        }

        let Settings { version, retired_before, .. } = self.settings;
        let entry = self.entry(&request.id)?;
        if entry.pending.is_some() {
            return Err(Refused::Concurrent);
        }
        if request.expected.is_some_and(|expected| !entry.may_be_owned_by(expected)) {
            return Err(Refused::Fenced);
        }

        match entry.current.state {
            State::PrepareCommit | State::PrepareAbort => Err(Refused::Concurrent),
            State::Ongoing => match entry.fence(&request.id, version, fresh_id, now) {
                Some(change) => Ok(Outcome::Change(change)),
                None => Ok(Outcome::NeedsProducerId),
            },
            State::Empty | State::CompleteCommit | State::CompleteAbort | State::Dead => {
                let is_used_up = entry.is_used_up(retired_before);
                let Some(mut target) = entry.next_owner(request.expected, is_used_up, fresh_id)?
                else {
                    return Ok(Outcome::NeedsProducerId);
                };
                target.timeout_ms = timeout_ms;
                target.partitions.clear();
                target.started = Timestamp::NONE;
                target.updated = now;
                Ok(Outcome::Change(entry.begin_change(&request.id, target)))
            }
        }
    }
}

impl Entry {
    /// Whether the producer that a client claims to be may be the owner of the transactional id.
    fn may_be_owned_by(&self, producer: Producer) -> bool {
        // A new entry has not been named in any response yet.
        let is_new = self.current.epoch == EPOCH_NONE;
        let is_owner = producer.id == self.current.producer_id;
        // The client repeats the request that replaced its id because its epochs were used up.
        let had_last_epoch =
            is_exhausted(producer.epoch) || producer.epoch == self.current.last_epoch;
        let is_retry = producer.id == self.current.previous_producer_id && had_last_epoch;
        is_new || is_owner || is_retry
    }

    /// Whether the producer id has no epoch left that may be given out.
    pub(super) fn is_used_up(&self, retired_before: ProducerId) -> bool {
        is_exhausted(self.current.epoch) || self.current.producer_id < retired_before
    }

    /// Returns the transaction with the epoch of the next owner, and with a new producer id if the
    /// epochs are used up. Returns `None` if that needs a `fresh_id` and there is none. This
    /// follows Kafka's `prepareIncrementProducerEpoch` and `prepareProducerIdRotation`.
    fn next_owner(
        &self,
        expected: Option<Producer>,
        is_used_up: bool,
        fresh_id: Option<ProducerId>,
    ) -> Result<Option<Transaction>, Refused> {
        let epoch = self.current.epoch;
        let mut target = self.current.next(State::Empty);
        if is_used_up && expected.is_none_or(|expected| expected.epoch == epoch) {
            let Some(id) = fresh_id else { return Ok(None) };
            target.producer_id = id;
            target.epoch = ProducerEpoch(0);
            target.last_epoch = if expected.is_some() { epoch } else { EPOCH_NONE };
            return Ok(Some(target));
        }
        match expected {
            None => {
                target.epoch = raised(epoch);
                target.last_epoch = EPOCH_NONE;
            }
            Some(expected) if epoch == EPOCH_NONE || expected.epoch == epoch => {
                target.epoch = raised(epoch);
                target.last_epoch = epoch;
            }
            // The client repeats its request, because the response was lost.
            Some(expected) if expected.epoch == self.current.last_epoch => {}
            Some(_) => return Err(Refused::Fenced),
        }
        Ok(Some(target))
    }
}
