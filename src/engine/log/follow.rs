//! A follower's append: the leader's batches are staged as they are, with their offsets and epochs,
//! and take the same way to the disk as a producer's (`UnifiedLog#appendAsFollower`).
//!
//! The leader has judged the records, so no limit of the topic and no rule for producers applies.
//! Only what would break the log's own order is refused.

use super::error::AppendError;
use super::log_manager::Logs;
use super::partition::PartitionLog;
use super::producers::Marker;
use super::replication::FollowedBatch;
use super::segment::relative;
use crate::format::batch::{BatchHeader, Codec, RecordBatch};
use crate::format::checkpoint::EpochStart;
use crate::format::control;
use crate::format::record::RecordsIter;
use crate::units::{ByteCount, Offset, Timestamp};

/// What the positions of an index can address.
const BATCH_BYTES_MAX: ByteCount = ByteCount((1 << 31) - 1);

/// Why a leader's batches were not appended. None of them was, and the log is as before.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReplicateError {
    /// A batch begins before the end of the log, or of the batch before it.
    #[error("a batch begins at offset {found}, and none before {expected} can follow")]
    OutOfOrder {
        /// Its base offset.
        found: Offset,
        /// The least that would have been accepted.
        expected: Offset,
    },
    /// No log can have a batch with these offsets or of this size.
    #[error("no log can hold a batch of {size} bytes at offset {base_offset} with delta {delta}")]
    Impossible {
        /// As its header has it.
        base_offset: i64,
        /// Its last offset delta.
        delta: i32,
        /// Its whole size.
        size: ByteCount,
    },
    /// The log's end is about to change.
    #[error("the log is being truncated")]
    Truncating,
    /// The log has been elected since the batches were asked for.
    #[error("this broker leads the partition")]
    Leading,
    /// The log is read-only, offline or closed.
    #[error("{}", .0.replica_message())]
    NotServing(#[from] AppendError),
}

impl Logs {
    /// [`PartitionLog::append_replicated`], with the write cache and in this turn.
    ///
    /// # Errors
    /// [`ReplicateError`].
    pub fn append_replicated(
        &mut self,
        number: u32,
        batches: Vec<RecordBatch>,
        now: Timestamp,
    ) -> Result<Offset, ReplicateError> {
        let end = self.log(number).check_replicated(&batches)?;
        for batch in batches {
            self.stage_with(number, now, |log| log.stage_replicated(batch, now));
        }
        Ok(end)
    }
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
        batches.into_iter().for_each(|batch| self.stage_replicated(batch, now));
        Ok(end)
    }

    /// Returns where the log would end with these batches.
    fn check_replicated(&self, batches: &[RecordBatch]) -> Result<Offset, ReplicateError> {
        assert!(self.is_replica(), "only a replica follows");
        if self.leadership().is_some() {
            return Err(ReplicateError::Leading);
        }
        self.check_serving()?;
        if self.is_truncating() {
            return Err(ReplicateError::Truncating);
        }
        let mut expected = self.cursors.next;
        for header in batches.iter().map(RecordBatch::header) {
            let (offset, last_offset) = offsets_of(header)?;
            if offset < expected {
                return Err(ReplicateError::OutOfOrder { found: offset, expected });
            }
            expected = last_offset + 1;
        }
        Ok(expected)
    }

    fn stage_replicated(&mut self, batch: RecordBatch, now: Timestamp) {
        let (base_offset, last_offset) = offsets_of(batch.header()).expect("it was checked");
        let epoch = batch.header().leader_epoch;
        // A leadership without records leaves its epoch at the end. The one before it goes on.
        if Some(epoch) < self.last_epoch() {
            self.housekeeping.has_new_epochs |= self.epochs.truncate_from_end(self.cursors.next);
        }
        let stamp = EpochStart { epoch, start: base_offset };
        let previous = self.replace_followed(FollowedBatch { stamp, next: last_offset + 1 });
        self.housekeeping.has_new_epochs |= self.epochs.follow(previous, stamp);
        // A new segment begins at the log's end even before a gap, because recovery takes offsets
        // between two segments for lost. Only an index that cannot span the gap overrides that.
        if relative(self.cursors.next, last_offset).is_some() {
            self.make_room(&batch, now);
        } else {
            self.cursors.set_next(base_offset);
            self.roll(now);
        }
        let marker = marker_of(&batch);
        self.stage(batch, Timestamp::NONE, marker.as_ref(), now);
    }

    /// Notes a leader's batch. Returns the stamp of the batch before it, unless this log has led
    /// and appended in between.
    fn replace_followed(&mut self, batch: FollowedBatch) -> Option<EpochStart> {
        let replication = self.replication.as_mut().expect("only a replica follows");
        let previous = replication.last_followed.replace(batch)?;
        (previous.next == self.cursors.next).then_some(previous.stamp)
    }
}

/// First and last offset of a batch that a log can hold.
fn offsets_of(header: &BatchHeader) -> Result<(Offset, Offset), ReplicateError> {
    let BatchHeader { base_offset, last_offset_delta: delta, size, .. } = *header;
    let offsets = header.base().zip(header.last_offset());
    let offsets = offsets.filter(|(_, last)| last.0 < Offset::MAX.0 - 1 && size <= BATCH_BYTES_MAX);
    offsets.ok_or(ReplicateError::Impossible { base_offset, delta, size })
}

/// The marker in a control batch, as recovery would read it. Compaction may have removed it.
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
