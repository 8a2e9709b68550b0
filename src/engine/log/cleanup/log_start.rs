//! Advances the log start, and drops the state about the offsets before it.

use crate::log::partition::PartitionLog;
use crate::units::Offset;

/// The reason why the log start cannot be advanced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AdvanceError {
    /// Kafka reports this as OFFSET_OUT_OF_RANGE (1).
    #[error("the log start can't move to {to}, beyond the high watermark {high_watermark}")]
    BeyondHighWatermark {
        /// The requested log start.
        to: Offset,
        /// The highest log start that is allowed.
        high_watermark: Offset,
    },
}

impl PartitionLog {
    /// Advances the log start to `to`, as DeleteRecords does. An offset below the current log start
    /// is ignored. The next retention pass deletes the segments that lie wholly before the start.
    ///
    /// # Errors
    /// [`AdvanceError::BeyondHighWatermark`].
    pub fn advance_log_start(&mut self, to: Offset) -> Result<(), AdvanceError> {
        let high_watermark = self.cursors().high_watermark;
        if to > high_watermark {
            return Err(AdvanceError::BeyondHighWatermark { to, high_watermark });
        }
        self.raise_log_start(to);
        Ok(())
    }

    /// Advances the log start to the leader's, `offset`, but not beyond this log's high watermark.
    pub fn follow_log_start(&mut self, offset: Offset) {
        self.raise_log_start(offset.min(self.cursors().high_watermark));
    }

    /// Advances the log start without a check, and drops the state about earlier offsets.
    pub(in crate::log) fn raise_log_start(&mut self, to: Offset) {
        if to <= self.cursors().log_start {
            return;
        }
        self.boundaries.advance_log_start(to);

        let outdated_count = self.aborted.partition_point(|aborted| aborted.last_offset < to);
        self.aborted.drain(..outdated_count);
        if self.epochs.truncate_from_start(to) {
            self.has_new_epochs = true;
        }
        self.trim_catalog();
    }
}
