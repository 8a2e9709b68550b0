//! A partition as its leader uses it: elections, the limit of the high watermark, and reads for
//! followers. None of this is part of the library's interface.

use bytes::Bytes;

use crate::log::{AppendError, ReadLimit};
use crate::shard::partition::Partition;
use crate::shard::reader::ReadError;
use crate::shard::slice::ReadSlice;
use crate::units::{ByteCount, LeaderEpoch, Offset};

#[doc(hidden)]
impl Partition {
    /// The epoch in which it takes own appends. A standalone partition always does.
    pub fn leadership(&self) -> Option<LeaderEpoch> {
        self.cell.log().leadership()
    }

    /// [`PartitionLog::lead`](crate::log::PartitionLog::lead). Producers that wait from the epoch
    /// before go on waiting if it was leading then, since their batches stay where they are.
    pub fn lead(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let is_new = self.leadership() != Some(epoch);
        let start = self.cell.log_mut().lead(epoch)?;
        if is_new {
            self.cell.waiting.borrow_mut().interrupt_readers();
            self.core.queue_housekeeping(&self.cell);
        }
        Some(start)
    }

    /// Ends its leadership, if it has one. Whoever waits for an offset that is not reached gets
    /// [`AppendError::not_leader`], because another leader may give it to other records.
    pub fn resign(&self) {
        if self.cell.log_mut().resign() {
            self.cell.waiting.borrow_mut().interrupt_readers();
            self.cell.end_term(AppendError::not_leader());
        }
    }

    /// [`PartitionLog::limit_high_watermark`](crate::log::PartitionLog::limit_high_watermark), and
    /// wakes those who waited for it.
    pub fn limit_high_watermark(&self, limit: Offset) {
        // Each fetch of a follower comes here for each of its partitions, also the quiet ones.
        if self.cell.log().is_committed_with_limit(limit) {
            return;
        }
        let moved = self.cell.log_mut().limit_high_watermark(limit);
        if let Some(high_watermark) = moved {
            self.cell.waiting.borrow_mut().release(high_watermark);
        }
    }

    /// [`Partition::locate`] up to [`Partition::stored_end`]. A slice that reaches beyond the high
    /// watermark is never spliced, and reading it fails once a truncation has begun.
    ///
    /// # Errors
    /// As [`Partition::locate`].
    pub async fn locate_stored(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        let limit = ReadLimit::Stored;
        let slice = self
            .past_damage(|| self.locate_once(offset, limit, None, bytes_max, at_least_one))
            .await?;
        Ok(slice.map(ReadSlice::guarded))
    }

    /// The bytes that [`Partition::locate_stored`] names; empty when there are none yet.
    ///
    /// # Errors
    /// As [`Partition::locate`].
    pub async fn read_stored(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
    ) -> Result<Bytes, ReadError> {
        match self.locate_stored(offset, bytes_max, true).await? {
            Some(slice) => slice.bytes().await,
            None => Ok(Bytes::new()),
        }
    }

    /// Waits until [`Partition::stored_end`] is beyond `offset`, the partition does not lead in the
    /// same epoch, or it stops serving.
    pub async fn changed_stored(&self, beyond: Offset) {
        self.wait_as_reader(ReadLimit::Stored, |log| {
            (log.stored_end() <= beyond && log.leadership().is_some()).then_some(beyond)
        })
        .await;
    }
}
