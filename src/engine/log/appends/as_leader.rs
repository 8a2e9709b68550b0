//! A leader's append (Kafka's `UnifiedLog#appendAsLeader`). It validates a client's batch, assigns
//! its offsets and stages it.

use super::staging::Appended;
use super::validate::{Validated, validate};
use crate::format::batch::{Codec, RecordBatch};
use crate::format::control;
use crate::format::record::{BatchBuilder, NewRecord};
use crate::log::error::AppendError;
use crate::log::partition::PartitionLog;
use crate::log::producers::{AppendOrigin, Marker, SequenceCheck};
use crate::units::{Offset, Sequence, Timestamp};

impl PartitionLog {
    /// Assigns offsets to a client's batch and stages it for the next plan. For a transactional
    /// batch, `origin` says whether the coordinator has verified its transaction.
    ///
    /// # Errors
    /// Any [`AppendError`]. The checks run in Kafka's order (`UnifiedLog#append`), and the first
    /// failure decides. The segment may have rolled even if the producer checks then refuse the
    /// batch.
    pub fn append(
        &mut self,
        batch: RecordBatch,
        origin: AppendOrigin,
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        self.check_leading()?;
        let Validated { mut batch, log_append_time } = validate(batch, &self.config, now)?;
        self.assign_offsets(&mut batch)?;

        let size = batch.size();
        let limit = self.config.segment_bytes;
        if size > limit {
            return Err(AppendError::RecordListTooLarge { size, limit });
        }
        self.make_room(&batch, now);

        // An idempotent producer may be repeating a batch that the log already has.
        let expiration_ms = self.config.producer_expiration_ms;
        self.producers.make_room_for(batch.header().producer_id, now, expiration_ms);
        match self.producers.check(batch.header(), origin)? {
            SequenceCheck::New => Ok(self.stage(batch, log_append_time, None, now)),
            SequenceCheck::Duplicate { base_offset, last_offset, timestamp } => Ok(Appended {
                base_offset,
                last_offset,
                log_append_time: timestamp,
                log_start: self.cursors().log_start,
                // The first copy of the batch may not be durable yet.
                due: last_offset + 1,
                duplicate: true,
            }),
        }
    }

    /// Ends a producer's transaction by staging its commit or abort marker, which `read_committed`
    /// consumers wait for. `now` becomes the marker's timestamp.
    ///
    /// # Errors
    /// [`AppendError::InvalidProducerEpoch`], [`AppendError::CoordinatorFenced`], or the error of a
    /// log that is out of service or does not lead.
    pub fn append_marker(
        &mut self,
        marker: &Marker,
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        self.check_leading()?;
        let mut batch = marker_batch(marker, now);
        self.assign_offsets(&mut batch)?;
        self.make_room(&batch, now);
        self.producers.check_marker(marker)?;
        Ok(self.stage(batch, Timestamp::NONE, Some(marker), now))
    }

    /// Writes the next offset and the leader epoch into the batch's header, and notes where the
    /// epoch starts if it is new. The next offset itself moves only when the batch is staged.
    fn assign_offsets(&mut self, batch: &mut RecordBatch) -> Result<(), AppendError> {
        let next = self.cursors().next;
        // Real traffic cannot exhaust 63 bits of offsets, but a wrong file name or checkpoint can.
        if next + batch.offsets() >= Offset::MAX {
            let message = format!("the log is at offset {next} and has none left");
            return Err(AppendError::InvalidBatch(message));
        }

        batch.assign(next, self.leader_epoch);
        let is_new_epoch = self.epochs.assign(self.leader_epoch, next);
        if is_new_epoch {
            self.has_new_epochs = true;
        }
        Ok(())
    }
}

/// Builds the batch that ends a transaction, which has one control record (Kafka's `MemoryRecords`
/// and `EndTransactionMarker`).
pub(in crate::log) fn marker_batch(marker: &Marker, now: Timestamp) -> RecordBatch {
    let (key, value) = control::marker(marker.commits, marker.coordinator_epoch);
    let record = NewRecord { key: Some(&key), ..NewRecord::value(now, &value) };
    let mut builder = BatchBuilder::new(Codec::None)
        .with_producer(marker.producer_id, marker.epoch, Sequence(-1))
        .transactional()
        .control();
    builder.push(&record);
    let batch = builder.build();
    assert_eq!(batch.size(), control::MARKER_BATCH_BYTES);
    batch
}
