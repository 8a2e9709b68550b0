//! The append of one batch, on the shard of its partition.

use super::acks::{self, Acks};
use super::advice;
use super::gaps;
use super::pending::{Due, Pending};
use super::responses::{accepted, failed, out_of_segments, timed_out, with_log_start};
use crate::broker::api::transactions::VerificationGuard;
use crate::broker::clients::sequence_gaps::Sequenced;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::format::batch::RecordBatch;
use crate::internals::Clocks;
use crate::internals::PartitionInternals;
use crate::log::{AppendError, AppendOrigin};
use crate::wire::produce::PartitionResponse;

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

impl PartitionAppend {
    /// A batch waits for a partition that is being opened, however long: were it refused, the one
    /// behind it might be taken.
    pub fn append(self, broker: &BrokerShard, now: Clocks) -> Pending {
        if !broker.is_pending(self.location.topic, self.location.partition) {
            return self.append_now(broker, now);
        }
        let response = timed_out(self.index);
        let opened = broker.when_open(self.location, |it| self.append_now(it, Clocks::read()));
        Pending { response, due: Due::Opened(opened) }
    }

    fn append_now(self, broker: &BrokerShard, now: Clocks) -> Pending {
        let header = self.batch.as_ref().ok().map(RecordBatch::header);
        let sequenced = header.and_then(|it| Sequenced::of(self.location.topic, self.index, it));
        let noted = || broker.sequence_gaps.borrow_mut();
        gaps::in_order(noted, sequenced, |follows_gap| {
            self.append_or_refuse(broker, follows_gap, now)
        })
    }

    fn append_or_refuse(self, broker: &BrokerShard, follows_own_gap: bool, now: Clocks) -> Pending {
        let PartitionAppend { index, location, batch, guard, follows_gap, acks } = self;
        let partition = match broker.partition(location) {
            Ok(partition) => partition,
            Err(code) => return PartitionResponse::refused(index, code).into(),
        };
        if let Err(code) = acks.check(broker, location) {
            return with_log_start(&partition, acks::refusal(broker, location, code)).into();
        }
        let is_unknown = |it: &RecordBatch| gaps::may_begin_anywhere(&partition, it.header());
        if (follows_gap || follows_own_gap) && batch.as_ref().is_ok_and(is_unknown) {
            return timed_out(index).into();
        }
        if batch.as_ref().is_ok_and(|batch| partition.lacks_segment_for(batch.header())) {
            return with_log_start(&partition, out_of_segments(index)).into();
        }
        let appended = batch.and_then(|batch| {
            let state = || partition.producer_state(batch.header().producer_id);
            if guard == Some(VerificationGuard::ForTheEpoch) && state().is_none() {
                gaps::check_first_of_epoch(batch.header())?;
            }
            partition.admit_producer(batch.header().producer_id)?;
            let holds = guard.is_some_and(|it| it.holds(state()));
            let origin = if holds { AppendOrigin::Verified } else { AppendOrigin::Unverified };
            partition.append_at(batch, origin, now)
        });
        match (appended, acks) {
            (Ok(appended), Acks::Stored) => {
                let due = Due::Stored(partition.wait_until_stored(appended.due));
                Pending { response: accepted(index, &appended), due }
            }
            (Ok(appended), Acks::Replicated) => {
                let due =
                    Due::Replicated(partition.wait_for_high_watermark(appended.due), location);
                Pending { response: accepted(index, &appended), due }
            }
            (Err(error), _) if error.is_not_leader() => failed(broker, index, &error).into(),
            (Err(error), _) => {
                let line = || {
                    let message = advice::message(broker, &error);
                    format!("{}: {message}", partition.directory().display())
                };
                match error {
                    // A new leader gets the batches that were in flight after a refused one.
                    AppendError::OutOfOrderSequence { .. } if broker.is_member() => {
                        broker.log_once_a_minute(line);
                    }
                    _ => broker.log_client_fault(line),
                }
                with_log_start(&partition, failed(broker, index, &error)).into()
            }
        }
    }
}
