//! One batch on its way to its partition, on this shard or another, and its answer on the way back.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use super::acks::{self, Acks};
use super::answers::{accepted, failed, timed_out, with_log_start};
use super::gaps;
use crate::broker::api::transactions::VerificationGuard;
use crate::broker::clients::sequence_gaps::Sequenced;
use crate::broker::state::BrokerShard;
use crate::broker::state::peers::{Asked, Unresponsive};
use crate::broker::state::routing::Location;
use crate::format::batch::RecordBatch;
use crate::log::{AppendError, AppendOrigin};
use crate::shard::StoredWait;
use crate::wire::error::ErrorCode;
use crate::wire::produce::PartitionAnswer;

/// A batch whose CRC was checked where it arrived; it is still a slice of its frame.
pub struct PartitionAppend {
    pub index: i32,
    pub location: Location,
    /// Invalid batches are forwarded too: the error response needs the log start offset.
    pub batch: Result<RecordBatch, AppendError>,
    /// If the transaction's coordinator has verified it.
    pub guard: Option<VerificationGuard>,
    /// Whether its connection has refused the batch before it.
    pub follows_gap: bool,
    pub acks: Acks,
}

/// A partition's part of the answer; as a future, the wait until that may be told.
pub struct Pending {
    answer: PartitionAnswer,
    due: Option<Due>,
}

enum Due {
    Here(StoredWait),
    There(Asked<PartitionAnswer>),
}

impl PartitionAppend {
    /// Appends the batch, or hands it to its shard behind those that went there before.
    pub fn deliver(self, broker: &Rc<BrokerShard>) -> Pending {
        if self.location.shard == broker.shard {
            return self.append(broker);
        }
        let answer = timed_out(self.index);
        let asked = broker.peers.ask(self.location.shard, |broker| self.append(&broker).told());
        Pending { answer, due: Some(Due::There(asked)) }
    }

    /// A batch waits for a partition that is being opened, however long: were it refused, the one
    /// behind it might be taken.
    fn append(self, broker: &Rc<BrokerShard>) -> Pending {
        if !broker.is_pending(self.location.topic, self.location.partition) {
            return self.append_now(broker);
        }
        let (answer, own) = (timed_out(self.index), broker.clone());
        let appended = broker.when_open(self.location, move |_| self.append_now(&own));
        let told = async { appended.await.expect("every opening ends").told().await };
        Pending { answer, due: Some(Due::There(Asked::Here(Box::pin(told)))) }
    }

    fn append_now(self, broker: &Rc<BrokerShard>) -> Pending {
        let header = self.batch.as_ref().ok().map(RecordBatch::header);
        let sequenced = header.and_then(|it| Sequenced::of(self.location.topic, self.index, it));
        let noted = || broker.sequence_gaps.borrow_mut();
        gaps::in_order(noted, sequenced, |follows_gap| {
            let follows_gap = follows_gap || self.follows_gap;
            PartitionAppend { follows_gap, ..self }.append_or_refuse(broker)
        })
    }

    fn append_or_refuse(self, broker: &Rc<BrokerShard>) -> Pending {
        let PartitionAppend { index, location, batch, guard, follows_gap, acks } = self;
        let partition = match broker.partition(location) {
            Ok(partition) => partition,
            Err(code) => return PartitionAnswer::refused(index, code).into(),
        };
        if let Err(code) = acks.check(broker, location) {
            return with_log_start(&partition, acks::refusal(broker, location, code)).into();
        }
        let is_unknown = |it: &RecordBatch| gaps::may_begin_anywhere(&partition, it.header());
        if follows_gap && batch.as_ref().is_ok_and(is_unknown) {
            return timed_out(index).into();
        }
        let appended = batch.and_then(|batch| {
            let state = || partition.producer_state(batch.header().producer_id);
            if guard == Some(VerificationGuard::ForTheEpoch) && state().is_none() {
                gaps::check_first_of_epoch(batch.header())?;
            }
            partition.admit_producer(batch.header().producer_id)?;
            let holds = guard.is_some_and(|it| it.holds(state()));
            let origin = if holds { AppendOrigin::Verified } else { AppendOrigin::Unverified };
            partition.append_guarded(batch, origin)
        });
        match (appended, acks) {
            (Ok(appended), Acks::Stored) => {
                let due = Some(Due::Here(partition.wait_until_stored(appended.due)));
                Pending { answer: accepted(index, &appended), due }
            }
            (Ok(appended), Acks::Replicated { deadline }) => {
                let told = acks::replicated(broker, location, &partition, appended, deadline);
                let due = Some(Due::There(Asked::Here(Box::pin(told))));
                Pending { answer: timed_out(index), due }
            }
            (Err(error), _) if error.is_not_leader() => failed(index, &error).into(),
            (Err(error), _) => {
                broker.complain(|| format!("{}: {error}", partition.directory().display()));
                with_log_start(&partition, failed(index, &error)).into()
            }
        }
    }
}

impl Pending {
    async fn told(mut self) -> PartitionAnswer {
        (&mut self).await;
        self.answer
    }

    /// What is told now. A batch that isn't due has timed out, and may be durable all the same.
    pub fn answer(&self) -> PartitionAnswer {
        if self.is_due() { self.answer.clone() } else { timed_out(self.answer.index) }
    }

    pub fn is_due(&self) -> bool {
        self.due.is_none()
    }

    /// Whether the batch is refused already, with an error after which clients try again.
    pub fn will_be_sent_again(&self) -> bool {
        match &self.due {
            Some(due) => matches!(due, Due::There(Asked::Unsent)),
            None => matches!(
                self.answer.error,
                ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::NotLeaderOrFollower
                    | ErrorCode::RequestTimedOut
                    | ErrorCode::NotEnoughReplicas
                    | ErrorCode::KafkaStorageError
            ),
        }
    }
}

impl From<PartitionAnswer> for Pending {
    fn from(answer: PartitionAnswer) -> Pending {
        Pending { answer, due: None }
    }
}

impl Future for Pending {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Pending { answer, due } = self.get_mut();
        match due {
            Some(Due::Here(reached)) => {
                if let Err(error) = ready!(Pin::new(reached).poll(context)) {
                    *answer = failed(answer.index, &error);
                }
            }
            Some(Due::There(asked)) => {
                let told = ready!(Pin::new(asked).poll(context));
                *answer = told.unwrap_or_else(|Unresponsive| timed_out(answer.index));
            }
            None => {}
        }
        *due = None;
        Poll::Ready(())
    }
}
