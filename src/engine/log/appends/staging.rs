//! Stages a batch that has its offsets, for the leader and the follower alike.

use crate::format::batch::RecordBatch;
use crate::log::partition::PartitionLog;
use crate::log::producers::Marker;
use crate::log::segments::roll;
use crate::units::{Offset, Timestamp};

/// The result of an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The offset of the batch's last record.
    pub last_offset: Offset,
    /// The time of the append, or [`Timestamp::NONE`] if the topic keeps the producer's time.
    pub log_append_time: Timestamp,
    /// The log's first offset that is still readable.
    pub log_start: Offset,
    /// The batch may be acknowledged once the high watermark has reached this offset.
    pub due: Offset,
    /// Whether the batch was in the log already, so that nothing was staged.
    pub duplicate: bool,
}

impl PartitionLog {
    /// Rolls the active segment if the batch needs a new one (Kafka's `maybeRoll`). Kafka creates
    /// the index files when it first checks whether they are full, so this check creates them too.
    pub(super) fn make_room(&mut self, batch: &RecordBatch, now: Timestamp) {
        match roll::reason(self, batch.header(), now) {
            Some(_) => self.roll(now),
            None => self.active.touch_indexes(),
        }
    }

    /// Adds a checked batch, whose offsets are assigned, to the producer state and the active
    /// segment. `marker` is set if the batch is a transaction marker.
    pub(in crate::log) fn stage(
        &mut self,
        batch: RecordBatch,
        log_append_time: Timestamp,
        marker: Option<&Marker>,
        now: Timestamp,
    ) -> Appended {
        let header = *batch.header();
        let base_offset = self.cursors().next;
        let last_offset = header.last_offset().expect("offsets were just assigned");
        let next = last_offset + 1;

        let coordinator_epoch = marker.map(|marker| marker.coordinator_epoch);
        let ended_transaction = self.producers.update_with(&header, coordinator_epoch, now);
        let is_abort = marker.is_some_and(|marker| !marker.commits);
        if is_abort && let Some(transaction) = ended_transaction {
            self.active.stage_aborted(transaction);
            self.aborted.push(transaction);
        }

        self.active.stage(batch, self.config.index_interval_bytes, now);
        self.boundaries.advance_next(next);
        self.note_batch_end();
        Appended {
            base_offset,
            last_offset,
            log_append_time,
            log_start: self.cursors().log_start,
            due: next,
            duplicate: false,
        }
    }
}
