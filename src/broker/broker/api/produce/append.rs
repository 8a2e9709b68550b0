//! The append of one batch, on the shard of its partition.

use super::acks::{self, Acks};
use super::advice;
use super::gaps;
use super::memory;
use super::pending::{Due, Pending};
use super::responses::{accepted, failed, lacks_room, timed_out, with_log_start};
use crate::broker::api::transactions::VerificationGuard;
use crate::broker::clients::sequence_gaps::Sequenced;
use crate::broker::holds::limit;
use crate::broker::state::BrokerShard;
use crate::broker::state::routing::Location;
use crate::format::batch::RecordBatch;
use crate::internals::Clocks;
use crate::internals::PartitionInternals;
use crate::log::{AppendError, AppendOrigin};
use crate::shard::Partition;
use crate::wire::error::ErrorCode;
use crate::wire::produce::PartitionResponse;

/// A batch whose CRC is checked, or the reason why it is invalid.
pub type CheckedBatch = Result<RecordBatch, AppendError>;

/// A batch that is ready to be appended. The connection's shard has checked its CRC. `B` is another
/// type only on the way between shards.
pub struct PartitionAppend<B = CheckedBatch> {
    pub index: i32,
    pub location: Location,
    /// Invalid batches go to that shard too: the error response needs the log start offset.
    pub batch: B,
    /// The guard exists if the transaction's coordinator has verified the batch.
    pub guard: Option<VerificationGuard>,
    /// Whether the connection's shard has refused the producer's previous batch.
    pub follows_gap: bool,
    pub acks: Acks,
}

impl<B> PartitionAppend<B> {
    /// Changes the form in which the batch is held.
    pub fn map_batch<C>(self, convert: impl FnOnce(B) -> C) -> PartitionAppend<C> {
        let PartitionAppend { index, location, batch, guard, follows_gap, acks } = self;
        PartitionAppend { index, location, batch: convert(batch), guard, follows_gap, acks }
    }
}

impl PartitionAppend {
    /// Appends the batch. If the partition is being opened, the batch waits without a time limit.
    /// If it were refused instead, the producer's next batch might be accepted out of order.
    pub fn append(self, broker: &BrokerShard, now: Clocks) -> Pending {
        if !broker.is_pending(self.location.topic, self.location.partition) {
            return self.append_now(broker, now);
        }
        let response = timed_out(self.index);
        let opened =
            broker.when_open(self.location, |broker| self.append_now(broker, Clocks::read()));
        Pending { response, due: Due::Opened(opened) }
    }

    fn append_now(self, broker: &BrokerShard, now: Clocks) -> Pending {
        let header = self.batch.as_ref().ok().map(RecordBatch::header);
        let sequenced =
            header.and_then(|header| Sequenced::of(self.location.topic, self.index, header));
        let shard_gaps = || broker.sequence_gaps.borrow_mut();
        gaps::in_order(shard_gaps, sequenced, |follows_shard_gap| {
            self.append_or_refuse(broker, follows_shard_gap, now)
        })
    }

    /// `follows_shard_gap` says that this shard has refused the producer's previous batch.
    fn append_or_refuse(
        self,
        broker: &BrokerShard,
        follows_shard_gap: bool,
        now: Clocks,
    ) -> Pending {
        let PartitionAppend { index, location, batch, guard, follows_gap, acks } = self;
        let partition = match broker.partition(location) {
            Ok(partition) => partition,
            Err(code) => return PartitionResponse::refused(index, code).into(),
        };
        if let Err(code) = acks.check(broker, location) {
            return with_log_start(&partition, acks::refusal(broker, location, code)).into();
        }
        if let Ok(batch) = &batch {
            // The log would accept this batch without noticing the gap, so the client must retry.
            let is_after_gap = follows_gap || follows_shard_gap;
            if is_after_gap && gaps::accepts_any_sequence(&partition, batch.header()) {
                return timed_out(index).into();
            }
            let budget = &broker.shared.config.memory;
            if let Some(message) = memory::refusal(budget, &partition, batch.header()) {
                return with_log_start(&partition, lacks_room(index, message)).into();
            }
            let id = (location.topic, location.partition);
            if let Some(message) = limit::refusal(broker, id, &partition, batch.header()) {
                return with_log_start(&partition, lacks_room(index, &message)).into();
            }
        }

        let header = batch.as_ref().ok().map(|batch| *batch.header());
        let outcome = batch.and_then(|batch| {
            let producer_id = batch.header().producer_id;
            if guard == Some(VerificationGuard::WholeEpoch)
                && partition.producer_state(producer_id).is_none()
            {
                gaps::check_first_of_epoch(batch.header())?;
            }
            partition.check_reserve()?;
            partition.admit_producer(producer_id)?;
            let is_verified = guard
                .is_some_and(|guard| guard.is_valid_for(partition.producer_state(producer_id)));
            let origin =
                if is_verified { AppendOrigin::Verified } else { AppendOrigin::Unverified };
            partition.append_at(batch, origin, now)
        });

        match outcome {
            Ok(appended) => {
                let due = match acks {
                    Acks::Stored => Due::Stored(partition.wait_until_stored(appended.due)),
                    Acks::Replicated => {
                        Due::Replicated(partition.wait_for_high_watermark(appended.due), location)
                    }
                };
                Pending { response: accepted(index, &appended), due }
            }
            // Clients take this code for success without an offset. After the other one, they would
            // send the records again in a new epoch.
            Err(AppendError::OutOfOrderSequence { .. })
                if header.is_some_and(|header| gaps::is_unrecalled(&partition, &header)) =>
            {
                let response =
                    PartitionResponse::refused(index, ErrorCode::DuplicateSequenceNumber);
                with_log_start(&partition, response).into()
            }
            Err(error) if error.is_not_leader() => failed(broker, index, &error).into(),
            Err(error) => {
                let is_single_record = header.is_some_and(|header| header.record_count == 1);
                refuse(broker, &partition, index, &error, is_single_record).into()
            }
        }
    }
}

/// Logs why a batch is refused, and returns the response.
fn refuse(
    broker: &BrokerShard,
    partition: &Partition,
    index: i32,
    error: &AppendError,
    is_single_record: bool,
) -> PartitionResponse {
    let mut response = failed(broker, index, error);
    if is_single_record && let Some(message) = advice::for_single_record(error) {
        response.message = Some(message);
    }
    log_failure(broker, partition, error, response.message.as_deref().unwrap_or_default());
    with_log_start(partition, response)
}

fn log_failure(broker: &BrokerShard, partition: &Partition, error: &AppendError, message: &str) {
    let line = || format!("{}: {message}", partition.directory().display());
    match error {
        // This is normal in a cluster: a new leader gets the batches that were in flight after a
        // refused one.
        AppendError::OutOfOrderSequence { .. } if broker.is_member() => {
            broker.log_once_a_minute(line);
        }
        // Producers retry several times a second until there is space.
        AppendError::NoSpace { .. } => broker.warn_rarely(line),
        _ => broker.log_client_fault(line),
    }
}
