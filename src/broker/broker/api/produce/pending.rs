//! The wait of a request's batches on the shard of their partitions.
//!
//! A request waits for one batch at a time, and has one timer. Small batches share a journal
//! record, so the first one's wake-up mostly finds all of them due.
//!
//! The client sends a batch that has timed out again, although it is stored in the end. So the
//! request's timeout ends only the wait for followers, as in Kafka. The wait for the disk ends when
//! that has stalled, and never before the timeout.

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

/// Many clients send one batch in a request.
pub type Pendings = SmallVec<[Pending; 1]>;

/// How long a request waits.
#[derive(Clone, Copy)]
pub struct Patience {
    /// The limits count from here: the responses before it may have waited for the same shard.
    pub arrival: Instant,
    /// The timeout in the request.
    pub timeout: Duration,
}

/// A partition's part of the response, and what has to happen before that may be told.
pub struct Pending {
    pub response: PartitionResponse,
    pub due: Due,
}

/// The event that a response waits for.
pub enum Due {
    Now,
    Stored(StoredWait),
    Replicated(HighWatermarkWait, Location),
    /// The batch is appended once its partition is open.
    Opened(oneshot::Receiver<Pending>),
    /// Another shard has the batch, and waits for it.
    Elsewhere,
}

/// Waits until all batches are due, or have timed out. Returns whether all are due.
pub async fn wait(
    broker: &BrokerShard,
    pendings: &mut [Pending],
    patience: Option<Patience>,
) -> bool {
    let deadline = patience.map(|patience| patience.arrival + patience.timeout);
    if until(deadline, all_due(broker, pendings)).await.is_some() {
        return true;
    }
    let patience = patience.expect("only a wait with a deadline ends early");
    // The rare future is large, and would otherwise be part of every request's.
    Box::pin(wait_after_timeout(broker, pendings, patience)).await;
    let mut is_due = true;
    for pending in pendings {
        // The batches after the one that was waited for may be due.
        is_due &= is_ready(poll_fn(|context| pending.poll(broker, true, context)));
    }
    is_due
}

/// Waits for the disk after the request's timeout. Followers can only fetch what is stored, so
/// after a late write they get the whole timeout anew.
async fn wait_after_timeout(broker: &BrokerShard, pendings: &mut [Pending], patience: Patience) {
    let limit = patience.arrival + patience.timeout.max(broker.shared.config.disk_timeout);
    let is_opening = pendings.iter().any(|pending| matches!(pending.due, Due::Opened(_)));
    if !is_opening && is_ready(all_stored(broker, pendings)) {
        return;
    }
    for pending in pendings.iter_mut() {
        if let Due::Opened(opened) = &mut pending.due
            && let Some(appended) = until(Some(limit), opened).await
        {
            *pending = appended.expect("every opening ends");
        }
    }
    tokio::select! {
        biased;
        () = all_stored(broker, pendings) => {}
        () = stalled(broker, limit) => return,
    }
    if pendings.iter().any(|pending| matches!(pending.due, Due::Replicated(..))) {
        until(Some(Instant::now() + patience.timeout), all_due(broker, pendings)).await;
    }
}

/// Returns from `limit` on, as soon as no write of the shard has completed for the disk's timeout.
async fn stalled(broker: &BrokerShard, limit: Instant) {
    sleep_until(limit).await;
    loop {
        let beats = broker.shared.watchdogs[broker.shard].writes().beats_without_completion;
        if broker.shared.config.disk_timeout <= Watchdog::EVERY * beats {
            return;
        }
        sleep(Watchdog::EVERY).await;
    }
}

fn all_due(broker: &BrokerShard, pendings: &mut [Pending]) -> impl Future<Output = ()> + Unpin {
    let mut left = pendings.iter_mut().peekable();
    poll_fn(move |context| {
        while let Some(pending) = left.peek_mut() {
            ready!(pending.poll(broker, true, context));
            left.next();
        }
        Poll::Ready(())
    })
}

async fn all_stored(broker: &BrokerShard, pendings: &mut [Pending]) {
    for pending in pendings {
        pending.stored(broker).await;
    }
}

fn is_ready(wait: impl Future) -> bool {
    pin!(unconstrained(wait)).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// Waits until the batches of a request that has timed out take no more memory. The high watermark
/// may stand still for ever, so only the disk is waited for.
pub async fn released(broker: &BrokerShard, pendings: Pendings) {
    for mut pending in pendings {
        poll_fn(|context| pending.poll(broker, false, context)).await;
    }
}

/// The outcome of a wait, unless the deadline comes first. A wait that is over needs no timer.
async fn until<F: Future + Unpin>(deadline: Option<Instant>, mut wait: F) -> Option<F::Output> {
    match (poll_fn(|context| Poll::Ready(Pin::new(&mut wait).poll(context))).await, deadline) {
        (Poll::Ready(outcome), _) => Some(outcome),
        (Poll::Pending, Some(deadline)) => timeout_at(deadline, wait).await.ok(),
        (Poll::Pending, None) => Some(wait.await),
    }
}

impl Pending {
    /// The response as of now. A batch that isn't due has timed out, and may be durable all the
    /// same.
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
            // The wait for the high watermark reports a failure too.
            Due::Replicated(committed, _) => drop(committed.only_stored().await),
            Due::Stored(_) => poll_fn(|context| self.poll(broker, true, context)).await,
            Due::Now | Due::Opened(_) | Due::Elsewhere => {}
        }
    }

    fn poll(
        &mut self,
        broker: &BrokerShard,
        awaits_followers: bool,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let outcome = loop {
            match &mut self.due {
                Due::Now | Due::Elsewhere => return Poll::Ready(()),
                Due::Stored(stored) => break ready!(Pin::new(stored).poll(context)),
                Due::Replicated(committed, location) if awaits_followers => {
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
