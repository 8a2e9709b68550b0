//! The send window: assigns records to partitions, limits the batches in flight, and resends those
//! that fail.
//!
//! With a producer id (every Kafka gives one) up to [`UNACKNOWLEDGED_MAX`] batches are in flight.
//! After a retriable error nothing new is sent until all responses have arrived; then the failed
//! batches are resent one by one, in their order. Sequence numbers let the broker recognize a batch
//! that it has already, so nothing is stored twice or out of order. Without an id one batch is in
//! flight at a time.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use tokio::time::Instant;

use super::forecast::Forecast;
use super::resume::RecordSet;
use super::waiting::Waiter;
use crate::cli::command::CommandError;
use crate::client::{
    Acks, Asker, Client, ClientError, Produced, ProducerIdentity, SentBatch, Target,
    TopicPartition, UNACKNOWLEDGED_MAX, partition_of_key, timestamp,
};
use crate::format::batch::Codec;
use crate::format::record::{BatchBuilder, NewRecord};
use crate::units::{Sequence, Timestamp, u64_of};
use crate::wire::error::ErrorCode;

/// The topic and the partitions that records go to, with the settings of their batches.
#[derive(Clone, Debug)]
pub(super) struct Destination {
    pub topic: String,
    /// The partitions to write to. [`Window::start`] refuses an empty list.
    pub partitions: Vec<i32>,
    pub acks: Acks,
    pub codec: Codec,
}

/// Collects records into batches, and keeps each batch until it is acknowledged.
pub(super) struct Window {
    client: Client,
    waiter: Waiter,
    destination: Destination,
    batch_bytes: usize,
    identity: Option<ProducerIdentity>,
    /// One slot for each of the destination's partitions, in the same order.
    slots: Vec<Slot>,
    /// The index of the slot for records without a key. It moves on when that slot's batch is sent.
    keyless_slot: usize,
    in_flight: VecDeque<InFlight>,
    /// The records of each finished batch that is not acknowledged, by the batch's first record.
    unacknowledged_batches: BTreeMap<u64, RecordSet>,
    /// The size of the largest record so far, before compression.
    record_bytes_max: usize,
    records: u64,
    bytes: u64,
    batches: u64,
    largest_batch_bytes: usize,
}

/// The state of one partition.
struct Slot {
    /// The batch that is being filled.
    open: BatchBuilder,
    /// The records of the open batch, by their numbers in the input.
    numbers: RecordSet,
    next_sequence: Sequence,
}

/// A finished batch, which is kept until it is acknowledged.
struct Batch {
    partition: i32,
    bytes: Bytes,
    records: u32,
    /// The number of its first record in the input.
    first_record: u64,
}

struct InFlight {
    batch: Batch,
    /// Whether no other batch of its partition may be sent before its response.
    is_alone: bool,
    sent: Result<SentBatch, ClientError>,
}

impl Window {
    /// Creates a window. Asks for a producer id, unless `acks=0` leaves batches unacknowledged.
    pub(super) async fn start(
        client: Client,
        mut waiter: Waiter,
        destination: Destination,
        batch_bytes: usize,
    ) -> Result<Window, CommandError> {
        if destination.partitions.is_empty() {
            let text = format!("topic {} has no partitions", destination.topic);
            return Err(CommandError::Usage(text));
        }
        let client_ref = &client;
        let request_id =
            move || async move { client_ref.init_producer_id().await.map_err(CommandError::from) };
        let identity = match destination.acks {
            Acks::None => None,
            Acks::Leader | Acks::All => match waiter.retry(Instant::now(), request_id).await {
                Ok(identity) => Some(identity),
                Err(CommandError::Client(ClientError::Unsupported { .. })) => None,
                Err(error) => return Err(error),
            },
        };
        let codec = destination.codec;
        let slot = |_: &i32| Slot {
            open: BatchBuilder::new(codec),
            numbers: RecordSet::default(),
            next_sequence: Sequence(0),
        };
        let slots = destination.partitions.iter().map(slot).collect();
        // The first slot is random. Otherwise many short runs would all fill the same partition.
        let keyless_slot =
            partition_of_key(uuid::Uuid::new_v4().as_bytes(), destination.partitions.len());
        Ok(Window {
            client,
            waiter,
            destination,
            batch_bytes,
            identity,
            slots,
            keyless_slot,
            in_flight: VecDeque::new(),
            unacknowledged_batches: BTreeMap::new(),
            record_bytes_max: 0,
            records: 0,
            bytes: 0,
            batches: 0,
            largest_batch_bytes: 0,
        })
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns a forecast for this window's batches. Call this before the first record is added.
    pub(super) fn forecast(&self, cutoff: Timestamp) -> Forecast {
        Forecast::new(cutoff, self.slots.len(), self.keyless_slot, self.batch_bytes)
    }

    /// Returns the slots whose partitions have a record of this time or later.
    pub(super) async fn slots_with_records_since(
        &mut self,
        time: Timestamp,
    ) -> Result<Vec<usize>, CommandError> {
        let Destination { topic, partitions, .. } = &self.destination;
        let wanted: Vec<_> =
            partitions.iter().map(|index| TopicPartition::new(topic, *index)).collect();
        let client = &self.client;
        let wanted = &wanted;
        let attempt = move || async move {
            Ok(client.lookup_offsets(wanted, time.0, Asker::Consumer).await?)
        };
        let lookups = self.waiter.retry(Instant::now(), attempt).await?;
        let has_record =
            |slot: &usize| lookups[*slot].1.as_ref().is_ok_and(|found| 0 <= found.offset);
        Ok((0..lookups.len()).filter(has_record).collect())
    }

    /// The number of acknowledged records. With `acks=0`, a record counts once it is sent.
    pub(super) fn records(&self) -> u64 {
        self.records
    }

    /// The total size of the acknowledged batches.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of acknowledged batches.
    pub(super) fn batches(&self) -> u64 {
        self.batches
    }

    /// The size of the largest batch that was sent.
    pub(super) fn largest_batch_bytes(&self) -> usize {
        self.largest_batch_bytes
    }

    /// Whether the record fills a batch, and is larger than all records before it.
    pub(super) fn is_largest_yet(&self, record: &NewRecord<'_>) -> bool {
        record.bytes_max() > self.batch_bytes.max(self.record_bytes_max)
    }

    /// The numbers of the records that were added and are not acknowledged, in any order.
    pub(super) fn unacknowledged(&self) -> Vec<Range<u64>> {
        let open = self.slots.iter().map(|slot| &slot.numbers);
        open.chain(self.unacknowledged_batches.values())
            .flat_map(RecordSet::ranges)
            .cloned()
            .collect()
    }

    /// The count of the records that may have been sent and are not acknowledged.
    pub(super) fn records_in_doubt(&self) -> u64 {
        let ranges = self.unacknowledged_batches.values().flat_map(RecordSet::ranges);
        ranges.map(|range| range.end - range.start).sum()
    }

    /// After a failure, learns which of the batches in flight were stored. It sends nothing.
    pub(super) async fn collect_responses(&mut self) {
        while let Some(InFlight { batch, sent, .. }) = self.in_flight.pop_front() {
            match self.outcome(&batch, sent).await {
                Ok(()) => self.record_acknowledged(&batch),
                // Each of the remaining batches would wait for a timeout of its own.
                Err(ClientError::Timeout { .. }) => return,
                Err(_) => {}
            }
        }
    }

    /// Adds a record to its partition's batch. A batch without room for the record is sent first.
    /// `number` is the record's number in the input. `pinned_slot` overrides the choice of a slot.
    pub(super) async fn push(
        &mut self,
        record: &NewRecord<'_>,
        number: u64,
        pinned_slot: Option<usize>,
    ) -> Result<(), CommandError> {
        let mut slot = pinned_slot.unwrap_or_else(|| self.slot_of(record.key));
        let open = &self.slots[slot].open;
        if open.count() > 0 && open.size() + record.bytes_max() > self.batch_bytes {
            self.send(slot).await?;
            // Sending may have moved the slot for records without a key.
            slot = pinned_slot.unwrap_or_else(|| self.slot_of(record.key));
        }
        self.slots[slot].open.push(record);
        self.slots[slot].numbers.add(number..number + 1);
        self.record_bytes_max = self.record_bytes_max.max(record.bytes_max());
        Ok(())
    }

    fn slot_of(&self, key: Option<&[u8]>) -> usize {
        match key {
            Some(key) => partition_of_key(key, self.slots.len()),
            None => self.keyless_slot,
        }
    }

    /// Sends all open batches.
    pub(super) async fn flush(&mut self) -> Result<(), CommandError> {
        for slot in 0..self.slots.len() {
            if self.slots[slot].open.count() > 0 {
                self.send(slot).await?;
            }
        }
        Ok(())
    }

    /// Waits until all batches in flight are acknowledged.
    pub(super) async fn await_responses(&mut self) -> Result<(), CommandError> {
        while let Some(oldest) = self.in_flight.pop_front() {
            self.await_response(oldest).await?;
        }
        Ok(())
    }

    /// Sends all open batches, and waits for all responses.
    pub(super) async fn finish(&mut self) -> Result<(), CommandError> {
        self.flush().await?;
        self.await_responses().await?;
        if self.destination.acks == Acks::None {
            self.await_delivery().await?;
        }
        Ok(())
    }

    /// Waits until the brokers have received the batches that were sent with `acks=0`. A batch that
    /// is still in this process would be lost when the process ends.
    ///
    /// A broker handles a connection's requests in order. So its response to one later request for
    /// each partition shows that it has taken the batches.
    async fn await_delivery(&self) -> Result<(), CommandError> {
        for partition in &self.destination.partitions {
            self.client
                .list_offsets(&self.destination.topic, *partition, timestamp::LATEST)
                .await?;
        }
        Ok(())
    }

    /// Sends the slot's open batch, after waiting for room in the window.
    async fn send(&mut self, slot: usize) -> Result<(), CommandError> {
        let in_flight_max = if self.identity.is_some() { UNACKNOWLEDGED_MAX } else { 1 };
        let partition = self.destination.partitions[slot];
        let blocks_partition = |sent: &InFlight| sent.is_alone && sent.batch.partition == partition;
        while self.in_flight.len() >= in_flight_max || self.in_flight.iter().any(blocks_partition) {
            let oldest = self.in_flight.pop_front().expect("at least one is under way");
            self.await_response(oldest).await?;
        }
        // A leader takes any sequence number from a producer that it doesn't know. If it refused
        // the first batch because it was still being elected, the second would take its place.
        let is_first_batch = self.slots[slot].next_sequence == Sequence(0);
        let is_alone = is_first_batch && self.client.has_several_brokers();
        let batch = self.close(slot);
        self.largest_batch_bytes = self.largest_batch_bytes.max(batch.bytes.len());
        if self.destination.acks == Acks::None {
            return self.send_each(vec![batch], Instant::now()).await;
        }
        let to = Target { topic: &self.destination.topic, partition, acks: self.destination.acks };
        let sent = self.client.send_batch(to, batch.bytes.clone(), self.client.timeout_ms()).await;
        self.in_flight.push_back(InFlight { batch, is_alone, sent });
        Ok(())
    }

    /// Finishes the slot's open batch, and gives it the partition's next sequence numbers.
    fn close(&mut self, slot_index: usize) -> Batch {
        let slot = &mut self.slots[slot_index];
        let mut builder =
            std::mem::replace(&mut slot.open, BatchBuilder::new(self.destination.codec));
        let records = u32::try_from(builder.count()).expect("a count is not negative");
        if let Some(identity) = self.identity {
            builder = builder.with_producer(identity.id, identity.epoch, slot.next_sequence);
            slot.next_sequence = slot.next_sequence.plus(records);
        }

        let numbers = std::mem::take(&mut slot.numbers);
        let first_record = numbers.ranges().first().expect("an empty batch is not sent").start;
        self.unacknowledged_batches.insert(first_record, numbers);
        if slot_index == self.keyless_slot {
            self.keyless_slot = (slot_index + 1) % self.slots.len();
        }
        Batch {
            partition: self.destination.partitions[slot_index],
            bytes: builder.build().freeze(),
            records,
            first_record,
        }
    }

    /// Waits for the oldest batch's response. After a retriable error, this also waits for all
    /// later batches in flight, and resends those that have failed.
    async fn await_response(&mut self, oldest: InFlight) -> Result<(), CommandError> {
        let since = Instant::now();
        let Err(error) = self.outcome(&oldest.batch, oldest.sent).await else {
            self.record_acknowledged(&oldest.batch);
            return Ok(());
        };
        let is_outage = self.waiter.notice_outage(&error);
        if !is_outage && !error.is_retriable() {
            return Err(error.into());
        }

        let mut failed = vec![oldest.batch];
        if matches!(error, ClientError::Timeout { .. }) {
            // Each of the remaining batches would wait for a timeout of its own.
            failed.extend(self.in_flight.drain(..).map(|in_flight| in_flight.batch));
        }
        while let Some(InFlight { batch, sent, .. }) = self.in_flight.pop_front() {
            match self.outcome(&batch, sent).await {
                Ok(()) => self.record_acknowledged(&batch),
                Err(error) if error.is_retriable() || is_gap(&error) => failed.push(batch),
                Err(error) => return Err(error.into()),
            }
        }
        self.send_each(failed, since).await
    }

    /// Sends batches one at a time, with retries. `--wait` counts from `since` for the first batch,
    /// and from the previous success for each later one.
    async fn send_each(
        &mut self,
        batches: Vec<Batch>,
        mut since: Instant,
    ) -> Result<(), CommandError> {
        for batch in batches {
            let client = &self.client;
            let bytes = &batch.bytes;
            let acks = self.destination.acks;
            let to = Target { topic: &self.destination.topic, partition: batch.partition, acks };
            let attempt = move || async move {
                stored(client.produce(to, bytes.clone()).await).map_err(CommandError::Client)
            };
            self.waiter.retry(since, attempt).await?;
            self.record_acknowledged(&batch);
            since = Instant::now();
        }
        Ok(())
    }

    /// Waits for a batch's acknowledgement, up to the client's timeout.
    async fn outcome(
        &self,
        batch: &Batch,
        sent: Result<SentBatch, ClientError>,
    ) -> Result<(), ClientError> {
        let sent = sent?;
        let connection = sent.connection.clone();
        let timeout = self.client.options().timeout;
        match tokio::time::timeout(timeout, sent.acknowledged()).await {
            Ok(response) => stored(response),
            Err(_) => {
                let what = format!("producing to partition {}", batch.partition);
                let last = format!("{} doesn't answer", connection.address());
                Err(ClientError::Timeout { what, after: timeout, last })
            }
        }
    }

    fn record_acknowledged(&mut self, batch: &Batch) {
        self.records += u64::from(batch.records);
        self.bytes += u64_of(batch.bytes.len());
        self.batches += 1;
        self.unacknowledged_batches.remove(&batch.first_record);
    }
}

/// Succeeds if the broker has the batch, which includes a duplicate of an earlier try.
fn stored(response: Result<Produced, ClientError>) -> Result<(), ClientError> {
    match response {
        Err(error) if error.code() == Some(ErrorCode::DuplicateSequenceNumber) => Ok(()),
        other => other.map(drop),
    }
}

/// Whether a batch was refused only because one before it is missing.
fn is_gap(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::OutOfOrderSequenceNumber)
}
