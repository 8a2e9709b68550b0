//! One batch on its way to its partition, on this shard or another, and its answer on the way back.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::gaps::may_begin_anywhere;
use crate::broker::api::transactions::VerificationGuard;
use crate::broker::metadata::errors;
use crate::broker::state::BrokerShard;
use crate::broker::state::peers::{Asked, Unresponsive};
use crate::broker::state::routing::{Location, UNRESPONSIVE};
use crate::format::batch::RecordBatch;
use crate::log::{AppendError, AppendOrigin, Appended};
use crate::shard::{HighWatermarkWait, Partition};
use crate::wire::error::ErrorCode;
use crate::wire::produce::{PartitionAnswer, RecordError};

/// A batch whose CRC was checked where it arrived; it is still a slice of its frame.
pub struct PartitionAppend {
    pub index: i32,
    pub location: Location,
    /// Invalid batches are forwarded too: the error response needs the log start offset.
    pub batch: Result<RecordBatch, AppendError>,
    /// If the transaction's coordinator has verified it.
    pub guard: Option<VerificationGuard>,
    /// Whether an earlier batch of its producer was refused, and has yet to come again.
    pub follows_gap: bool,
}

/// A partition's part of the answer; as a future, the wait until that may be told.
pub struct Pending {
    answer: PartitionAnswer,
    due: Option<Due>,
}

enum Due {
    Here(HighWatermarkWait),
    There(Asked<PartitionAnswer>),
}

impl PartitionAppend {
    /// Appends the batch, or hands it to its shard behind those that went there before.
    pub fn deliver(self, broker: &BrokerShard) -> Pending {
        if self.location.shard == broker.shard {
            return self.append(broker);
        }
        let answer = timed_out(self.index);
        let asked = broker.peers.ask(self.location.shard, |broker| self.append(&broker).told());
        Pending { answer, due: Some(Due::There(asked)) }
    }

    /// A batch waits for a partition that is being opened, however long: were it refused, the one
    /// behind it might be taken.
    fn append(self, broker: &BrokerShard) -> Pending {
        if !broker.is_pending(self.location.topic, self.location.partition) {
            return self.append_now(broker);
        }
        let answer = timed_out(self.index);
        let appended = broker.when_open(self.location, |broker| self.append_now(broker));
        let told = async { appended.await.expect("every opening ends").told().await };
        Pending { answer, due: Some(Due::There(Asked::Here(Box::pin(told)))) }
    }

    fn append_now(self, broker: &BrokerShard) -> Pending {
        let PartitionAppend { index, location, batch, guard, follows_gap } = self;
        let partition = match broker.partition(location) {
            Ok(partition) => partition,
            Err(code) => return PartitionAnswer::refused(index, code).into(),
        };
        if follows_gap && batch.as_ref().is_ok_and(|it| may_begin_anywhere(&partition, it.header()))
        {
            return timed_out(index).into();
        }
        let appended = batch.and_then(|batch| {
            let holds = guard
                .is_some_and(|it| it.holds(partition.producer_state(batch.header().producer_id)));
            let origin = if holds { AppendOrigin::Verified } else { AppendOrigin::Unverified };
            partition.append_guarded(batch, origin)
        });
        match appended {
            Ok(appended) => {
                let due = Some(Due::Here(partition.wait_for_high_watermark(appended.due)));
                Pending { answer: accepted(index, &appended), due }
            }
            Err(error) => {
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

    /// Whether the batch was refused in the place of a shard that is unresponsive.
    pub fn is_unsent(&self) -> bool {
        match &self.due {
            Some(due) => matches!(due, Due::There(Asked::Unsent)),
            None => matches!(self.answer.error, UNRESPONSIVE | ErrorCode::NotEnoughReplicas),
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

fn timed_out(index: i32) -> PartitionAnswer {
    PartitionAnswer::refused(index, ErrorCode::RequestTimedOut)
}

fn accepted(index: i32, appended: &Appended) -> PartitionAnswer {
    PartitionAnswer {
        index,
        error: ErrorCode::None,
        base_offset: appended.base_offset.to_wire(),
        log_append_time: appended.log_append_time.0,
        log_start: appended.log_start.to_wire(),
        record_errors: Vec::new(),
        message: None,
        leader: None,
    }
}

fn failed(index: i32, error: &AppendError) -> PartitionAnswer {
    let record_errors = error.record_errors().iter().map(|record| RecordError {
        batch_index: i32::try_from(record.batch_index).unwrap_or(i32::MAX),
        message: Some(record.message.clone()),
    });
    PartitionAnswer {
        record_errors: record_errors.collect(),
        message: Some(error.to_string()),
        ..PartitionAnswer::refused(index, errors::of_append(error))
    }
}

/// Kafka tells where the log starts beside a refusal, too, but for what it finds out before it
/// looks into the batch, and for what is wrong with the log itself.
fn with_log_start(partition: &Partition, answer: PartitionAnswer) -> PartitionAnswer {
    let is_early = matches!(
        answer.error,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::CorruptMessage
            | ErrorCode::KafkaStorageError
    );
    if is_early {
        return answer;
    }
    PartitionAnswer { log_start: partition.cursors().log_start.to_wire(), ..answer }
}
