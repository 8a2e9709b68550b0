//! Stores the batches of a request in a cluster, where a leader may stop or change meanwhile.
//!
//! The batches carry a producer id and sequence numbers. So unacknowledged batches are resent to
//! the next leader, which recognizes duplicates.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::batches::Batch;
use super::memory::Memory;
use super::send::{self, BROKER_WAIT_MAX, Outgoing, Stored};
use crate::client::{Client, ClientError, UNACKNOWLEDGED_MAX};
use crate::format::names::TopicName;
use crate::rest::error::RestError;
use crate::rest::producers::Producer;
use crate::wire::error::ErrorCode;

/// The most partitions that one request writes concurrently.
const PARTITIONS_AT_ONCE_MAX: usize = 64;

const RESEND_PAUSE: Duration = Duration::from_millis(50);

/// Stores the batches, and keeps their order within each partition.
pub async fn store(
    client: &Client,
    topic: &TopicName,
    producer: &mut Producer,
    batches: Vec<Batch>,
    memory: Arc<Memory>,
) -> Result<Vec<Stored>, RestError> {
    let batch_count = batches.len();
    let mut queues = BTreeMap::<i32, Queue>::new();
    for (index, mut batch) in batches.into_iter().enumerate() {
        producer.stamp(topic, batch.partition, &mut batch.bytes);
        let queue = queues.entry(batch.partition).or_default();
        queue.unacknowledged.push_back((index, Outgoing::new(batch, memory.clone())));
    }
    let deadline = watch::Sender::new(Instant::now() + BROKER_WAIT_MAX);
    let progress = Progress { batch_count, deadline };
    let writes: Vec<_> =
        queues.into_values().map(|queue| queue.store(client, topic.as_str(), &progress)).collect();
    let mut writes = stream::iter(writes).buffer_unordered(PARTITIONS_AT_ONCE_MAX);

    // The map by index restores the order that the batches have in the request.
    let mut stored = BTreeMap::new();
    while let Some(stored_in_partition) = writes.next().await {
        stored.extend(stored_in_partition?);
    }
    Ok(stored.into_values().collect())
}

/// The batches of one partition, each with its index in the request.
#[derive(Default)]
struct Queue {
    unacknowledged: VecDeque<(usize, Outgoing)>,
    stored: Vec<(usize, Stored)>,
    /// The batches in flight. They are the first ones of `unacknowledged`.
    sent: VecDeque<send::Sent>,
    /// Whether the partition has no room for another producer. Its batches then go without a
    /// producer id, and each is sent once.
    omits_producer_id: bool,
}

/// The state that the partitions of one request share.
struct Progress {
    /// The number of the request's batches.
    batch_count: usize,
    /// The request's deadline, which an acknowledgement for any partition renews. Partitions share
    /// connections whose responses come in order, so the last partition waits for all others.
    deadline: watch::Sender<Instant>,
}

impl Progress {
    fn deadline(&self) -> Instant {
        *self.deadline.borrow()
    }

    /// Waits until the deadline passes without having been renewed.
    async fn stalled(&self) {
        while Instant::now() < self.deadline() {
            sleep_until(self.deadline()).await;
        }
    }
}

impl Queue {
    /// Stores the partition's batches, and resends them after a change of leader.
    async fn store(
        mut self,
        client: &Client,
        topic: &str,
        progress: &Progress,
    ) -> Result<Vec<(usize, Stored)>, RestError> {
        // This is the cause of the last failure, as long as the oldest batch is being resent.
        let mut last_error: Option<String> = None;
        while !self.unacknowledged.is_empty() {
            let outcome = tokio::select! {
                biased;
                outcome = self.store_next(client, topic) => outcome,
                () = progress.stalled() => {
                    let cause = last_error.unwrap_or_else(|| send::timed_out().message);
                    return Err(send::in_doubt(&cause));
                }
            };
            let Err(error) = outcome else {
                progress.deadline.send_replace(Instant::now() + BROKER_WAIT_MAX);
                last_error = None;
                continue;
            };

            let may_resend = !self.omits_producer_id && Instant::now() < progress.deadline();
            let is_first_try = self.stored.is_empty() && last_error.is_none();
            let is_producer_refused = error.code() == Some(ErrorCode::PolicyViolation);
            if may_resend && is_first_try && is_producer_refused {
                self.omits_producer_id = true;
            } else if may_resend && is_change_of_leader(&error) {
                last_error = Some(error.to_string());
                self.sent.clear();
                sleep(RESEND_PAUSE).await;
                client.forget_leaders();
            } else if last_error.is_none() {
                return Err(send::failure(error, progress.batch_count));
            } else {
                // An earlier try may have stored the batch.
                return Err(send::in_doubt(&error.to_string()));
            }
        }
        Ok(self.stored)
    }

    /// Sends as many batches as may be in flight, and waits for the oldest one's acknowledgement.
    async fn store_next(&mut self, client: &Client, topic: &str) -> Result<(), ClientError> {
        // A partition that doesn't know the producer takes any sequence number. It could refuse the
        // first batch and take the second, so the first goes alone.
        let window =
            if self.stored.is_empty() || self.omits_producer_id { 1 } else { UNACKNOWLEDGED_MAX };
        while self.sent.len() < window.min(self.unacknowledged.len()) {
            let (_, first_unsent) = &self.unacknowledged[self.sent.len()];
            let mut batch = first_unsent.clone();
            if self.omits_producer_id {
                batch = batch.without_producer();
            }
            let sent = send::send(client, topic, batch).await?;
            self.sent.push_back(sent);
        }

        let oldest = self.sent.pop_front().expect("a batch has been sent");
        let stored = send::receive(oldest).await?;
        let (index, _) = self.unacknowledged.pop_front().expect("the batch was unacknowledged");
        self.stored.push((index, stored));
        Ok(())
    }
}

fn is_change_of_leader(error: &ClientError) -> bool {
    match error {
        ClientError::Connect { .. } | ClientError::Lost { .. } | ClientError::NoLeader { .. } => {
            true
        }
        _ => matches!(
            error.code(),
            Some(ErrorCode::NotLeaderOrFollower | ErrorCode::LeaderNotAvailable)
        ),
    }
}
