//! A follower's append (Kafka's `UnifiedLog#appendAsFollower`). The leader's batches are staged
//! unchanged, with their offsets and epochs, and then go to the disk as a producer's batches do.
//!
//! The leader has validated the records, so no limit of the topic and no rule for producers
//! applies. A batch is refused only if the log could not hold it in the order of offsets.

use crate::format::batch::{BatchHeader, Codec, RecordBatch};
use crate::format::control;
use crate::format::record::RecordsIter;
use crate::log::error::AppendError;
use crate::log::partition::PartitionLog;
use crate::log::producers::Marker;
use crate::log::replication::epochs::BatchOffsets;
use crate::log::segments::segment::relative;
use crate::units::{ByteCount, Offset, Timestamp};

/// The largest batch that the 31-bit positions of an index can address.
const BATCH_BYTES_MAX: ByteCount = ByteCount((1 << 31) - 1);

/// The reason why a leader's batches were refused. None was appended, so the log is unchanged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReplicateError {
    /// A batch begins before the end of the log, or before the end of the previous batch.
    #[error("a batch begins at offset {found}, and none before {expected} can follow")]
    OutOfOrder {
        /// The batch's base offset.
        found: Offset,
        /// The lowest base offset that would have been accepted.
        expected: Offset,
    },
    /// No log can have a batch with these offsets or of this size.
    #[error("no log can hold a batch of {size} bytes at offset {base_offset} with delta {delta}")]
    Impossible {
        /// The base offset in the batch's header.
        base_offset: i64,
        /// The last offset delta in the batch's header.
        delta: i32,
        /// The size of the whole batch.
        size: ByteCount,
    },
    /// A truncation is about to change the log's end.
    #[error("the log is being truncated")]
    Truncating,
    /// This broker has become the leader since it fetched the batches.
    #[error("this broker leads the partition")]
    Leading,
    /// The log is read-only, offline or closed.
    #[error("{}", .0.replica_message())]
    NotServing(#[from] AppendError),
}

impl PartitionLog {
    /// Stages a leader's batches for the next plan. Returns the offset after the last one.
    ///
    /// # Errors
    /// [`ReplicateError`].
    pub fn append_replicated(
        &mut self,
        batches: Vec<RecordBatch>,
        now: Timestamp,
    ) -> Result<Offset, ReplicateError> {
        let end = self.check_replicated(&batches)?;
        for batch in batches {
            self.stage_replicated(batch, now);
        }
        Ok(end)
    }

    /// Checks that the log can take these batches. Returns the offset at which it would then end.
    pub(in crate::log) fn check_replicated(
        &self,
        batches: &[RecordBatch],
    ) -> Result<Offset, ReplicateError> {
        assert!(self.is_replica(), "only a replica follows");
        if self.leadership().is_some() {
            return Err(ReplicateError::Leading);
        }
        self.check_serving()?;
        if self.is_truncating() {
            return Err(ReplicateError::Truncating);
        }

        let mut end = self.cursors().next;
        for batch in batches {
            let BatchOffsets { base_offset, last_offset } = offsets_of(batch.header())?;
            if base_offset < end {
                return Err(ReplicateError::OutOfOrder { found: base_offset, expected: end });
            }
            end = last_offset + 1;
        }
        Ok(end)
    }

    pub(in crate::log) fn stage_replicated(&mut self, batch: RecordBatch, now: Timestamp) {
        let offsets = offsets_of(batch.header()).expect("it was checked");
        self.follow_epoch_of_batch(batch.header().leader_epoch, offsets);

        // A new segment begins at the log's end even if the batch follows a gap, because recovery
        // treats offsets that are missing between two segments as lost. The segment begins at the
        // batch only if the gap is too wide for the 31-bit relative offsets of an index.
        let can_index_span_gap = relative(self.cursors().next, offsets.last_offset).is_some();
        if can_index_span_gap {
            self.make_room(&batch, now);
        } else {
            self.boundaries.advance_next(offsets.base_offset);
            self.roll(now);
        }

        let marker = marker_of(&batch);
        self.stage(batch, Timestamp::NONE, marker.as_ref(), now);
    }
}

/// Returns the offsets of a batch, or an error if no log can hold the batch.
fn offsets_of(header: &BatchHeader) -> Result<BatchOffsets, ReplicateError> {
    if let Some(base_offset) = header.base()
        && let Some(last_offset) = header.last_offset()
        && last_offset.0 < Offset::MAX.0 - 1
        && header.size <= BATCH_BYTES_MAX
    {
        return Ok(BatchOffsets { base_offset, last_offset });
    }
    Err(ReplicateError::Impossible {
        base_offset: header.base_offset,
        delta: header.last_offset_delta,
        size: header.size,
    })
}

/// Returns the transaction marker in a control batch, as recovery would read it. A control batch
/// may have none, because compaction can remove its record.
fn marker_of(batch: &RecordBatch) -> Option<Marker> {
    let header = batch.header();
    if !header.is_control() || header.codec() != Ok(Codec::None) {
        return None;
    }
    let record = RecordsIter::new(header, batch.payload()).next()?.ok()?;
    Some(Marker {
        producer_id: header.producer_id,
        epoch: header.producer_epoch,
        raises_epoch: false,
        coordinator_epoch: control::coordinator_epoch(record.value).ok()?,
        commits: control::kind(record.key).ok()? != control::ABORT,
    })
}
