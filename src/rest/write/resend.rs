//! Stores the batches of a request in a cluster, where a leader may stop or change meanwhile.
//!
//! The batches are an idempotent producer's, so those without an acknowledgement are sent again to
//! the next leader, which recognizes the ones that it has.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout_at};

use super::batches::Batch;
use super::memory::Memory;
use super::send::{self, BROKER_WAIT_MAX, Outgoing, Stored};
use crate::client::{Client, ClientError};
use crate::format::names::TopicName;
use crate::rest::error::RestError;
use crate::rest::producers::Producer;
use crate::wire::error::ErrorCode;

/// A partition remembers so many batches of a producer.
const UNACKNOWLEDGED_MAX: usize = 5;

/// Partitions of one request that are written at a time.
const PARTITIONS_AT_ONCE_MAX: usize = 64;

const RESEND_PAUSE: Duration = Duration::from_millis(50);

/// Stores the batches, those of each partition in their order.
pub async fn store(
    client: &Client,
    (topic, producer): (&TopicName, &mut Producer),
    batches: Vec<Batch>,
    memory: Memory,
) -> Result<Vec<Stored>, RestError> {
    let (count, memory) = (batches.len(), Arc::new(memory));
    let mut queues = BTreeMap::<i32, Queue>::new();
    for (place, mut batch) in batches.into_iter().enumerate() {
        producer.stamp(topic, batch.partition, &mut batch.bytes);
        let queue = queues.entry(batch.partition).or_default();
        queue.unacknowledged.push_back((place, Outgoing::new(batch, memory.clone())));
    }
    let writes = queues.into_values().map(|queue| queue.store(client, topic.as_str(), count));
    let mut writes = stream::iter(Vec::from_iter(writes)).buffer_unordered(PARTITIONS_AT_ONCE_MAX);
    let mut stored = BTreeMap::new();
    while let Some(of_partition) = writes.next().await {
        stored.extend(of_partition?);
    }
    Ok(stored.into_values().collect())
}

/// The batches of one partition, each with its place in the request.
#[derive(Default)]
struct Queue {
    unacknowledged: VecDeque<(usize, Outgoing)>,
    stored: Vec<(usize, Stored)>,
    /// The batches that are on their way, from the front of `unacknowledged`.
    sent: VecDeque<send::Sent>,
}

impl Queue {
    /// Each acknowledgement renews the deadline. `count` is the number of the request's batches.
    async fn store(
        mut self,
        client: &Client,
        topic: &str,
        count: usize,
    ) -> Result<Vec<(usize, Stored)>, RestError> {
        let (mut deadline, mut last_error) = (Instant::now() + BROKER_WAIT_MAX, None::<String>);
        while !self.unacknowledged.is_empty() {
            match timeout_at(deadline, self.store_next(client, topic)).await {
                Ok(Ok(())) => (deadline, last_error) = (Instant::now() + BROKER_WAIT_MAX, None),
                Ok(Err(error)) if is_change_of_leader(&error) && Instant::now() < deadline => {
                    last_error = Some(error.to_string());
                    self.sent.clear();
                    sleep(RESEND_PAUSE).await;
                    client.forget_leaders();
                }
                Ok(Err(error)) if last_error.is_none() => return Err(send::failure(error, count)),
                // The try before may have stored the batch.
                Ok(Err(error)) => return Err(send::in_doubt(&error.to_string())),
                Err(_) => {
                    let cause = last_error.unwrap_or_else(|| send::timed_out().message);
                    return Err(send::in_doubt(&cause));
                }
            }
        }
        Ok(self.stored)
    }

    async fn store_next(&mut self, client: &Client, topic: &str) -> Result<(), ClientError> {
        // A partition that doesn't know the producer takes any sequence number. It could refuse the
        // first batch and take the second, so the first goes alone.
        let window = if self.stored.is_empty() { 1 } else { UNACKNOWLEDGED_MAX };
        while self.sent.len() < window.min(self.unacknowledged.len()) {
            let batch = self.unacknowledged[self.sent.len()].1.clone();
            self.sent.push_back(send::send(client, topic, batch).await?);
        }
        let stored = send::receive(self.sent.pop_front().expect("a batch has been sent")).await?;
        let (place, _) = self.unacknowledged.pop_front().expect("the batch was unacknowledged");
        self.stored.push((place, stored));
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
