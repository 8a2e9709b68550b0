//! The interface between a coordinator and its driver.
//!
//! The *driver* is the part of the broker that feeds events to a coordinator, appends its records
//! and sends its responses.

use crate::coordinator::Room;
use crate::format::batch::HEADER_BYTES;
use crate::format::record::{self, NewRecord};
use crate::log::producers::Marker;
use crate::units::{ByteCount, ProducerEpoch, ProducerId, Sequence, Timestamp};

/// Identifies a request that awaits its response. The driver never issues a ticket twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// A record for the internal topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The record's key.
    pub key: Vec<u8>,
    /// The record's value; `None` is a tombstone.
    pub value: Option<Vec<u8>>,
}

/// Computes the size of a batch while records are added to it.
#[derive(Clone, Copy, Default, Debug)]
pub struct BatchSize {
    records: i32,
    bytes: usize,
}

impl BatchSize {
    /// Returns the size in bytes that the batch would have with this further record.
    pub fn with(self, record: &Record) -> usize {
        // All records have the batch's timestamp, so their timestamp delta is 0.
        let new_record = NewRecord {
            timestamp: Timestamp(0),
            key: Some(record.key.as_slice()),
            value: record.value.as_deref(),
            headers: &[],
        };
        self.bytes.max(HEADER_BYTES) + record::size(self.records, 0, &new_record)
    }

    /// Adds a record, and returns the new size of the batch in bytes.
    pub fn add(&mut self, record: &Record) -> usize {
        self.bytes = self.with(record);
        self.records += 1;
        self.bytes
    }
}

/// One batch to append to the partition. The log takes all of a batch or nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Write {
    /// The coordinator's own records. The state already includes them.
    Records(Vec<Record>),
    /// Records that are part of a producer's transaction. The state does not include them yet. If
    /// the log accepts them, the driver replays them with their [`Origin`].
    Transactional {
        /// The producer of the transaction.
        producer_id: ProducerId,
        /// The producer's epoch. `None` continues the transaction that is open in the log, and
        /// writes nothing if none is.
        producer_epoch: Option<ProducerEpoch>,
        /// The records to append.
        records: Vec<Record>,
    },
    /// The end of a producer's transaction. The driver replays it when the log has taken it.
    Marker(Marker),
}

impl Write {
    /// The bytes of the keys and values.
    pub fn record_bytes(&self) -> usize {
        let (Write::Records(records) | Write::Transactional { records, .. }) = self else {
            return 0;
        };
        let bytes = |record: &Record| record.key.len() + record.value.as_ref().map_or(0, Vec::len);
        records.iter().map(bytes).sum()
    }
}

/// The results of one event.
///
/// The driver holds responses and effects back until all writes up to this output are as durable as
/// the partition's mode promises. If the log refuses a [`Write::Transactional`] or a
/// [`Write::Marker`] through the producer's fault, the driver sends that error in place of this
/// output's responses, and nothing else happens.
#[derive(Debug)]
pub struct Output<A, F> {
    /// The batches to append, in this order.
    pub writes: Vec<Write>,
    /// The responses to the requests with these tickets. A ticket gets at most one response.
    pub responses: Vec<(Ticket, A)>,
    /// The work for other parts of the broker, which begins after the writes.
    pub effects: Vec<F>,
}

impl<A, F> Default for Output<A, F> {
    fn default() -> Output<A, F> {
        Output { writes: Vec::new(), responses: Vec::new(), effects: Vec::new() }
    }
}

impl<A, F> Output<A, F> {
    /// An output without writes, responses or effects.
    pub fn nothing() -> Output<A, F> {
        Output::default()
    }

    /// An output with one response and nothing else.
    pub fn respond(ticket: Ticket, response: A) -> Output<A, F> {
        Output { responses: vec![(ticket, response)], ..Output::default() }
    }

    /// Adds records, if there are any.
    pub fn write(&mut self, records: Vec<Record>) {
        if !records.is_empty() {
            self.writes.push(Write::Records(records));
        }
    }

    /// Appends the output of a later event.
    pub fn append(&mut self, mut other: Output<A, F>) {
        self.writes.append(&mut other.writes);
        self.responses.append(&mut other.responses);
        self.effects.append(&mut other.effects);
    }
}

/// The writer of a replayed record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// The coordinator itself has written the record.
    Own,
    /// The record belongs to a transaction of this producer, and counts only once that commits.
    Transaction(ProducerId),
}

/// A record that was read from the log.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The record's key. Records without a key mean nothing to a coordinator.
    pub key: &'a [u8],
    /// The record's value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The record's writer.
    pub origin: Origin,
    /// The record's offset in the partition.
    pub offset: i64,
}

/// A record could not be decoded. The state is unchanged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReplayError(pub String);

/// The state machine of one partition of an internal topic.
///
/// No method blocks or waits. `now` is the wall clock in milliseconds.
pub trait Coordinator: Sized + 'static {
    /// The base sequence for batches of [`Write::Records`], which have no producer. It is the value
    /// that Kafka's coordinator of the same kind writes.
    const SEQUENCE: Sequence;

    /// The coordinator's configuration.
    type Settings;
    /// A request. It carries all inputs for its response, including random ids.
    type Request: Send + 'static;
    /// A response, which may be an error.
    type Response: Send + 'static;
    /// Work that the coordinator hands to other parts of the broker.
    type Effect: 'static;

    /// The state of an empty partition.
    fn new(settings: &Self::Settings) -> Self;

    /// Applies changed settings.
    fn configure(&mut self, _settings: &Self::Settings) {}

    /// Sets the size limit for later batches. It is the partition's limit, which may change.
    fn limit_batches(&mut self, _bytes_max: ByteCount) {}

    /// Sets how much the state may grow in the next event.
    fn limit_growth(&mut self, room: Room);

    /// An estimate of the memory that the state takes, with the copies that monitoring makes. A
    /// state that is loaded from the log counts for no more than the state that wrote the log.
    fn memory_bytes(&mut self) -> usize;

    /// Applies one record of the log. The driver calls this for every record while it loads the
    /// partition, and later for the records of a [`Write::Transactional`].
    ///
    /// # Errors
    /// [`ReplayError`], which the driver logs before it goes on with the next record.
    fn replay(&mut self, entry: Entry<'_>) -> Result<(), ReplayError>;

    /// Applies the marker that ends a producer's transaction.
    fn replay_marker(&mut self, producer_id: ProducerId, commits: bool);

    /// Called when all records have been replayed. Starts the timers and resumes unfinished work.
    fn loaded(&mut self, now: Timestamp) -> Output<Self::Response, Self::Effect>;

    /// Whether the request may write. Such a request is refused while the partition takes no
    /// records.
    fn may_write(request: &Self::Request) -> bool;

    /// Carries out a request. Its response may come later, with another event's output.
    fn handle(
        &mut self,
        ticket: Ticket,
        request: Self::Request,
        now: Timestamp,
    ) -> Output<Self::Response, Self::Effect>;

    /// Called when the wall clock has jumped by `by_ms`. Timers keep the time that they had left.
    fn shift_timers(&mut self, by_ms: i64);

    /// The time at which to call [`Coordinator::expire`]; `None` if no timer runs.
    fn deadline(&self) -> Option<Timestamp>;

    /// Fires the timers that are due. Afterwards the deadline is later than `now`.
    fn expire(&mut self, now: Timestamp) -> Output<Self::Response, Self::Effect>;
}
