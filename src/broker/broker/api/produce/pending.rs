//! Waits for a request's batches, on the shard of their partitions. A batch is *due* when its
//! response may leave.
//!
//! A request waits for one batch at a time. Small batches share a journal record, so when the first
//! one wakes the request, all of them are usually due.
//!
//! After a timeout the client sends a batch again, although the first copy is stored in the end. So
//! the request's timeout ends only the wait for followers, as in Kafka. The wait for the disk ends
//! when the disk has stalled, and never before the timeout.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use smallvec::SmallVec;
use tokio::sync::oneshot;
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::responses::{failed, timed_out};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::shard::{HighWatermarkWait, StoredWait, Watchdog};
use crate::wire::error::ErrorCode;
use crate::wire::produce::PartitionResponse;

/// The pending batches of a request. Many clients send only one, which needs no allocation.
pub type Pendings = SmallVec<Pending, 1>;

/// The limit on a request's wait.
#[derive(Clone, Copy)]
pub struct WaitLimit {
    /// The limits count from the request's arrival, because the responses before it may have waited
    /// for the same shard.
    pub arrival: Instant,
    /// The timeout in the request.
    pub timeout: Duration,
}

/// A partition's part of the response, and the event that it waits for.
pub struct Pending {
    pub response: PartitionResponse,
    pub due: Due,
}

/// The event that a response waits for.
pub enum Due {
    /// The response is final.
    Now,
    /// The batch has to be stored on this broker.
    Stored(StoredWait),
    /// The high watermark has to pass the batch.
    Replicated(HighWatermarkWait, Location),
    /// The batch is appended once its partition is open.
    Opened(oneshot::Receiver<Pending>),
    /// Another shard has the batch, and waits for it.
    Elsewhere,
}

/// Says whether a wait for a replicated batch includes the followers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitFor {
    DiskAndFollowers,
    DiskOnly,
}

/// Waits until all batches are due, or have timed out. Returns whether all are due.
pub async fn wait(
    broker: &BrokerShard,
    pendings: &mut [Pending],
    wait_limit: Option<WaitLimit>,
) -> bool {
    let deadline = wait_limit.map(|limit| limit.arrival + limit.timeout);
    if until(deadline, all_due(broker, pendings)).await.is_some() {
        return true;
    }

    let wait_limit = wait_limit.expect("only a wait with a deadline ends early");
    // This future is large and rarely needed. Without the box it would be part of every request's.
    Box::pin(wait_after_timeout(broker, pendings, wait_limit)).await;

    // Every batch is polled, because those after the one that was waited for may be due.
    let mut are_all_due = true;
    for pending in pendings {
        let batch_due = poll_fn(|context| pending.poll_due(broker, context));
        if !is_ready(batch_due) {
            are_all_due = false;
        }
    }
    are_all_due
}

/// Waits for the disk after the request's timeout. Followers can only fetch what is stored, so
/// after a late write they get the whole timeout anew.
async fn wait_after_timeout(broker: &BrokerShard, pendings: &mut [Pending], wait_limit: WaitLimit) {
    let disk_deadline =
        wait_limit.arrival + wait_limit.timeout.max(broker.shared.config.disk_timeout);
    let is_opening = pendings.iter().any(|pending| matches!(pending.due, Due::Opened(_)));
    if !is_opening && is_ready(all_stored(broker, pendings)) {
        return;
    }

    for pending in pendings.iter_mut() {
        if let Due::Opened(opened) = &mut pending.due
            && let Some(appended) = until(Some(disk_deadline), opened).await
        {
            *pending = appended.expect("every opening ends");
        }
    }
    tokio::select! {
        biased;
        () = all_stored(broker, pendings) => {}
        () = disk_stalled(broker, disk_deadline) => return,
    }

    if pendings.iter().any(|pending| matches!(pending.due, Due::Replicated(..))) {
        until(Some(Instant::now() + wait_limit.timeout), all_due(broker, pendings)).await;
    }
}

/// Returns when no write of the shard has completed for the disk's timeout, but not before
/// `earliest`.
async fn disk_stalled(broker: &BrokerShard, earliest: Instant) {
    sleep_until(earliest).await;
    loop {
        let beats = broker.shared.watchdogs[broker.shard].writes().beats_without_completion;
        let time_without_completion = Watchdog::EVERY * beats;
        if time_without_completion >= broker.shared.config.disk_timeout {
            return;
        }
        sleep(Watchdog::EVERY).await;
    }
}

fn all_due(broker: &BrokerShard, pendings: &mut [Pending]) -> impl Future<Output = ()> + Unpin {
    let mut remaining = pendings.iter_mut().peekable();
    poll_fn(move |context| {
        while let Some(pending) = remaining.peek_mut() {
            ready!(pending.poll_due(broker, context));
            remaining.next();
        }
        Poll::Ready(())
    })
}

async fn all_stored(broker: &BrokerShard, pendings: &mut [Pending]) {
    for pending in pendings {
        pending.stored(broker).await;
    }
}

/// Polls a future once, and returns whether it has finished.
fn is_ready(wait: impl Future) -> bool {
    pin!(unconstrained(wait)).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// Waits until the batches of a request that has timed out take no more memory. The high watermark
/// may stand still for ever, so only the disk is waited for.
pub async fn wait_until_released(broker: &BrokerShard, pendings: Pendings) {
    for mut pending in pendings {
        poll_fn(|context| pending.poll(broker, WaitFor::DiskOnly, context)).await;
    }
}

/// Returns the output of `wait`, or `None` if the deadline comes first.
async fn until<F: Future + Unpin>(deadline: Option<Instant>, mut wait: F) -> Option<F::Output> {
    // A wait that is already over needs no timer.
    let first_poll = poll_fn(|context| Poll::Ready(Pin::new(&mut wait).poll(context))).await;
    if let Poll::Ready(output) = first_poll {
        return Some(output);
    }
    match deadline {
        Some(deadline) => timeout_at(deadline, wait).await.ok(),
        None => Some(wait.await),
    }
}

impl Pending {
    /// The response as of now. A batch that isn't due is reported as timed out, although it may be
    /// durable.
    pub fn response(&self) -> PartitionResponse {
        if matches!(self.due, Due::Now) {
            self.response.clone()
        } else {
            timed_out(self.response.index)
        }
    }

    /// Whether the batch is refused already, with an error after which clients try again.
    pub fn will_be_sent_again(&self) -> bool {
        matches!(self.due, Due::Now)
            && matches!(
                self.response.error,
                ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::NotLeaderOrFollower
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::NotEnoughReplicas
                    | ErrorCode::KafkaStorageError
            )
    }

    /// Waits until a batch that is appended has been stored, or has failed.
    async fn stored(&mut self, broker: &BrokerShard) {
        match &self.due {
            // A failure is ignored here, because the wait for the high watermark reports it too.
            Due::Replicated(committed, _) => drop(committed.only_stored().await),
            Due::Stored(_) => poll_fn(|context| self.poll_due(broker, context)).await,
            Due::Now | Due::Opened(_) | Due::Elsewhere => {}
        }
    }

    /// Polls until the batch is due.
    pub fn poll_due(&mut self, broker: &BrokerShard, context: &mut Context<'_>) -> Poll<()> {
        self.poll(broker, WaitFor::DiskAndFollowers, context)
    }

    /// Polls the event that the response waits for, and makes the response final once it has come.
    fn poll(
        &mut self,
        broker: &BrokerShard,
        wait_for: WaitFor,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let outcome = loop {
            match &mut self.due {
                Due::Now | Due::Elsewhere => return Poll::Ready(()),
                Due::Stored(stored) => break ready!(Pin::new(stored).poll(context)),
                Due::Replicated(committed, location) if wait_for == WaitFor::DiskAndFollowers => {
                    let outcome = ready!(Pin::new(committed).poll(context));
                    self.response.error =
                        broker.check_replicated(*location).err().unwrap_or(ErrorCode::None);
                    break outcome;
                }
                Due::Replicated(committed, _) => self.due = Due::Stored(committed.only_stored()),
                Due::Opened(opened) => {
                    *self = ready!(Pin::new(opened).poll(context)).expect("every opening ends");
                }
            }
        };
        if let Err(error) = outcome {
            self.response = failed(broker, self.response.index, &error);
        }
        self.due = Due::Now;
        Poll::Ready(())
    }
}

impl From<PartitionResponse> for Pending {
    fn from(response: PartitionResponse) -> Pending {
        Pending { response, due: Due::Now }
    }
}
