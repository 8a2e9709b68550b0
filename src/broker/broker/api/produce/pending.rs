//! The wait of a request's batches on the shard of their partitions.
//!
//! A request waits for one batch at a time, and has one timer. Small batches share a journal
//! record, so the first one's wake-up mostly finds all of them due.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};

use smallvec::SmallVec;
use tokio::sync::oneshot;
use tokio::task::unconstrained;
use tokio::time::{Instant, timeout_at};

use super::answers::{failed, timed_out};
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::shard::{HighWatermarkWait, StoredWait};
use crate::wire::error::ErrorCode;
use crate::wire::produce::PartitionAnswer;

/// Many clients send one batch in a request.
pub type Pendings = SmallVec<[Pending; 1]>;

/// A partition's part of the answer, and what has to happen before that may be told.
pub struct Pending {
    pub answer: PartitionAnswer,
    pub due: Due,
}

/// The event that an answer waits for.
pub enum Due {
    Now,
    Stored(StoredWait),
    Replicated(HighWatermarkWait, Location),
    /// The batch is appended once its partition is open.
    Opened(oneshot::Receiver<Pending>),
    /// Another shard has the batch, and waits for it.
    Elsewhere,
}

/// Waits until all batches are due, or the deadline has passed. Returns whether all are.
pub async fn wait(
    broker: &BrokerShard,
    pendings: &mut [Pending],
    deadline: Option<Instant>,
) -> bool {
    let mut left = pendings.iter_mut().peekable();
    let all = poll_fn(|context| {
        while let Some(pending) = left.peek_mut() {
            ready!(pending.poll(broker, true, context));
            left.next();
        }
        Poll::Ready(())
    });
    if until(deadline, all).await.is_some() {
        return true;
    }
    for pending in left {
        // The batches after the one that was waited for may be due.
        let once = unconstrained(poll_fn(|context| pending.poll(broker, true, context)));
        let _ = pin!(once).poll(&mut Context::from_waker(Waker::noop()));
    }
    false
}

/// Waits until the batches of a request that has timed out take no more memory. The high watermark
/// may stand still for ever, so only the disk is waited for.
pub async fn released(broker: &BrokerShard, pendings: Pendings) {
    for mut pending in pendings {
        poll_fn(|context| pending.poll(broker, false, context)).await;
    }
}

/// The outcome of a wait, unless the deadline comes first. A wait that is over needs no timer.
pub async fn until<F: Future + Unpin>(deadline: Option<Instant>, mut wait: F) -> Option<F::Output> {
    match (poll_fn(|context| Poll::Ready(Pin::new(&mut wait).poll(context))).await, deadline) {
        (Poll::Ready(outcome), _) => Some(outcome),
        (Poll::Pending, Some(deadline)) => timeout_at(deadline, wait).await.ok(),
        (Poll::Pending, None) => Some(wait.await),
    }
}

impl Pending {
    /// The answer as of now. A batch that isn't due has timed out, and may be durable all the same.
    pub fn answer(&self) -> PartitionAnswer {
        if matches!(self.due, Due::Now) {
            self.answer.clone()
        } else {
            timed_out(self.answer.index)
        }
    }

    /// Whether the batch is refused already, with an error after which clients try again.
    pub fn will_be_sent_again(&self) -> bool {
        matches!(self.due, Due::Now)
            && matches!(
                self.answer.error,
                ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::NotLeaderOrFollower
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::NotEnoughReplicas
                    | ErrorCode::KafkaStorageError
            )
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
                    self.answer.error =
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
            self.answer = failed(self.answer.index, &error);
        }
        self.due = Due::Now;
        Poll::Ready(())
    }
}

impl From<PartitionAnswer> for Pending {
    fn from(answer: PartitionAnswer) -> Pending {
        Pending { answer, due: Due::Now }
    }
}
