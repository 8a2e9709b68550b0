//! Batches on their way: which partition a record goes to, how many requests are in flight, and
//! what happens when one of them fails.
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

use super::resume::RecordSet;
use super::waiting::Waiter;
use crate::cli::command::CommandError;
use crate::client::{
    Acks, Client, ClientError, Produced, ProducerIdentity, SentBatch, Target, UNACKNOWLEDGED_MAX,
    partition_of_key, timestamp,
};
use crate::format::batch::Codec;
use crate::format::record::{BatchBuilder, NewRecord};
use crate::units::{Sequence, u64_of};
use crate::wire::error::ErrorCode;

/// Where records go.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub topic: String,
    /// At least one.
    pub partitions: Vec<i32>,
    pub acks: Acks,
    pub codec: Codec,
}

/// The producing side of the command.
pub(super) struct Window {
    client: Client,
    waiter: Waiter,
    place: Place,
    batch_bytes: usize,
    identity: Option<ProducerIdentity>,
    /// For each of the place's partitions.
    slots: Vec<Slot>,
    /// Slot of records without a key, until its batch is sent.
    keyless: usize,
    in_flight: VecDeque<InFlight>,
    /// The records of each finished batch that is not acknowledged, by the batch's first record.
    unanswered: BTreeMap<u64, RecordSet>,
    /// The size of the largest record so far, before compression.
    record_bytes_max: usize,
    records: u64,
    bytes: u64,
    batches: u64,
    largest: usize,
}

struct Slot {
    open: BatchBuilder,
    /// The records of the open batch, by their numbers in the input.
    numbers: RecordSet,
    next: Sequence,
}

/// A finished batch, which is kept until it is acknowledged.
struct Batch {
    partition: i32,
    bytes: Bytes,
    records: u32,
    /// The number of its first record in the input.
    first: u64,
}

struct InFlight {
    batch: Batch,
    /// Whether no other batch of its partition may be sent before its response.
    is_alone: bool,
    sent: Result<SentBatch, ClientError>,
}

impl Window {
    /// Asks for a producer id, unless there are no responses to be had anyway.
    pub(super) async fn start(
        client: Client,
        mut waiter: Waiter,
        place: Place,
        batch_bytes: usize,
    ) -> Result<Window, CommandError> {
        if place.partitions.is_empty() {
            let text = format!("topic {} has no partitions", place.topic);
            return Err(CommandError::Usage(text));
        }
        let asking = &client;
        let ask =
            move || async move { asking.init_producer_id().await.map_err(CommandError::from) };
        let identity = match place.acks {
            Acks::None => None,
            Acks::Leader | Acks::All => match waiter.retry(Instant::now(), ask).await {
                Ok(identity) => Some(identity),
                Err(CommandError::Client(ClientError::Unsupported { .. })) => None,
                Err(error) => return Err(error),
            },
        };
        let codec = place.codec;
        let slot = |_: &i32| Slot {
            open: BatchBuilder::new(codec),
            numbers: RecordSet::default(),
            next: Sequence(0),
        };
        let slots = place.partitions.iter().map(slot).collect();
        // By chance, or a loop of short runs would fill one partition.
        let keyless = partition_of_key(uuid::Uuid::new_v4().as_bytes(), place.partitions.len());
        Ok(Window {
            client,
            waiter,
            place,
            batch_bytes,
            identity,
            slots,
            keyless,
            in_flight: VecDeque::new(),
            unanswered: BTreeMap::new(),
            record_bytes_max: 0,
            records: 0,
            bytes: 0,
            batches: 0,
            largest: 0,
        })
    }

    /// Records that the broker has acknowledged (or, without acks, that were sent).
    pub(super) fn records(&self) -> u64 {
        self.records
    }

    /// Bytes of their batches.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Their batches.
    pub(super) fn batches(&self) -> u64 {
        self.batches
    }

    /// Bytes of the largest batch that was sent.
    pub(super) fn largest(&self) -> usize {
        self.largest
    }

    /// Whether the record fills a batch, and is larger than all records before it.
    pub(super) fn is_largest_yet(&self, record: &NewRecord<'_>) -> bool {
        record.bytes_max() > self.batch_bytes.max(self.record_bytes_max)
    }

    /// The numbers of the records that were added and are not acknowledged, in any order.
    pub(super) fn unacknowledged(&self) -> Vec<Range<u64>> {
        let open = self.slots.iter().map(|slot| &slot.numbers);
        open.chain(self.unanswered.values()).flat_map(RecordSet::ranges).cloned().collect()
    }

    /// The count of the records that may have been sent and are not acknowledged.
    pub(super) fn records_in_doubt(&self) -> u64 {
        let ranges = self.unanswered.values().flat_map(RecordSet::ranges);
        ranges.map(|range| range.end - range.start).sum()
    }

    /// After a failure, learns which of the batches in flight were stored. It sends nothing.
    pub(super) async fn collect_responses(&mut self) {
        while let Some(InFlight { batch, sent, .. }) = self.in_flight.pop_front() {
            match self.outcome(&batch, sent).await {
                Ok(()) => self.count(&batch),
                // The others would wait as long, one after the other.
                Err(ClientError::Timeout { .. }) => return,
                Err(_) => {}
            }
        }
    }

    /// Adds a record to its partition's batch, and sends that first when it would become too large.
    /// `number` is the record's number in the input.
    pub(super) async fn push(
        &mut self,
        record: &NewRecord<'_>,
        number: u64,
    ) -> Result<(), CommandError> {
        let mut slot = self.slot_of(record.key);
        let open = &self.slots[slot].open;
        if open.count() > 0 && open.size() + record.bytes_max() > self.batch_bytes {
            self.send(slot).await?;
            slot = self.slot_of(record.key);
        }
        self.slots[slot].open.push(record);
        self.slots[slot].numbers.add(number..number + 1);
        self.record_bytes_max = self.record_bytes_max.max(record.bytes_max());
        Ok(())
    }

    fn slot_of(&self, key: Option<&[u8]>) -> usize {
        match key {
            Some(key) => partition_of_key(key, self.slots.len()),
            None => self.keyless,
        }
    }

    /// Sends what has been collected.
    pub(super) async fn flush(&mut self) -> Result<(), CommandError> {
        for slot in 0..self.slots.len() {
            if self.slots[slot].open.count() > 0 {
                self.send(slot).await?;
            }
        }
        Ok(())
    }

    /// Waits until all that was sent is acknowledged.
    pub(super) async fn await_responses(&mut self) -> Result<(), CommandError> {
        while let Some(oldest) = self.in_flight.pop_front() {
            self.await_response(oldest).await?;
        }
        Ok(())
    }

    /// Sends what has been collected and waits for all responses.
    pub(super) async fn finish(&mut self) -> Result<(), CommandError> {
        self.flush().await?;
        self.await_responses().await?;
        if self.place.acks == Acks::None {
            self.delivered().await?;
        }
        Ok(())
    }

    /// Without acks nothing tells whether a batch has left yet, and the end of the process would
    /// take it along. A broker answers what comes behind the batches on their connection after it
    /// has taken them, so one question for each partition is enough.
    async fn delivered(&self) -> Result<(), CommandError> {
        for partition in &self.place.partitions {
            self.client.list_offsets(&self.place.topic, *partition, timestamp::LATEST).await?;
        }
        Ok(())
    }

    async fn send(&mut self, slot: usize) -> Result<(), CommandError> {
        let in_flight_max = if self.identity.is_some() { UNACKNOWLEDGED_MAX } else { 1 };
        let partition = self.place.partitions[slot];
        let holds_back = |it: &InFlight| it.is_alone && it.batch.partition == partition;
        while self.in_flight.len() >= in_flight_max || self.in_flight.iter().any(holds_back) {
            let oldest = self.in_flight.pop_front().expect("at least one is under way");
            self.await_response(oldest).await?;
        }
        // A leader takes any sequence number from a producer that it doesn't know. If it refused
        // the first batch because it was still being elected, the second would take its place.
        let is_alone = self.slots[slot].next == Sequence(0) && self.client.has_several_brokers();
        let batch = self.close(slot);
        self.largest = self.largest.max(batch.bytes.len());
        if self.place.acks == Acks::None {
            return self.send_each(vec![batch], Instant::now()).await;
        }
        let to = Target { topic: &self.place.topic, partition, acks: self.place.acks };
        let sent = self.client.send_batch(to, batch.bytes.clone(), self.client.timeout_ms()).await;
        self.in_flight.push_back(InFlight { batch, is_alone, sent });
        Ok(())
    }

    /// Takes the slot's batch, with the next sequence numbers.
    fn close(&mut self, slot: usize) -> Batch {
        let own = &mut self.slots[slot];
        let mut builder = std::mem::replace(&mut own.open, BatchBuilder::new(self.place.codec));
        let records = u32::try_from(builder.count()).expect("a count is not negative");
        if let Some(identity) = self.identity {
            builder = builder.with_producer(identity.id, identity.epoch, own.next);
            own.next = own.next.plus(records);
        }
        let numbers = std::mem::take(&mut own.numbers);
        let first = numbers.ranges().first().expect("an empty batch is not sent").start;
        self.unanswered.insert(first, numbers);
        if slot == self.keyless {
            self.keyless = (slot + 1) % self.slots.len();
        }
        Batch {
            partition: self.place.partitions[slot],
            bytes: builder.build().freeze(),
            records,
            first,
        }
    }

    /// Waits for the oldest batch's response; see to it that it and those behind it get through.
    async fn await_response(&mut self, oldest: InFlight) -> Result<(), CommandError> {
        let since = Instant::now();
        match self.outcome(&oldest.batch, oldest.sent).await {
            Ok(()) => self.count(&oldest.batch),
            Err(error) if self.waiter.notice(&error) || error.is_retriable() => {
                let mut failed = vec![oldest.batch];
                if matches!(error, ClientError::Timeout { .. }) {
                    // The others would wait as long, one after the other.
                    failed.extend(self.in_flight.drain(..).map(|it| it.batch));
                }
                while let Some(InFlight { batch, sent, .. }) = self.in_flight.pop_front() {
                    match self.outcome(&batch, sent).await {
                        Ok(()) => self.count(&batch),
                        Err(error) if error.is_retriable() || is_gap(&error) => failed.push(batch),
                        Err(error) => return Err(error.into()),
                    }
                }
                self.send_each(failed, since).await?;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Sends batches one by one. The server has not been heard of `since` then.
    async fn send_each(
        &mut self,
        batches: Vec<Batch>,
        mut since: Instant,
    ) -> Result<(), CommandError> {
        for batch in batches {
            let client = &self.client;
            let bytes = &batch.bytes;
            let acks = self.place.acks;
            let to = Target { topic: &self.place.topic, partition: batch.partition, acks };
            let attempt = move || async move {
                stored(client.produce(to, bytes.clone()).await).map_err(CommandError::Client)
            };
            self.waiter.retry(since, attempt).await?;
            self.count(&batch);
            since = Instant::now();
        }
        Ok(())
    }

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

    fn count(&mut self, batch: &Batch) {
        self.records += u64::from(batch.records);
        self.bytes += u64_of(batch.bytes.len());
        self.batches += 1;
        self.unanswered.remove(&batch.first);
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
