//! A partition's state of idempotent and transactional producers (Kafka's `ProducerStateManager`).
//! It ensures that a batch which is sent twice is written once, and that a lost batch is noticed.
//!
//! The state is stored in `.snapshot` files as in Kafka, one at each roll and one at a clean stop.
//! A start reads the newest snapshot and replays the headers of the batches after it. An append by
//! a known producer allocates nothing.
//!
//! Silent producers expire by this server's clock, counted from their last append or from the
//! server's start. Kafka counts from the timestamp of their last record. So in Kafka, a producer of
//! old records (an import) loses its idempotence at a restart: a batch that was written but not
//! acknowledged before a kill is appended again. Here such producers are remembered, but
//! *unlisted*: they are no longer written to snapshots, which therefore stay equal to Kafka's.
//!
//! A transactional batch may always continue its producer's open transaction. To begin a
//! transaction in this partition, the batch must have been verified with the coordinator.

pub(crate) mod eviction;

mod recall;

mod saved;

use std::collections::BTreeMap;

use self::eviction::SearchPause;
use crate::format::aborted::{self, AbortedTransaction};
use crate::format::batch::BatchHeader;
use crate::format::producer_snapshot::{self, LastBatch, ProducerEntry};
use crate::log::error::AppendError;
use crate::log::partition::PartitionLog;
use crate::units::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

/// The number of a producer's last batches that are recognised as duplicates. Clients keep at most
/// five batches in flight for that reason.
const BATCHES_REMEMBERED: usize = 5;

/// The most producers that one partition remembers, which take about 20 MB. Kafka has no limit, so
/// short-lived producers (one a second makes 86,400 a day) may take its whole heap.
pub const PRODUCERS_MAX: usize = 100_000;

const COORDINATOR_EPOCH_NONE: i32 = -1;
const EPOCH_NONE: ProducerEpoch = ProducerEpoch(-1);
const SEQUENCE_NONE: Sequence = Sequence(-1);

/// The result of checking a valid batch against its producer's sequence numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SequenceCheck {
    /// The batch is new and must be appended.
    New,
    /// The batch is in the log already. Nothing is written, and the response has these values.
    Duplicate {
        /// The offset of the stored batch's first record.
        base_offset: Offset,
        /// The offset of the stored batch's last record.
        last_offset: Offset,
        /// The stored batch's max timestamp, which Kafka returns as the append time.
        timestamp: Timestamp,
    },
}

/// One appended batch of a producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Batch {
    base_sequence: Sequence,
    last_sequence: Sequence,
    base_offset: Offset,
    last_offset: Offset,
    timestamp: Timestamp,
}

/// The last batches of one producer epoch, oldest first.
#[derive(Clone, Copy, Debug)]
struct Batches {
    ring: [Batch; BATCHES_REMEMBERED],
    len: usize,
}

impl Batches {
    const EMPTY: Batches = Batches {
        ring: [Batch {
            base_sequence: SEQUENCE_NONE,
            last_sequence: SEQUENCE_NONE,
            base_offset: Offset(0),
            last_offset: Offset(0),
            timestamp: Timestamp::NONE,
        }; BATCHES_REMEMBERED],
        len: 0,
    };

    fn as_slice(&self) -> &[Batch] {
        &self.ring[..self.len]
    }

    /// Adds the newest batch, and drops the oldest if there is no room.
    fn push(&mut self, batch: Batch) {
        if self.len == BATCHES_REMEMBERED {
            self.ring.rotate_left(1);
            self.len -= 1;
        }
        self.ring[self.len] = batch;
        self.len += 1;
    }
}

/// The state of one producer id.
#[derive(Clone, Copy, Debug)]
struct Producer {
    epoch: ProducerEpoch,
    batches: Batches,
    /// The time at which the last batch or marker was appended or replayed, by this server's clock.
    last_seen: Timestamp,
    /// The first offset of the producer's open transaction.
    transaction: Option<Offset>,
    /// The last offset that the producer wrote. The most recent writer is forgotten last.
    last_offset: Offset,
    /// The timestamp that the last batch or marker has in the log.
    timestamp: Timestamp,
    /// The epoch of the coordinator that wrote the producer's last marker.
    coordinator_epoch: i32,
    /// Whether the producer is left out of snapshots, because Kafka would have forgotten it when
    /// loading the last snapshot.
    is_unlisted: bool,
    /// The producer's rank in the order in which Kafka would have inserted the producers into its
    /// table. The order of a snapshot's entries depends on it.
    arrival: u64,
}

impl Producer {
    const UNKNOWN: Producer = Producer {
        epoch: EPOCH_NONE,
        batches: Batches::EMPTY,
        last_seen: Timestamp::NONE,
        transaction: None,
        last_offset: Offset(0),
        timestamp: Timestamp::NONE,
        coordinator_epoch: COORDINATOR_EPOCH_NONE,
        is_unlisted: true,
        arrival: 0,
    };

    fn last_sequence(&self) -> Sequence {
        self.batches.as_slice().last().map_or(SEQUENCE_NONE, |batch| batch.last_sequence)
    }

    fn duplicate_of(&self, header: &BatchHeader) -> Option<&Batch> {
        if header.producer_epoch != self.epoch {
            return None;
        }
        let base_sequence = header.base_sequence;
        let last_sequence = header.last_sequence();
        let mut newest_first = self.batches.as_slice().iter().rev();
        newest_first.find(|batch| {
            batch.base_sequence == base_sequence && batch.last_sequence == last_sequence
        })
    }

    fn check_epoch(&self, header: &BatchHeader) -> Result<(), AppendError> {
        if header.producer_epoch < self.epoch {
            return Err(AppendError::InvalidProducerEpoch {
                producer_id: header.producer_id,
                current: self.epoch,
                found: header.producer_epoch,
            });
        }
        Ok(())
    }

    /// Checks that a batch continues the producer's sequence. A new epoch begins at sequence 0. An
    /// unknown producer (one that has expired, or whose records are gone) may begin anywhere,
    /// because its earlier batches can no longer be told from lost ones.
    fn check_sequence(&self, header: &BatchHeader) -> Result<(), AppendError> {
        let is_same_epoch = header.producer_epoch == self.epoch;
        let last_sequence = if is_same_epoch { self.last_sequence() } else { SEQUENCE_NONE };
        let expected = last_sequence.plus(1);
        let is_unknown = self.epoch == EPOCH_NONE;
        if is_unknown || header.base_sequence == expected {
            return Ok(());
        }
        Err(AppendError::OutOfOrderSequence {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            expected,
            found: header.base_sequence,
        })
    }

    /// Returns the producer's entry for a snapshot, which has only the last batch.
    fn entry(&self, producer_id: ProducerId) -> ProducerEntry {
        let batch = self.batches.as_slice().last().map(|batch| LastBatch {
            last_sequence: batch.last_sequence,
            last_offset: batch.last_offset,
            offset_delta: i32::try_from(batch.last_offset - batch.base_offset).unwrap_or(0),
            timestamp: batch.timestamp,
        });
        ProducerEntry {
            producer_id,
            epoch: self.epoch,
            coordinator_epoch: self.coordinator_epoch,
            timestamp: self.timestamp,
            batch,
            transaction: self.transaction,
        }
    }

    fn enter_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches = Batches::EMPTY;
        }
    }
}

/// The producers of one partition.
#[derive(Clone, Debug, Default)]
pub struct Producers {
    // The map is ordered, so that the same history always gives the same state. Also, the keys come
    // from clients, which could exploit the weakness of a fixed hash function.
    producers: BTreeMap<ProducerId, Producer>,
    /// See [`Producers::forgotten`].
    forgotten: u64,
    search_pause: SearchPause,
    transactions: Transactions,
    /// The [`Producer::arrival`] of the next new producer.
    arrivals: u64,
    /// The number of producers that are written to snapshots.
    listed: usize,
    /// The highest value that `listed` has had. Kafka's hash table never shrinks, and its size
    /// determines the order of a snapshot's entries.
    listed_max: usize,
    /// The producers whose oldest known batch lies before this offset were recovered from a log
    /// that has deleted batches, so their earlier batches may be unknown.
    recovered_end: Offset,
}

/// A marker that a coordinator writes to commit or abort a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marker {
    /// The producer whose transaction ends.
    pub producer_id: ProducerId,
    /// The epoch that the marker carries.
    pub epoch: ProducerEpoch,
    /// Whether each marker raises the producer's epoch (transaction version 2, KIP-890).
    pub raises_epoch: bool,
    /// The epoch of the coordinator that writes the marker.
    pub coordinator_epoch: i32,
    /// Whether the transaction is committed rather than aborted.
    pub commits: bool,
}

impl Producers {
    /// Checks a client's validated batch against its producer's state, in Kafka's order of checks.
    ///
    /// # Errors
    /// [`AppendError::InvalidProducerEpoch`], [`AppendError::InvalidTxnState`],
    /// [`AppendError::OutOfOrderSequence`], [`AppendError::TooManyProducers`].
    ///
    /// # Panics
    /// On a control batch, which no client may send and validation refuses.
    pub fn check(
        &self,
        header: &BatchHeader,
        origin: AppendOrigin,
    ) -> Result<SequenceCheck, AppendError> {
        assert!(!header.is_control(), "validation lets no control batch of a client pass");
        if header.producer_id <= ProducerId::NONE && !header.is_transactional() {
            return Ok(SequenceCheck::New);
        }

        let remembered = self.producers.get(&header.producer_id);
        // Kafka would have forgotten an unlisted producer, so it may begin with any sequence.
        let producer = match remembered {
            Some(producer) if !producer.is_unlisted => producer,
            Some(_) | None => &Producer::UNKNOWN,
        };
        if origin == AppendOrigin::Coordinator {
            producer.check_epoch(header)?;
            return self.accept_if_room(remembered);
        }

        // A duplicate is recognised even if its producer is unlisted.
        if let Some(batch) = remembered.and_then(|producer| producer.duplicate_of(header)) {
            return Ok(SequenceCheck::Duplicate {
                base_offset: batch.base_offset,
                last_offset: batch.last_offset,
                timestamp: batch.timestamp,
            });
        }

        producer.check_epoch(header)?;
        let is_open = producer.transaction.is_some();
        if header.is_transactional() && !is_open && origin == AppendOrigin::Unverified {
            return Err(invalid_transaction(header, NO_TRANSACTION));
        }
        producer.check_sequence(header)?;
        if !header.is_transactional() && is_open {
            return Err(invalid_transaction(header, TRANSACTION_OPEN));
        }
        self.accept_if_room(remembered)
    }

    /// Accepts a batch as new, unless its producer needs an entry and the table is full.
    fn accept_if_room(&self, remembered: Option<&Producer>) -> Result<SequenceCheck, AppendError> {
        if remembered.is_none() && self.producers.len() >= PRODUCERS_MAX {
            return Err(AppendError::TooManyProducers { limit: PRODUCERS_MAX });
        }
        Ok(SequenceCheck::New)
    }

    /// Returns a producer's state, or `None` if the producer is unknown.
    pub fn producer_state(&self, producer_id: ProducerId) -> Option<ProducerState> {
        let producer = self.producers.get(&producer_id)?;
        Some(ProducerState {
            epoch: producer.epoch,
            is_open: producer.transaction.is_some(),
            last_offset: producer.last_offset,
        })
    }

    /// Checks a marker that a transaction coordinator wants to write.
    ///
    /// # Errors
    /// [`AppendError::InvalidProducerEpoch`], [`AppendError::CoordinatorFenced`].
    pub fn check_marker(&self, marker: &Marker) -> Result<(), AppendError> {
        let Some(producer) = self.producers.get(&marker.producer_id) else { return Ok(()) };
        // The coordinator repeats a marker that was written if it got no response.
        let is_retry = producer.transaction.is_none() && marker.epoch == producer.epoch;
        let is_newer = producer.epoch < marker.epoch;
        let is_epoch_valid = if marker.raises_epoch {
            // The largest epoch cannot be raised (KAFKA-20090).
            is_newer || is_retry || marker.epoch == ProducerEpoch(i16::MAX)
        } else {
            producer.epoch <= marker.epoch
        };
        if !is_epoch_valid {
            return Err(AppendError::InvalidProducerEpoch {
                producer_id: marker.producer_id,
                current: producer.epoch,
                found: marker.epoch,
            });
        }
        if marker.coordinator_epoch < producer.coordinator_epoch {
            return Err(AppendError::CoordinatorFenced {
                producer_id: marker.producer_id,
                current: producer.coordinator_epoch,
                found: marker.coordinator_epoch,
            });
        }
        Ok(())
    }

    /// Returns the first offset of the oldest transaction that is open, or whose marker is not yet
    /// replicated.
    pub fn first_unstable(&self) -> Option<Offset> {
        self.transactions.first_unstable()
    }

    /// Returns the open transaction with the lowest first offset.
    pub fn oldest_open(&self) -> Option<OpenTransaction> {
        self.transactions.ongoing.values().next().copied()
    }

    /// Counts the producers that have had a marker, among the first `sample_size` in the table.
    pub fn with_markers(&self, sample_size: usize) -> usize {
        let sample = self.producers.values().take(sample_size);
        sample.filter(|producer| producer.coordinator_epoch != COORDINATOR_EPOCH_NONE).count()
    }

    /// Notes a new high watermark. Transactions whose markers lie before it no longer hold back
    /// readers.
    pub fn replicated(&mut self, high_watermark: Offset) {
        self.transactions.replicated(high_watermark);
    }

    /// Notes a transaction whose marker lay beyond the high watermark when a replica was opened.
    pub(super) fn ended_unreplicated(&mut self, first_offset: Offset, marker_offset: Offset) {
        let latest = self.transactions.unreplicated.entry(first_offset).or_insert(marker_offset);
        *latest = marker_offset.max(*latest);
    }

    /// Remembers a batch or a marker that was appended, or that a start has replayed from the log.
    /// Its offsets must be assigned. Batches without a producer change nothing. Returns the
    /// transaction that a marker ends.
    ///
    /// A replayed batch counts as seen at the time of the server's start. The server may have been
    /// down for longer than producers are remembered, while the client was still waiting for the
    /// response to that batch.
    pub fn update(&mut self, header: &BatchHeader, now: Timestamp) -> Option<Ended> {
        self.update_with(header, None, now)
    }

    /// Remembers a batch as [`Self::update`] does, and for a marker also the epoch of the
    /// coordinator that wrote it. Returns the transaction that a marker ends.
    pub fn update_with(
        &mut self,
        header: &BatchHeader,
        coordinator_epoch: Option<i32>,
        now: Timestamp,
    ) -> Option<Ended> {
        let base_offset = header.base()?;
        let last_offset = header.last_offset()?;
        // A marker whose record was compacted away says nothing any more.
        let is_empty_marker = header.is_control() && header.record_count <= 0;
        if header.producer_id <= ProducerId::NONE || is_empty_marker {
            return None;
        }
        if self.producers.len() >= PRODUCERS_MAX && !self.is_known(header.producer_id) {
            self.force_room(now);
        }

        let producer = self.producers.entry(header.producer_id).or_insert(Producer::UNKNOWN);
        // A new producer starts as unlisted, so this lists both new and returning producers.
        if producer.is_unlisted {
            producer.is_unlisted = false;
            producer.arrival = self.arrivals;
            self.arrivals += 1;
            self.listed += 1;
            self.listed_max = self.listed_max.max(self.listed);
        }

        producer.enter_epoch(header.producer_epoch);
        producer.last_seen = now;
        producer.last_offset = last_offset;
        producer.timestamp = header.max_timestamp;
        if let Some(epoch) = coordinator_epoch {
            producer.coordinator_epoch = epoch;
        }

        if header.is_control() {
            let first_offset = producer.transaction.take()?;
            let ended = self.transactions.end(header.producer_id, first_offset, last_offset);
            return Some(ended);
        }
        producer.batches.push(Batch {
            base_sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            base_offset,
            last_offset,
            timestamp: header.max_timestamp,
        });
        if header.is_transactional() && producer.transaction.is_none() {
            producer.transaction = Some(base_offset);
            self.transactions.begin(header.producer_id, base_offset, now);
        }
        None
    }

    /// Builds the table from a snapshot that is read at a start. A producer whose last record is
    /// `expiration_ms` old becomes unlisted, because Kafka would forget it at this point.
    pub fn of_entries(entries: &[ProducerEntry], now: Timestamp, expiration_ms: u64) -> Producers {
        let expiration_ms = i64::try_from(expiration_ms).unwrap_or(i64::MAX);
        let mut table = Producers::default();
        for entry in entries {
            let mut batches = Batches::EMPTY;
            if let Some(batch) = &entry.batch {
                let delta = u64::from(batch.offset_delta.max(0).unsigned_abs());
                batches.push(Batch {
                    base_sequence: batch.first_sequence(),
                    last_sequence: batch.last_sequence,
                    base_offset: Offset(batch.last_offset.0.saturating_sub(delta)),
                    last_offset: batch.last_offset,
                    timestamp: batch.timestamp,
                });
            }

            let age_ms = now.0.saturating_sub(entry.timestamp.0);
            let producer = Producer {
                epoch: entry.epoch,
                batches,
                last_seen: now,
                transaction: entry.transaction,
                last_offset: entry.batch.map_or(Offset(0), |batch| batch.last_offset),
                timestamp: entry.timestamp,
                coordinator_epoch: entry.coordinator_epoch,
                is_unlisted: entry.transaction.is_none() && expiration_ms <= age_ms,
                arrival: table.arrivals,
            };

            table.arrivals += 1;
            if !producer.is_unlisted {
                table.listed += 1;
            }
            if let Some(first_offset) = entry.transaction {
                table.transactions.begin(entry.producer_id, first_offset, now);
            }
            table.producers.insert(entry.producer_id, producer);
        }
        table.listed_max = table.listed;
        table
    }

    /// Forgets producers without an open transaction that were last seen `expiration_ms` or longer
    /// before `now` (`producer.id.expiration.ms`).
    pub fn expire(&mut self, now: Timestamp, expiration_ms: u64) {
        let expiration_ms = i64::try_from(expiration_ms).unwrap_or(i64::MAX);
        self.producers.retain(|_, producer| {
            let age_ms = now.0.saturating_sub(producer.last_seen.0);
            producer.transaction.is_some() || age_ms < expiration_ms
        });
        self.count_listed();
    }

    fn count_listed(&mut self) {
        self.listed = self.producers.values().filter(|producer| !producer.is_unlisted).count();
    }

    /// Returns the number of producers that are remembered.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Whether no producer is remembered.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Returns the number of producers that were forgotten to make room, and that the shard has not
    /// taken into its count yet.
    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Returns [`Self::forgotten`], and resets it.
    pub(super) fn take_forgotten(&mut self) -> u64 {
        std::mem::take(&mut self.forgotten)
    }

    /// Returns a producer's epoch and last sequence. The sequence is -1 if the epoch has no batch
    /// yet.
    pub fn last_sequence(&self, producer_id: ProducerId) -> Option<(ProducerEpoch, Sequence)> {
        let producer = self.producers.get(&producer_id)?;
        Some((producer.epoch, producer.last_sequence()))
    }

    /// Returns the last offset of a producer's last data batch, if there is one, and the producer's
    /// epoch. Returns `None` if Kafka would not know the producer
    /// (`UnifiedLog#lastRecordsOfActiveProducers`).
    pub fn last_data(&self, producer_id: ProducerId) -> Option<(Option<Offset>, ProducerEpoch)> {
        let producer = self.producers.get(&producer_id)?;
        if producer.is_unlisted {
            return None;
        }
        let last_offset = producer.batches.as_slice().last().map(|batch| batch.last_offset);
        Some((last_offset, producer.epoch))
    }

    fn is_known(&self, producer_id: ProducerId) -> bool {
        self.producers.contains_key(&producer_id)
    }
}

/// Whether a client's transactional batch was verified with its coordinator (KIP-890).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendOrigin {
    /// The batch was not verified. It may continue a transaction, but not begin one.
    Unverified,
    /// The coordinator has confirmed that the partition is part of the transaction.
    Verified,
    /// A group coordinator writes on behalf of the producer (`AppendOrigin.COORDINATOR`). All such
    /// batches have sequence 0, so sequences are not checked, and no batch is a duplicate.
    Coordinator,
}

/// The state of a producer in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerState {
    /// The producer's current epoch.
    pub epoch: ProducerEpoch,
    /// Whether the producer has an open transaction.
    pub is_open: bool,
    /// The last offset that the producer wrote, markers included.
    pub last_offset: Offset,
}

/// A transaction that has records in a partition and no marker yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenTransaction {
    /// The producer of the transaction.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The time at which the first record was appended or replayed, by this server's clock.
    pub first_seen: Timestamp,
}

/// A transaction that a marker has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ended {
    /// The producer of the transaction.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The offset of the marker.
    pub last_offset: Offset,
    /// The offset before which all transactions had ended. It is the first offset of the oldest
    /// other open transaction, or else the offset after the marker.
    pub last_stable_offset: Offset,
}

impl Ended {
    /// Returns the `.txnindex` entry for this transaction, which must have been aborted.
    pub fn entry(&self) -> AbortedTransaction {
        AbortedTransaction {
            version: aborted::VERSION,
            producer_id: self.producer_id,
            first_offset: self.first_offset.to_wire(),
            last_offset: self.last_offset.to_wire(),
            last_stable_offset: self.last_stable_offset.to_wire(),
        }
    }

    /// Converts a `.txnindex` entry. Returns `None` if one of its offsets is invalid.
    pub fn of_entry(entry: &AbortedTransaction) -> Option<Ended> {
        Some(Ended {
            producer_id: entry.producer_id,
            first_offset: Offset::from_wire(entry.first_offset)?,
            last_offset: Offset::from_wire(entry.last_offset)?,
            last_stable_offset: Offset::from_wire(entry.last_stable_offset)?,
        })
    }
}

/// The transactions that hold back the last stable offset, by their first offsets.
#[derive(Clone, Debug, Default)]
struct Transactions {
    ongoing: BTreeMap<Offset, OpenTransaction>,
    /// The marker's offset of each ended transaction whose marker is not yet replicated.
    unreplicated: BTreeMap<Offset, Offset>,
}

impl Transactions {
    fn begin(&mut self, producer_id: ProducerId, first_offset: Offset, now: Timestamp) {
        let open = OpenTransaction { producer_id, first_offset, first_seen: now };
        self.ongoing.insert(first_offset, open);
    }

    fn end(&mut self, producer_id: ProducerId, first_offset: Offset, last_offset: Offset) -> Ended {
        self.ongoing.remove(&first_offset);
        self.unreplicated.insert(first_offset, last_offset);
        let oldest_ongoing = self.ongoing.keys().next().copied();
        let last_stable_offset = oldest_ongoing.unwrap_or(last_offset + 1);
        Ended { producer_id, first_offset, last_offset, last_stable_offset }
    }

    fn replicated(&mut self, high_watermark: Offset) {
        if !self.unreplicated.is_empty() {
            self.unreplicated.retain(|_, marker_offset| high_watermark <= *marker_offset);
        }
    }

    fn first_unstable(&self) -> Option<Offset> {
        let oldest_ongoing = self.ongoing.keys().next().copied();
        let oldest_unreplicated = self.unreplicated.keys().next().copied();
        match (oldest_ongoing, oldest_unreplicated) {
            (Some(ongoing), Some(unreplicated)) => Some(ongoing.min(unreplicated)),
            (ongoing, None) => ongoing,
            (None, unreplicated) => unreplicated,
        }
    }
}

const NO_TRANSACTION: &str = "the partition was not added to the producer's transaction";
const TRANSACTION_OPEN: &str = "its transaction on this partition is still open, so that a batch \
                                outside of it can't follow; use a new producer";

fn invalid_transaction(header: &BatchHeader, message: &'static str) -> AppendError {
    AppendError::InvalidTxnState { producer_id: header.producer_id, message }
}

impl Producers {
    /// Returns the entries for a snapshot of the current state, in order of arrival.
    pub fn entries(&self) -> Vec<ProducerEntry> {
        let listed = self.producers.iter().filter(|(_, producer)| !producer.is_unlisted);
        let mut listed: Vec<_> = listed.collect();
        listed.sort_by_key(|(_, producer)| producer.arrival);
        listed.into_iter().map(|(id, producer)| producer.entry(*id)).collect()
    }

    /// Encodes the current state as a `.snapshot` file.
    pub fn snapshot(&self) -> Vec<u8> {
        producer_snapshot::encode(&self.entries(), self.listed_max)
    }

    /// Gives the producers the order and the `is_unlisted` flags that they would have after a
    /// restart from the snapshot just written. The producers' remembered batches are kept.
    pub fn reload(&mut self, now: Timestamp, expiration_ms: u64) {
        let entries = producer_snapshot::in_order(&self.entries(), self.listed_max);
        let loaded = Producers::of_entries(&entries, now, expiration_ms);
        for (id, producer) in &mut self.producers {
            if let Some(loaded_producer) = loaded.producers.get(id) {
                producer.arrival = loaded_producer.arrival;
                producer.is_unlisted = loaded_producer.is_unlisted;
            }
        }
        self.arrivals = loaded.arrivals;
        self.listed = loaded.listed;
        self.listed_max = loaded.listed_max;
    }
}

impl PartitionLog {
    /// The state of the idempotent and transactional producers.
    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    /// The aborted transactions that have records in `[from, to)`, ordered by the offsets of their
    /// markers. A `read_committed` consumer skips their records
    /// (`TransactionIndex#collectAbortedTxns`).
    pub fn aborted(&self, from: Offset, to: Offset) -> impl Iterator<Item = &Ended> {
        let first = self.aborted.partition_point(|transaction| transaction.last_offset < from);

        // Once a transaction has left the last stable offset at or after `to`, no later one can
        // start before `to`. The search ends after that transaction, which itself still counts.
        let mut is_search_over = false;
        let candidates = self.aborted[first..].iter().take_while(move |transaction| {
            if is_search_over {
                return false;
            }
            is_search_over = transaction.last_stable_offset >= to;
            true
        });
        candidates.filter(move |transaction| transaction.first_offset < to)
    }

    /// Forgets the idempotent producers that have been silent for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: Timestamp) {
        self.producers.expire(now, self.config.producer_expiration_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{ByteCount, LeaderEpoch};

    const ID: ProducerId = ProducerId(7);
    const NOW: Timestamp = Timestamp(5_000);
    const TRANSACTIONAL: i16 = 0x10;
    const CONTROL: i16 = 0x20;

    fn batch(epoch: i16, sequence: i32, records: i32) -> BatchHeader {
        BatchHeader {
            base_offset: 0,
            size: ByteCount(100),
            leader_epoch: LeaderEpoch(0),
            crc: 0,
            attributes: 0,
            last_offset_delta: records - 1,
            base_timestamp: Timestamp(1_000),
            max_timestamp: Timestamp(1_000),
            producer_id: ID,
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: Sequence(sequence),
            record_count: records,
        }
    }

    fn transactional(epoch: i16, sequence: i32) -> BatchHeader {
        BatchHeader { attributes: TRANSACTIONAL, ..batch(epoch, sequence, 1) }
    }

    fn marker(epoch: i16) -> BatchHeader {
        BatchHeader { attributes: TRANSACTIONAL | CONTROL, ..batch(epoch, -1, 1) }
    }

    /// A log that appends only what is new, at the offset where it ends.
    #[derive(Default)]
    struct Partition {
        producers: Producers,
        next: i64,
    }

    impl Partition {
        fn append(&mut self, header: BatchHeader) -> Result<SequenceCheck, AppendError> {
            let verdict = self.producers.check(&header, AppendOrigin::Unverified)?;
            if verdict == SequenceCheck::New {
                self.replay(header);
            }
            Ok(verdict)
        }

        fn replay(&mut self, header: BatchHeader) {
            let header = BatchHeader { base_offset: self.next, ..header };
            self.producers.update(&header, NOW);
            self.next += i64::from(header.last_offset_delta) + 1;
        }

        fn appended(headers: &[BatchHeader]) -> Partition {
            let mut partition = Partition::default();
            for header in headers {
                assert_eq!(partition.append(*header), Ok(SequenceCheck::New));
            }
            partition
        }
    }

    fn out_of_order(expected: i32, header: BatchHeader) -> Result<SequenceCheck, AppendError> {
        Err(AppendError::OutOfOrderSequence {
            producer_id: ID,
            epoch: header.producer_epoch,
            expected: Sequence(expected),
            found: header.base_sequence,
        })
    }

    fn is_txn_error(result: &Result<SequenceCheck, AppendError>) -> bool {
        matches!(result, Err(AppendError::InvalidTxnState { .. }))
    }

    #[test]
    fn sequences_follow_one_another() {
        let mut partition = Partition::appended(&[batch(0, 0, 10), batch(0, 10, 1)]);
        for (sequence, records) in [(12, 1), (0, 9), (9, 1), (1, 10)] {
            let header = batch(0, sequence, records);
            assert_eq!(partition.append(header), out_of_order(11, header));
        }
        assert_eq!(partition.append(batch(0, 11, 1)), Ok(SequenceCheck::New));
        assert_eq!(partition.producers.last_sequence(ID), Some((ProducerEpoch(0), Sequence(11))));
    }

    #[test]
    fn an_unknown_producer_begins_anywhere() {
        Partition::appended(&[batch(15, 4_711, 3), batch(15, 4_714, 1)]);
    }

    #[test]
    fn batches_without_a_producer_are_not_remembered() {
        let none = BatchHeader { producer_id: ProducerId::NONE, ..batch(-1, -1, 1) };
        let partition = Partition::appended(&[none, none]);
        assert!(partition.producers.is_empty());
    }

    #[test]
    fn a_new_epoch_begins_at_zero_and_shuts_the_old_one_out() {
        let mut partition = Partition::appended(&[batch(1, 0, 5)]);
        let late = batch(2, 5, 1);
        assert_eq!(partition.append(late), out_of_order(0, late));
        assert_eq!(partition.append(batch(2, 0, 1)), Ok(SequenceCheck::New));
        let old = AppendError::InvalidProducerEpoch {
            producer_id: ID,
            current: ProducerEpoch(2),
            found: ProducerEpoch(1),
        };
        // Its old batches are no duplicates any more either.
        assert_eq!(partition.append(batch(1, 0, 5)), Err(old.clone()));
        assert_eq!(partition.append(batch(1, 5, 1)), Err(old));
    }

    #[test]
    fn sequences_wrap_past_the_largest() {
        let mut partition = Partition::appended(&[batch(0, i32::MAX - 9, 10), batch(0, 0, 3)]);
        // Inside of a batch: MAX - 1, MAX, 0, 1.
        let mut inside = Partition::appended(&[batch(0, i32::MAX - 1, 4)]);
        assert_eq!(inside.append(batch(0, 2, 1)), Ok(SequenceCheck::New));
        assert_eq!(
            inside.append(batch(0, i32::MAX - 1, 4)),
            Ok(SequenceCheck::Duplicate {
                base_offset: Offset(0),
                last_offset: Offset(3),
                timestamp: Timestamp(1_000)
            })
        );
        let gap = batch(0, 1, 1);
        assert_eq!(partition.append(gap), out_of_order(3, gap));
        let too_early = batch(0, 0, 1);
        let mut before = Partition::appended(&[batch(0, i32::MAX - 5, 4)]);
        assert_eq!(before.append(too_early), out_of_order(i32::MAX - 1, too_early));
    }

    #[test]
    fn the_last_five_batches_are_recognised() {
        let batches: Vec<_> = (0..7).map(|n| batch(0, n * 2, 2)).collect();
        let mut partition = Partition::appended(&batches);
        for (n, header) in batches.iter().enumerate() {
            let base = crate::units::u64_of(n * 2);
            let expected = if n < 2 {
                out_of_order(14, *header)
            } else {
                Ok(SequenceCheck::Duplicate {
                    base_offset: Offset(base),
                    last_offset: Offset(base + 1),
                    timestamp: Timestamp(1_000),
                })
            };
            assert_eq!(partition.append(*header), expected, "batch {n}");
        }
        // The same first sequence with another last one is no duplicate.
        let longer = batch(0, 12, 3);
        assert_eq!(partition.append(longer), out_of_order(14, longer));
    }

    #[test]
    fn a_batch_reordered_before_the_first_one_is_refused() {
        // Sent as 0, 1; the network delivers 1 first. Kafka and we take it, since the producer is
        // unknown; then 0 is out of order, and its sender starts a new epoch.
        let mut partition = Partition::appended(&[batch(0, 1, 1)]);
        let first = batch(0, 0, 1);
        assert_eq!(partition.append(first), out_of_order(2, first));
    }

    #[test]
    fn transactions_of_clients_are_refused() {
        let mut partition = Partition::default();
        assert!(is_txn_error(&partition.append(transactional(0, 0))));
        let unnamed = BatchHeader { producer_id: ProducerId::NONE, ..transactional(0, 0) };
        assert!(is_txn_error(&partition.append(unnamed)));
        assert!(partition.producers.is_empty());
        // The epoch comes first.
        partition.replay(batch(3, 0, 1));
        let old = partition.append(transactional(2, 0));
        assert!(matches!(old, Err(AppendError::InvalidProducerEpoch { .. })));
    }

    #[test]
    fn a_replayed_transaction_ends_with_its_marker() {
        let mut partition = Partition::default();
        partition.replay(transactional(0, 0));
        partition.replay(transactional(0, 1));
        assert!(is_txn_error(&partition.append(batch(0, 2, 1))));
        // A batch that is sent again is still recognised.
        let again = partition.append(transactional(0, 1));
        assert!(matches!(again, Ok(SequenceCheck::Duplicate { base_offset: Offset(1), .. })));
        partition.producers.expire(Timestamp(i64::MAX), 0);
        assert_eq!(partition.producers.len(), 1, "an open transaction is not forgotten");

        let compacted = BatchHeader { record_count: 0, ..marker(1) };
        partition.replay(compacted);
        assert!(is_txn_error(&partition.append(batch(0, 2, 1))));
        // Transaction version 2: the marker raises the epoch, so that no batch is remembered.
        partition.replay(marker(1));
        assert_eq!(partition.producers.last_sequence(ID), Some((ProducerEpoch(1), SEQUENCE_NONE)));
        let late = batch(1, 2, 1);
        assert_eq!(partition.append(late), out_of_order(0, late));
        assert_eq!(partition.append(batch(1, 0, 1)), Ok(SequenceCheck::New));
    }

    #[test]
    fn silent_producers_expire_by_the_time_of_their_last_append() {
        let expired = |now, expiration_ms| {
            let mut partition = Partition::appended(&[batch(0, 0, 1)]);
            partition.producers.expire(Timestamp(now), expiration_ms);
            partition.producers.is_empty()
        };
        // The time of the records, which is 1,000, counts for nothing.
        assert!(!expired(5_099, 100));
        assert!(expired(5_100, 100));
        assert!(!expired(i64::MIN, 100));
        assert!(!expired(i64::MAX, u64::MAX));
    }

    #[test]
    fn the_number_of_producers_is_bounded() {
        let mut partition = Partition::default();
        let of = |id| BatchHeader { producer_id: ProducerId(id), ..batch(0, 0, 1) };
        let limit = i64::try_from(PRODUCERS_MAX).expect("a small number");
        for id in 0..limit {
            partition.replay(of(id));
        }
        let refused = partition.append(of(limit));
        assert_eq!(refused, Err(AppendError::TooManyProducers { limit: PRODUCERS_MAX }));
        let known = BatchHeader { producer_id: ProducerId(0), ..batch(0, 1, 1) };
        assert_eq!(partition.append(known), Ok(SequenceCheck::New), "known ones go on");

        // A replay takes it, and forgets those that wrote longest ago.
        partition.replay(of(limit));
        assert_eq!(partition.producers.forgotten(), 12_500);
        assert_eq!(partition.producers.len(), 87_501);
        assert!(partition.producers.is_known(ProducerId(0)));
        assert!(!partition.producers.is_known(ProducerId(1)));
        assert!(partition.producers.is_known(ProducerId(limit - 1)));
    }

    #[test]
    fn offsets_that_make_no_sense_change_nothing() {
        let mut producers = Producers::default();
        producers.update(&BatchHeader { base_offset: -1, ..batch(0, 0, 1) }, NOW);
        producers.update(&BatchHeader { last_offset_delta: -1, ..batch(0, 0, 1) }, NOW);
        producers.update(&BatchHeader { base_offset: i64::MAX, ..batch(0, 0, 2) }, NOW);
        assert!(producers.is_empty());
    }
}
