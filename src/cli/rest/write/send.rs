//! Sends the batches of a request, each once, and waits until all are acknowledged.
//!
//! Nothing is resent, because a batch without a response may be stored and has no sequence number.
//! The HTTP client decides on a retry, which may duplicate records but loses none. In a cluster,
//! [`super::resend`] retries safely as long as the port has a producer id.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use super::batches::Batch;
use super::memory::{Counted, Memory};
use crate::client::{
    Acks, Asker, Client, ClientError, Produced, SentBatch, Target, TopicPartition, timestamp,
};
use crate::format::batch::{BatchHeader, encode_in_place};
use crate::rest::error::RestError;
use crate::units::{ProducerEpoch, ProducerId, Sequence};

/// The longest wait for progress from the broker. Telegraf waits 5 s for a response.
pub const BROKER_WAIT_MAX: Duration = Duration::from_secs(4);

/// The timeout inside a Produce request. It is long, since many batches may be queued before one.
const PRODUCE_TIMEOUT_MS: i32 = 60_000;

/// The most batches in flight, which is the number that a connection accepts without blocking.
const IN_FLIGHT_MAX: usize = 64;

/// A batch that is acknowledged.
#[derive(Clone, Copy)]
pub struct Stored {
    pub partition: i32,
    pub records: i32,
    pub base_offset: i64,
    /// The broker's timestamp for the batch; -1 unless the topic uses LogAppendTime.
    pub log_append_time: i64,
}

/// A batch that is ready to be sent. Its bytes stay charged to the budget while any clone exists.
#[derive(Clone)]
pub struct Outgoing {
    partition: i32,
    records: i32,
    bytes: Bytes,
}

impl Outgoing {
    pub fn new(batch: Batch, memory: Arc<Memory>) -> Outgoing {
        let bytes = Bytes::from_owner(Counted { bytes: batch.bytes, _reservation: memory });
        Outgoing { partition: batch.partition, records: batch.records, bytes }
    }

    /// Returns a copy of the batch without producer id, epoch and sequence number.
    pub fn without_producer(self) -> Outgoing {
        let mut bytes = self.bytes.to_vec();
        let header = BatchHeader {
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: Sequence(-1),
            ..BatchHeader::decode(&bytes).expect("the port has made the batch")
        };
        encode_in_place(&header, &mut bytes);
        Outgoing { bytes: bytes.into(), ..self }
    }
}

/// A batch that has been sent.
pub struct Sent {
    partition: i32,
    records: i32,
    request: SentBatch,
}

/// Waits until each partition has a leader that responds. This runs before any batch is sent, when
/// retries can't store duplicates.
pub async fn reach_leaders(
    client: &Client,
    topic: &str,
    batches: &[Batch],
) -> Result<(), RestError> {
    let indexes: BTreeSet<i32> = batches.iter().map(|batch| batch.partition).collect();
    let partitions: Vec<TopicPartition> =
        indexes.into_iter().map(|index| TopicPartition::new(topic, index)).collect();
    // The offsets don't matter, only that each leader responds without an error.
    let responses =
        client.lookup_offsets(&partitions, timestamp::EARLIEST, Asker::Consumer).await?;
    for (_, response) in responses {
        response?;
    }
    Ok(())
}

/// Stores the batches in their order. Each acknowledgement renews the deadline: a large body on a
/// slow disk would otherwise fail at every try, and leave more copies of its records each time.
pub async fn store(
    client: &Client,
    topic: &str,
    batches: Vec<Batch>,
    memory: Arc<Memory>,
    mut deadline: Instant,
) -> Result<Vec<Stored>, RestError> {
    let count = batches.len();
    let mut unsent = batches.into_iter();
    let mut sent = VecDeque::new();
    let mut stored: Vec<Stored> = Vec::with_capacity(count);
    while stored.len() < count {
        let step = async {
            let room = IN_FLIGHT_MAX - sent.len();
            for batch in unsent.by_ref().take(room) {
                let outgoing = Outgoing::new(batch, memory.clone());
                sent.push_back(send(client, topic, outgoing).await?);
            }
            let oldest = sent.pop_front().expect("a batch is unacknowledged");
            receive(oldest).await
        };
        match timeout_at(deadline, step).await {
            Ok(Ok(batch)) => stored.push(batch),
            Ok(Err(error)) => return Err(failure(error, count)),
            Err(_) => return Err(in_doubt(&timed_out().message)),
        }
        deadline = Instant::now() + BROKER_WAIT_MAX;
    }
    Ok(stored)
}

/// 503: the broker has not responded in time.
pub fn timed_out() -> RestError {
    RestError::unavailable(format!(
        "the broker has not answered within {} s",
        BROKER_WAIT_MAX.as_secs()
    ))
}

/// Sends a batch to its partition's leader.
pub async fn send(client: &Client, topic: &str, batch: Outgoing) -> Result<Sent, ClientError> {
    let Outgoing { partition, records, bytes } = batch;
    let to = Target { topic, partition, acks: Acks::All };
    let request = client.send_batch(to, bytes, PRODUCE_TIMEOUT_MS).await?;
    Ok(Sent { partition, records, request })
}

/// Waits for the acknowledgement of a batch.
pub async fn receive(sent: Sent) -> Result<Stored, ClientError> {
    let Sent { partition, records, request } = sent;
    let Produced { base_offset, log_append_time, .. } = request.acknowledged().await?;
    Ok(Stored { partition, records, base_offset, log_append_time })
}

/// Converts a failed Produce into an HTTP error. A 4xx promises that nothing is stored, which is
/// certain only for a request of one batch. Other requests get a 503; if the topic's settings have
/// changed, their retry gets the 4xx before any append.
pub fn failure(error: ClientError, batch_count: usize) -> RestError {
    let is_retriable = error.is_retriable();
    let refusal = RestError::from(error);
    let is_nothing_stored = batch_count == 1 && !is_retriable && refusal.status.is_client_error();
    if is_nothing_stored { refusal } else { in_doubt(&refusal.message) }
}

/// 503: some of the request's batches may be stored, and others not.
pub fn in_doubt(cause: &str) -> RestError {
    RestError::unavailable(format!("send the body again; some of it may be stored: {cause}"))
}
