//! A partition as its leader uses it: elections, the limit of the high watermark, and reads for
//! followers. None of this is part of the library's interface.

use bytes::Bytes;

use super::partition::Partition;
use crate::log::{AppendError, PartitionLog, ReadLimit};
use crate::shard::reading::{ReadError, ReadSlice};
use crate::units::{ByteCount, LeaderEpoch, Offset};

#[doc(hidden)]
impl Partition {
    /// The epoch in which the partition leads, or `None` if it does not lead. A standalone
    /// partition always leads.
    pub fn leadership(&self) -> Option<LeaderEpoch> {
        self.cell.log().leadership()
    }

    /// Makes the replica the leader in `epoch`, and returns the result of
    /// [`PartitionLog::lead`]. If the replica also led in the
    /// previous epoch, its producers keep waiting, since their batches stay where they are.
    pub fn lead(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let is_new_leadership = self.leadership() != Some(epoch);
        let epoch_start = self.cell.log_mut().lead(epoch)?;
        if is_new_leadership {
            self.cell.waiting().interrupt_readers();
            self.core.partitions.queue_housekeeping(&self.cell);
        }
        Some(epoch_start)
    }

    /// Ends the partition's leadership, if it leads. A wait for an offset that is not yet reached
    /// fails with [`AppendError::not_leader`], because another leader may assign that offset to
    /// other records.
    pub fn resign(&self) {
        let was_leading = self.cell.log_mut().resign();
        if was_leading {
            self.cell.waiting().interrupt_readers();
            self.cell.end_term(AppendError::not_leader());
        }
    }

    /// Calls [`PartitionLog::limit_high_watermark`].
    /// If the high watermark moves, wakes the producers and consumers that waited for that.
    pub fn limit_high_watermark(&self, limit: Offset) {
        // This shortcut matters: every fetch of a follower calls this function for each of its
        // partitions, including the idle ones.
        if self.cell.log().is_committed_with_limit(limit) {
            return;
        }
        let new_high_watermark = self.cell.log_mut().limit_high_watermark(limit);
        if let Some(high_watermark) = new_high_watermark {
            self.cell.waiting().release(high_watermark);
        }
    }

    /// Like [`Partition::locate`], but up to [`Partition::stored_end`]. A slice that reaches beyond
    /// the high watermark is never spliced, and reading it fails once a truncation has begun.
    ///
    /// # Errors
    /// As [`Partition::locate`].
    pub async fn locate_stored(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        self.reader().awaited().locate_stored(offset, bytes_max, at_least_one).await
    }

    /// Like [`Partition::locate_stored`], for a follower that no acknowledgement waits for.
    ///
    /// # Errors
    /// As [`Partition::locate`].
    pub async fn locate_stored_in_background(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        self.reader().locate_stored(offset, bytes_max, at_least_one).await
    }

    /// Reads the slice that [`Partition::locate_stored`] finds. The result is empty if there is no
    /// such slice yet.
    ///
    /// # Errors
    /// As [`Partition::locate`].
    pub async fn read_stored(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
    ) -> Result<Bytes, ReadError> {
        let at_least_one = true;
        match self.locate_stored(offset, bytes_max, at_least_one).await? {
            Some(slice) => slice.bytes().await,
            None => Ok(Bytes::new()),
        }
    }

    /// Waits until [`Partition::stored_end`] is greater than `beyond`. The wait also ends when the
    /// partition no longer leads in the same epoch, or stops serving.
    pub async fn changed_stored(&self, beyond: Offset) {
        let awaited_offset = |log: &PartitionLog| {
            let must_wait = log.stored_end() <= beyond && log.leadership().is_some();
            must_wait.then_some(beyond)
        };
        self.cell.wait_as_reader(ReadLimit::Stored, awaited_offset).await;
    }
}
