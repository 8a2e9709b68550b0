//! EndTxn, which decides whether a transaction commits or aborts.
//!
//! With transaction version 2 every end raises the epoch, so the epoch tells a repeated request
//! from the end of the next transaction. The table has the results while no transaction is open.
//! `now` is the epoch that the coordinator has.
//!
//! ```text
//!                    abort, epoch now-1   abort, epoch now   commit, now-1   commit, now
//! Empty              fenced               raise the epoch    fenced          invalid state
//! CompleteAbort      same response        raise the epoch    invalid state   invalid state
//! CompleteCommit     invalid state        raise the epoch    same response   invalid state
//! ```
//!
//! Before version 2 the epoch stays the same, and a repeated request gets the same response again.

use crate::coordinator::transactions::change::Change;
use crate::coordinator::transactions::{
    Entry, Outcome, Producer, Refused, TransactionalId, Transactions,
};
use crate::format::transaction_state::{
    State, Transaction, TransactionVersion, is_exhausted, raised,
};
use crate::units::{ProducerEpoch, ProducerId, Timestamp};

/// An EndTxn request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct End {
    /// The transactional id.
    pub id: TransactionalId,
    /// The producer that ends its transaction.
    pub producer: Producer,
    /// Whether the transaction commits. Otherwise it aborts.
    pub commits: bool,
    /// The transaction version that the client uses. It is 2 from EndTxn version 5 on.
    pub version: TransactionVersion,
}

/// The response to an EndTxn that needs no record: the producer's current id and epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ended(pub Producer);

/// A producer whose epoch is the last one before the largest gets a new id.
const LAST_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

impl Transactions {
    /// Decides the producer's transaction. If the outcome is a change, the response is sent once
    /// that change is written, and has the producer from [`super::MarkersDue::producer`].
    ///
    /// # Errors
    /// [`Refused`].
    pub fn end(
        &mut self,
        request: &End,
        fresh_id: Option<ProducerId>,
        now: Timestamp,
    ) -> Result<Outcome<Ended>, Refused> {
        let retired_before = self.settings.retired_before;
        let entry = self.entry(&request.id)?;
        if request.version.raises_epoch() {
            let is_used_up = entry.is_used_up(retired_before);
            let next_id = if is_used_up { NextId::Fresh(fresh_id) } else { NextId::Same };
            entry.end_raising_epoch(request, next_id, now)
        } else {
            entry.end_keeping_epoch(request, now)
        }
    }
}

impl Entry {
    /// Ends a transaction before transaction version 2 (Kafka's `endTransactionWithTV1`).
    fn end_keeping_epoch(
        &mut self,
        request: &End,
        now: Timestamp,
    ) -> Result<Outcome<Ended>, Refused> {
        let producer = request.producer;
        if self.current.producer_id != producer.id {
            return Err(Refused::Mapping);
        }
        if self.current.epoch != producer.epoch {
            return Err(Refused::Fenced);
        }
        if self.pending.is_some() {
            return Err(Refused::Concurrent);
        }
        match (self.current.state, request.commits) {
            (State::Ongoing, _) => {
                let mut target = decided(&self.current, Decision::of(request), now);
                target.version = TransactionVersion::Zero;
                target.next_producer_id = ProducerId::NONE;
                Ok(Outcome::Change(self.begin_change(&request.id, target)))
            }
            (State::CompleteCommit, true) | (State::CompleteAbort, false) => {
                Ok(Outcome::Response(Ended(Producer::NONE)))
            }
            (State::PrepareCommit, true) | (State::PrepareAbort, false) => Err(Refused::Concurrent),
            (state, _) => Err(Refused::State(state)),
        }
    }

    /// Ends a transaction under transaction version 2, which raises the producer's epoch.
    fn end_raising_epoch(
        &mut self,
        request: &End,
        next_id: NextId,
        now: Timestamp,
    ) -> Result<Outcome<Ended>, Refused> {
        if self.pending.is_some() {
            // This check comes first, because the client may already use the id and the epoch that
            // the pending change gives it.
            return Err(Refused::Concurrent);
        }

        let has_raised_epoch = self.has_raised_epoch(request.producer);
        let has_replaced_id = self.has_replaced_id(request.producer);
        if self.current.producer_id != request.producer.id && !has_replaced_id {
            return Err(Refused::Mapping);
        }
        let has_current_epoch = request.producer.epoch == self.current.epoch;
        let has_valid_epoch = match self.current.state {
            State::Ongoing | State::Empty | State::Dead => has_current_epoch,
            State::PrepareCommit | State::PrepareAbort => has_raised_epoch,
            State::CompleteCommit | State::CompleteAbort => {
                has_raised_epoch || has_replaced_id || has_current_epoch
            }
        };
        if !has_valid_epoch {
            return Err(Refused::Fenced);
        }

        let is_retry = has_raised_epoch || has_replaced_id;
        match (self.current.state, request.commits) {
            (State::Ongoing, _) => self.decide(request, next_id, now),
            (State::CompleteCommit, true) | (State::CompleteAbort, false) if is_retry => {
                let producer = Producer { id: self.current.producer_id, epoch: self.current.epoch };
                Ok(Outcome::Response(Ended(producer)))
            }
            // A client cannot know whether its first record has arrived, so it may abort a
            // transaction that has never begun.
            (State::CompleteCommit | State::CompleteAbort | State::Empty, false) if !is_retry => {
                self.decide(request, next_id, now)
            }
            (State::PrepareCommit, true) | (State::PrepareAbort, false) => Err(Refused::Concurrent),
            (state, _) => Err(Refused::State(state)),
        }
    }

    /// Whether a request from `producer` repeats the one that has raised the epoch.
    fn has_raised_epoch(&self, producer: Producer) -> bool {
        i32::from(self.current.epoch.0) == i32::from(producer.epoch.0) + 1
    }

    /// Whether a request from `producer` repeats the one that has used up the epochs, and so has
    /// given the producer a new id.
    fn has_replaced_id(&self, producer: Producer) -> bool {
        self.current.previous_producer_id == producer.id
            && (producer.epoch == LAST_EPOCH || producer.epoch == self.current.last_epoch)
            && self.current.epoch == ProducerEpoch(0)
    }

    /// Begins the change to a Prepare state under transaction version 2.
    fn decide(
        &mut self,
        request: &End,
        next_id: NextId,
        now: Timestamp,
    ) -> Result<Outcome<Ended>, Refused> {
        let next_id = match next_id {
            NextId::Same => ProducerId::NONE,
            NextId::Fresh(Some(fresh_id)) => fresh_id,
            NextId::Fresh(None) => return Ok(Outcome::NeedsProducerId),
        };
        let mut target = decided(&self.current, Decision::of(request), now);
        if self.current.state != State::Ongoing {
            // The transaction has never begun, but its record needs a start time.
            target.started = now;
        }
        raise_epoch(&mut target, request.version);
        target.next_producer_id = next_id;
        Ok(Outcome::Change(self.begin_change(&request.id, target)))
    }

    /// Fences the holder of the id, and aborts its open transaction (Kafka's
    /// `prepareFenceProducerEpoch`). No producer gets the raised epoch. Returns `None` if this
    /// needs a `fresh_id` and there is none.
    pub(super) fn fence(
        &mut self,
        id: &TransactionalId,
        version: TransactionVersion,
        fresh_id: Option<ProducerId>,
        now: Timestamp,
    ) -> Option<Change> {
        assert_eq!(self.current.state, State::Ongoing, "only what is open is aborted");
        let mut target = decided(&self.current, Decision::Abort, now);
        target.next_producer_id = ProducerId::NONE;
        if version.raises_epoch() {
            if is_exhausted(self.current.epoch) {
                target.next_producer_id = fresh_id?;
            }
            raise_epoch(&mut target, version);
        } else {
            target.epoch = raised(target.epoch);
            target.last_epoch = ProducerEpoch(-1);
            target.version = TransactionVersion::Zero;
        }
        let change = self.begin_change(id, target);
        Some(Change { is_fence: true, ..change })
    }
}

/// The producer's id after its transaction.
#[derive(Clone, Copy)]
enum NextId {
    Same,
    /// The id is used up. The value is the unused id that came with the request, if one did.
    Fresh(Option<ProducerId>),
}

#[derive(Clone, Copy)]
enum Decision {
    Commit,
    Abort,
}

impl Decision {
    fn of(request: &End) -> Decision {
        if request.commits { Decision::Commit } else { Decision::Abort }
    }
}

/// Returns the transaction in the Prepare state of a decision.
fn decided(transaction: &Transaction, decision: Decision, now: Timestamp) -> Transaction {
    let state = match decision {
        Decision::Commit => State::PrepareCommit,
        Decision::Abort => State::PrepareAbort,
    };
    let mut target = transaction.next(state);
    target.updated = now;
    target
}

fn raise_epoch(transaction: &mut Transaction, version: TransactionVersion) {
    transaction.last_epoch = transaction.epoch;
    transaction.epoch = raised(transaction.epoch);
    transaction.version = version;
}
