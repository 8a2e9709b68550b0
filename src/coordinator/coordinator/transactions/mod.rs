//! The transaction coordinator: the state of each transactional id, and the requests that change
//! it.
//!
//! One [`Transactions`] manages the ids of one partition of `__transaction_state`. An event either
//! gets its response at once, or leads to a [`Change`], which has a record. The state runs ahead of
//! the log, so responses and markers wait until the record is durable; see [`Coordinator`].
//!
//! [`Coordinator`]: crate::coordinator::Coordinator
//!
//! ```text
//!            AddPartitions          EndTxn                 markers written
//!     Empty ---------------> Ongoing ------> PrepareCommit ---------------> CompleteCommit
//!       ^                       |  \                                            |
//!       |                       |   +------> PrepareAbort ----------------> CompleteAbort
//!       |                       +-- timeout, InitProducerId --^                 |
//!       +------------------------------ InitProducerId -------------------------+
//! ```
//!
//! The Prepare record is the *decision* to commit or abort. Once that record is durable, every
//! partition of the transaction gets the matching marker at least once, whatever fails in between.
//! Only then is the Complete record written. After a restart the coordinator replays the records,
//! and writes the markers of all ids that are in a Prepare state.
//!
//! Rules and names are those of Kafka's `TransactionCoordinator`, `TransactionMetadata` and
//! `TransactionStateManager`. With transaction version 2 (KIP-890) every end of a transaction
//! raises the producer's epoch, so that a late request of an ended transaction cannot count for the
//! next one.

mod memory;

mod change;

mod init;

mod partitions;

mod end;

mod upkeep;

mod view;

mod machine;

#[cfg(test)]
mod crash;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use change::{Change, MarkersDue};
pub use end::{End, Ended};
pub use init::Init;
pub use machine::{Effect, Request, TxnResponse};
pub use partitions::Added;
pub use view::{Described, Filter, Listed};

use crate::coordinator::Room;
use crate::coordinator::transactions::machine::Timers;
pub use crate::format::transaction_records::{LoadError, Record};
pub use crate::format::transaction_state::{
    State, TopicPartition, Transaction, TransactionVersion, TransactionalId,
};
use crate::units::{ProducerEpoch, ProducerId, Timestamp};

/// The most transactional ids in one partition of `__transaction_state`, which take about 50 MB.
/// Kafka has no limit. Unused ids are removed after `transactional.id.expiration.ms`.
pub const TRANSACTIONAL_IDS_MAX: usize = 100_000;

/// The most partitions in one transaction.
pub const TRANSACTION_PARTITIONS_MAX: usize = 10_000;

/// The size limit of one transaction's record, which has to fit into a batch of the default
/// `max.message.bytes`.
pub const TRANSACTION_BYTES_MAX: usize = 900 << 10;

/// Settings of the coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Settings {
    /// The longest timeout that a producer may ask for (`transaction.max.timeout.ms`).
    pub timeout_ms_max: i32,
    /// The time for which an unused id is kept (`transactional.id.expiration.ms`).
    pub id_expiration_ms: u64,
    /// The interval between checks for transactions that have timed out
    /// (`transaction.abort.timed.out.transaction.cleanup.interval.ms`).
    pub abort_interval_ms: u64,
    /// The interval between checks for unused ids
    /// (`transaction.remove.expired.transaction.cleanup.interval.ms`).
    pub expiration_interval_ms: u64,
    /// The limit of transactional ids, at most [`TRANSACTIONAL_IDS_MAX`].
    pub ids_max: usize,
    /// The finalized `transaction.version`.
    pub version: TransactionVersion,
    /// The producer ids before this one are *retired*: a restore has lost their newest epochs. Such
    /// an id is replaced like one whose epochs are used up.
    pub retired_before: ProducerId,
}

/// A producer, as requests identify it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// The value in a response that has no producer.
    pub const NONE: Producer = Producer { id: ProducerId::NONE, epoch: ProducerEpoch(-1) };
}

/// Why an event is refused, and changes nothing. Each variant names its Kafka error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refused {
    /// INVALID_REQUEST (42).
    #[error("the transactional id is empty")]
    EmptyId,
    /// INVALID_TRANSACTION_TIMEOUT (50).
    #[error("a transaction timeout of {timeout_ms} ms is not within 1 to {limit}")]
    Timeout {
        /// The timeout in the request.
        timeout_ms: i32,
        /// `transaction.max.timeout.ms`.
        limit: i32,
    },
    /// INVALID_PRODUCER_ID_MAPPING (49).
    #[error("the transactional id is unknown or belongs to another producer id")]
    Mapping,
    /// PRODUCER_FENCED (90).
    #[error("a newer producer has taken the transactional id over")]
    Fenced,
    /// CONCURRENT_TRANSACTIONS (51). The client retries soon.
    #[error("the transaction before is still being ended")]
    Concurrent,
    /// INVALID_TXN_STATE (48).
    #[error("a transaction in state {} can't be ended like this", .0.name())]
    State(State),
    /// TRANSACTIONAL_ID_NOT_FOUND (105).
    #[error("there is no such transactional id")]
    NotFound,
    /// POLICY_VIOLATION (44).
    #[error("this partition of the coordinator has as many transactional ids as it may")]
    TooManyIds,
    /// POLICY_VIOLATION (44).
    #[error(
        "a transaction has at most {TRANSACTION_PARTITIONS_MAX} partitions, with names that fit \
         into {TRANSACTION_BYTES_MAX} bytes"
    )]
    TooManyPartitions,
    /// POLICY_VIOLATION (44).
    #[error("transactional ids have used up their part of the memory budget")]
    NoMemory,
}

/// The result of an event that is not refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<T> {
    /// This is the response, and there is nothing to write.
    Response(T),
    /// The caller has to repeat the event with a producer id that has never been used.
    NeedsProducerId,
    /// The caller has to write this change and hand it to [`Transactions::written`]. If the write
    /// fails, the whole state is loaded from the log again.
    Change(Change),
}

/// The state of one transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    /// The transaction as of the id's last record.
    current: Transaction,
    /// The state that a pending change leads to. The id is busy while it has such a change.
    pending: Option<State>,
    /// The memory that was counted for the entry at its last record.
    bytes: usize,
}

/// The transactional ids of one partition of `__transaction_state`.
#[derive(Clone, Debug)]
pub struct Transactions {
    settings: Settings,
    timers: Timers,
    // Ordered, so that the same history always gives the same state.
    entries: BTreeMap<TransactionalId, Entry>,
    /// The sum of the entries' bytes.
    bytes: usize,
    room: Room,
}

impl Transactions {
    /// A coordinator that knows no id yet.
    pub fn new(settings: Settings) -> Transactions {
        Transactions {
            settings,
            timers: Timers::default(),
            entries: BTreeMap::new(),
            bytes: 0,
            room: Room::UNLIMITED,
        }
    }

    /// Applies a record while the coordinator is loaded. Records must come in the log's order.
    pub fn load(&mut self, record: Record) {
        match record.transaction {
            Some(transaction) => self.insert(record.id, transaction),
            None => self.remove(&record.id),
        }
    }

    /// Returns the markers of the transactions that were decided but not completed. To be called
    /// after the last record has been loaded.
    pub fn resume(&mut self, now: Timestamp) -> Vec<MarkersDue> {
        let prepared = self.entries.iter().filter(|(_, entry)| entry.current.state.is_prepared());
        let prepared_ids: Vec<TransactionalId> = prepared.map(|(id, _)| id.clone()).collect();
        prepared_ids.into_iter().map(|id| self.markers_of(&id, now)).collect()
    }

    /// The number of transactional ids.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there is no transactional id.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds or replaces an id's entry. The new entry has no pending change.
    fn insert(&mut self, id: TransactionalId, transaction: Transaction) {
        let bytes = memory::of_transaction(&id, &transaction);
        let entry = Entry { current: transaction, pending: None, bytes };
        self.bytes += bytes;
        if let Some(replaced) = self.entries.insert(id, entry) {
            self.bytes -= replaced.bytes;
        }
    }

    fn remove(&mut self, id: &str) {
        if let Some(removed) = self.entries.remove(id) {
            self.bytes -= removed.bytes;
        }
    }

    fn entry(&mut self, id: &str) -> Result<&mut Entry, Refused> {
        if id.is_empty() {
            return Err(Refused::EmptyId);
        }
        self.entries.get_mut(id).ok_or(Refused::Mapping)
    }
}
