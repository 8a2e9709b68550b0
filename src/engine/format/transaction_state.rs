//! The state of a transactional id, as a record of `__transaction_state` holds it.

use std::collections::BTreeSet;
use std::sync::Arc;

pub use crate::format::names::TopicPartition;
use crate::units::{ProducerEpoch, ProducerId, Timestamp};

/// A transactional id. Cheap to clone.
pub type TransactionalId = Arc<str>;

/// The stage that a transaction has reached.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum State {
    /// The producer has an id and no transaction yet.
    Empty,
    /// The transaction is open, and has partitions.
    Ongoing,
    /// The commit is decided, but some partitions may still lack their marker.
    PrepareCommit,
    /// The abort is decided, but some partitions may still lack their marker.
    PrepareAbort,
    /// All partitions have their commit marker.
    CompleteCommit,
    /// All partitions have their abort marker.
    CompleteAbort,
    /// The transactional id is being deleted. No record has this state.
    Dead,
}

impl State {
    /// All states, in the order of their numbers.
    pub const ALL: [State; 7] = [
        State::Empty,
        State::Ongoing,
        State::PrepareCommit,
        State::PrepareAbort,
        State::CompleteCommit,
        State::CompleteAbort,
        State::Dead,
    ];

    /// The number that stands for the state in a record.
    pub fn to_wire(self) -> i8 {
        match self {
            State::Empty => 0,
            State::Ongoing => 1,
            State::PrepareCommit => 2,
            State::PrepareAbort => 3,
            State::CompleteCommit => 4,
            State::CompleteAbort => 5,
            State::Dead => 6,
        }
    }

    /// The state with this number.
    pub fn from_wire(number: i8) -> Option<State> {
        State::ALL.into_iter().find(|state| state.to_wire() == number)
    }

    /// The state's name, as Kafka's tools print it.
    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Ongoing => "Ongoing",
            State::PrepareCommit => "PrepareCommit",
            State::PrepareAbort => "PrepareAbort",
            State::CompleteCommit => "CompleteCommit",
            State::CompleteAbort => "CompleteAbort",
            State::Dead => "Dead",
        }
    }

    /// Whether the outcome is decided, but some partitions may still lack their marker.
    pub fn is_prepared(self) -> bool {
        matches!(self, State::PrepareCommit | State::PrepareAbort)
    }
}

/// The version of the transaction protocol that a client speaks, or that the broker has finalized
/// (`transaction.version`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TransactionVersion {
    /// Records without tagged fields.
    Zero,
    /// Records with tagged fields.
    One,
    /// Every commit or abort raises the producer's epoch (KIP-890, part 2).
    Two,
}

impl TransactionVersion {
    /// The feature's level.
    pub fn level(self) -> i16 {
        match self {
            TransactionVersion::Zero => 0,
            TransactionVersion::One => 1,
            TransactionVersion::Two => 2,
        }
    }

    /// The version of this level.
    pub fn of_level(level: i16) -> Option<TransactionVersion> {
        use TransactionVersion::{One, Two, Zero};
        [Zero, One, Two].into_iter().find(|version| version.level() == level)
    }

    /// Whether every end of a transaction raises the producer's epoch.
    pub fn raises_epoch(self) -> bool {
        self == TransactionVersion::Two
    }
}

/// The state of a transactional id: the content of its last record, and details that exist only in
/// memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction {
    /// The producer's current id.
    pub producer_id: ProducerId,
    /// The producer's id before the last record.
    pub previous_producer_id: ProducerId,
    /// The id that the producer gets after this transaction, if the current id has run out of
    /// epochs.
    pub next_producer_id: ProducerId,
    /// The producer's current epoch.
    pub epoch: ProducerEpoch,
    /// The previous epoch, by which a retried request is recognized. Records do not store it.
    pub last_epoch: ProducerEpoch,
    /// The coordinator aborts a transaction that is open for longer than this many milliseconds.
    pub timeout_ms: i32,
    /// The stage that the transaction has reached.
    pub state: State,
    /// The partitions that the transaction has written to. While the transaction is ending, only
    /// those that still lack their marker remain.
    pub partitions: BTreeSet<TopicPartition>,
    /// The time at which the first partition was added.
    pub started: Timestamp,
    /// The time of the last change.
    pub updated: Timestamp,
    /// The protocol version that the client used for the last change.
    pub version: TransactionVersion,
}

/// A producer never gets the epoch `i16::MAX`, so that a higher epoch remains to fence it with.
const LAST_USABLE_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// Whether the epochs of a producer id are used up.
pub fn is_exhausted(epoch: ProducerEpoch) -> bool {
    epoch >= LAST_USABLE_EPOCH
}

impl Transaction {
    /// The state of a transactional id that is new to the coordinator, and has no record yet.
    pub fn new(producer_id: ProducerId, timeout_ms: i32, now: Timestamp) -> Transaction {
        Transaction {
            producer_id,
            previous_producer_id: ProducerId::NONE,
            next_producer_id: ProducerId::NONE,
            epoch: ProducerEpoch(-1),
            last_epoch: ProducerEpoch(-1),
            timeout_ms,
            state: State::Empty,
            partitions: BTreeSet::new(),
            started: Timestamp::NONE,
            updated: now,
            version: TransactionVersion::Zero,
        }
    }

    /// The starting point of every transition: a copy in the new state, whose previous producer id
    /// is the current one.
    pub fn next(&self, state: State) -> Transaction {
        Transaction { state, previous_producer_id: self.producer_id, ..self.clone() }
    }
}

/// Returns the next epoch, and saturates at `i16::MAX`.
pub fn raised(epoch: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch(epoch.0.saturating_add(1))
}
