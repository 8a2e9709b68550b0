//! The changes of transactional ids, and the markers that a decision makes due.

use crate::coordinator::transactions::{Entry, Producer, TransactionalId, Transactions};
use crate::format::transaction_records::Record;
use crate::format::transaction_state::{State, TopicPartition, Transaction};
use crate::log::producers::Marker;
use crate::units::{LeaderEpoch, ProducerEpoch, ProducerId, Timestamp};

/// A new state of a transactional id, to be made durable.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "the id stays busy until the change is written or has failed"]
pub struct Change {
    pub(super) id: TransactionalId,
    /// The transaction after the change.
    pub(super) target: Transaction,
    /// Whether the change fences a producer and aborts its open transaction.
    pub(super) is_fence: bool,
}

impl Change {
    /// The transactional id that changes.
    pub fn id(&self) -> &TransactionalId {
        &self.id
    }

    /// Returns the key and the value of the change's record. An id that is removed has no value.
    pub fn record(&self) -> (Vec<u8>, Option<Vec<u8>>) {
        let transaction = (self.target.state != State::Dead).then(|| self.target.clone());
        Record { id: self.id.clone(), transaction }.encode()
    }

    /// The producer after the change, for the response to InitProducerId. Returns `None` if the
    /// change only aborts an open transaction: the client then gets CONCURRENT_TRANSACTIONS and
    /// retries.
    pub fn producer(&self) -> Option<Producer> {
        if self.is_fence {
            return None;
        }
        Some(Producer { id: self.target.producer_id, epoch: self.target.epoch })
    }

    /// The state that the change leads to.
    pub fn state(&self) -> State {
        self.target.state
    }
}

/// The work that a decided transaction has left: every partition gets the marker, and then the last
/// change is written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkersDue {
    /// The id of the transaction.
    pub id: TransactionalId,
    /// The producer id and the epoch that the markers carry.
    pub marked: Producer,
    /// Whether each marker raises the producer's epoch (transaction version 2).
    pub raises_epoch: bool,
    /// Whether the transaction commits. Otherwise it aborts.
    pub commits: bool,
    /// The partitions that need the marker.
    pub partitions: Vec<TopicPartition>,
    /// The change to write when all partitions have the marker.
    pub complete: Change,
}

impl MarkersDue {
    /// Returns the marker for the partitions. `coordinator_epoch` is the leader epoch of the
    /// coordinator's partition, by which a newer coordinator fences an older one.
    pub fn marker(&self, coordinator_epoch: LeaderEpoch) -> Marker {
        Marker {
            producer_id: self.marked.id,
            epoch: self.marked.epoch,
            raises_epoch: self.raises_epoch,
            coordinator_epoch: coordinator_epoch.0,
            commits: self.commits,
        }
    }

    /// The producer after the transaction, for the response to EndTxn in version 5.
    pub fn producer(&self) -> Producer {
        Producer { id: self.complete.target.producer_id, epoch: self.complete.target.epoch }
    }
}

impl Transactions {
    /// Applies a change to the state. Returns the markers that are due once its record is durable.
    ///
    /// # Panics
    /// If the change is not the id's pending one.
    pub fn written(&mut self, change: &Change, now: Timestamp) -> Option<MarkersDue> {
        let entry = self.entries.get(&change.id).expect("an id with a change stays");
        assert_eq!(entry.pending, Some(change.target.state), "one change at a time");
        if change.target.state == State::Dead {
            self.remove(&change.id);
            return None;
        }
        self.insert(change.id.clone(), change.target.clone());
        if change.target.state.is_prepared() {
            Some(self.markers_of(&change.id, now))
        } else {
            None
        }
    }

    /// Whether `change` completes the decided transaction that its id has now. A reload of the
    /// state writes the same markers again, so the end of the first round may be reported late.
    pub(super) fn awaits(&self, change: &Change) -> bool {
        let Some(entry) = self.entries.get(&change.id) else { return false };
        let is_same_transaction = entry.current.producer_id == change.target.previous_producer_id
            && entry.current.started == change.target.started;
        entry.current.state.is_prepared()
            && entry.pending == Some(change.target.state)
            && is_same_transaction
    }

    /// Notes that a partition has got its marker.
    pub fn marked(&mut self, id: &str, partition: &TopicPartition) {
        if let Some(entry) = self.entries.get_mut(id)
            && entry.current.state.is_prepared()
        {
            entry.current.partitions.remove(partition);
        }
    }

    /// Returns the work that a decided transaction has left. The id is busy from now until its
    /// Complete record is written.
    pub(super) fn markers_of(&mut self, id: &TransactionalId, now: Timestamp) -> MarkersDue {
        let entry = self.entries.get_mut(id).expect("a decided transaction has an entry");
        let complete = entry.complete(now);
        entry.pending = Some(complete.state);
        MarkersDue {
            id: id.clone(),
            marked: Producer { id: entry.current.producer_id, epoch: entry.current.epoch },
            raises_epoch: entry.current.version.raises_epoch(),
            commits: entry.current.state == State::PrepareCommit,
            partitions: entry.current.partitions.iter().cloned().collect(),
            complete: Change { id: id.clone(), target: complete, is_fence: false },
        }
    }
}

impl Entry {
    /// Begins a change. The entry is busy until that change is written.
    pub(super) fn begin_change(&mut self, id: &TransactionalId, target: Transaction) -> Change {
        assert_eq!(self.pending, None, "one change at a time");
        self.pending = Some(target.state);
        Change { id: id.clone(), target, is_fence: false }
    }

    /// Returns the Complete state of a decided transaction (Kafka's `prepareComplete`). A producer
    /// whose epochs are used up gets its next id, while `last_epoch` stays the epoch that the
    /// client knows.
    fn complete(&self, now: Timestamp) -> Transaction {
        assert!(self.current.state.is_prepared());
        let state = match self.current.state {
            State::PrepareCommit => State::CompleteCommit,
            _ => State::CompleteAbort,
        };
        let mut target = self.current.next(state);
        if self.current.version.raises_epoch() && self.current.next_producer_id != ProducerId::NONE
        {
            target.producer_id = self.current.next_producer_id;
            target.epoch = ProducerEpoch(0);
        }
        target.next_producer_id = ProducerId::NONE;
        target.partitions.clear();
        target.updated = now;
        target
    }
}
