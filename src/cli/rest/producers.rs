//! A pool of idempotent producers for writes in a cluster. They let the port resend a batch after a
//! leader change without storing it twice.
//!
//! Each write request borrows one producer. Partitions remember every producer id for a day, so the
//! ids are reused: their number is the peak number of concurrent writes.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::client::ProducerIdentity;
use crate::format::batch::{self, BatchHeader};
use crate::format::names::TopicName;
use crate::units::{ProducerEpoch, Sequence};

/// The most partitions whose sequence numbers an idle producer keeps. With more, it starts a new
/// epoch.
const SEQUENCES_KEPT_MAX: usize = 128;

/// The longest time that a write waits for a producer id, which may have to come from a controller.
const ID_WAIT_MAX: Duration = Duration::from_secs(2);

/// The backoff after a failed request for a producer id. Meanwhile writes get no new id.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// The pool of idle producers. It holds at most one for each HTTP connection.
#[derive(Default)]
pub(super) struct Producers(Mutex<Pool>);

#[derive(Default)]
struct Pool {
    idle: Vec<Producer>,
    /// The time of the last request for a producer id, if that request failed.
    last_failure: Option<Instant>,
}

/// A producer id, its epoch, and the next sequence number of each partition in that epoch.
pub(super) struct Producer {
    identity: ProducerIdentity,
    sequences: HashMap<(TopicName, i32), Sequence>,
}

impl Producers {
    /// Takes an idle producer, or creates one with the id from `new_id`. Returns `None` if no id
    /// arrives in time.
    pub async fn take(
        &self,
        new_id: impl Future<Output = Option<ProducerIdentity>>,
    ) -> Option<Producer> {
        let idle = self.pool().idle.pop();
        if idle.is_some() {
            return idle;
        }
        let last_failure = self.pool().last_failure;
        if last_failure.is_some_and(|time| time.elapsed() < ASK_AGAIN_AFTER) {
            return None;
        }

        let Ok(Some(identity)) = tokio::time::timeout(ID_WAIT_MAX, new_id).await else {
            self.pool().last_failure = Some(Instant::now());
            return None;
        };
        self.pool().last_failure = None;
        Some(Producer { identity, sequences: HashMap::new() })
    }

    /// Returns a producer to the pool. Unless all its batches were acknowledged, its sequence
    /// numbers are unknown. A new epoch then resets them, and fences batches that are still in
    /// flight.
    pub fn give_back(&self, mut producer: Producer, is_acknowledged: bool) {
        if !is_acknowledged || SEQUENCES_KEPT_MAX < producer.sequences.len() {
            // A producer that has used up its epochs is dropped.
            let Some(epoch) = producer.identity.epoch.0.checked_add(1) else { return };
            producer.identity.epoch = ProducerEpoch(epoch);
            producer.sequences = HashMap::new();
        }
        self.pool().idle.push(producer);
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Producer {
    /// Writes the producer id, the epoch and the partition's next sequence number into a batch.
    pub fn stamp(&mut self, topic: &TopicName, partition: i32, bytes: &mut [u8]) {
        let next = self.sequences.entry((topic.clone(), partition)).or_insert(Sequence(0));
        let header = BatchHeader {
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            base_sequence: *next,
            ..BatchHeader::decode(bytes).expect("the port has made the batch")
        };
        *next = header.sequence_at(header.record_count);
        batch::encode_in_place(&header, bytes);
    }
}
