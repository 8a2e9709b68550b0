//! A partition's reads, which `reading` carries out.

use bytes::Bytes;

use super::partition::Partition;
use crate::format::batch::RecordBatch;
use crate::log::producers::Ended;
use crate::shard::reading::{FoundRecord, ReadError, ReadSlice, Reader, Remainder};
use crate::units::{ByteCount, Offset, Timestamp};

impl Partition {
    pub(crate) fn reader(&self) -> Reader {
        self.core.reading.reader(&self.cell)
    }

    /// Reads whole batches of one segment, beginning with the batch that holds `offset`: at most
    /// `bytes_max` bytes, but at least one batch. The result is empty if there are no batches yet.
    /// Damaged batches are reported in `lost.jsonl` and left out.
    ///
    /// # Errors
    /// [`ReadError::Log`] below the log start and beyond the log end; [`ReadError::Disk`].
    pub async fn read(&self, offset: Offset, bytes_max: ByteCount) -> Result<Bytes, ReadError> {
        self.reader().read(offset, bytes_max).await
    }

    /// Returns the first record, in the order of offsets, whose timestamp is `target` or later.
    /// This is Kafka's `UnifiedLog.fetchOffsetByTimestamp`.
    ///
    /// # Errors
    /// [`ReadError::Disk`], [`ReadError::Corrupt`].
    pub async fn offset_for_timestamp(
        &self,
        target: Timestamp,
    ) -> Result<Option<FoundRecord>, ReadError> {
        self.reader().offset_for_timestamp(target).await
    }

    /// Returns the first record with the partition's largest timestamp.
    ///
    /// # Errors
    /// [`ReadError::Disk`], [`ReadError::Corrupt`].
    pub async fn offset_of_max_timestamp(&self) -> Result<Option<FoundRecord>, ReadError> {
        self.reader().offset_of_max_timestamp().await
    }

    /// Locates whole batches of one segment, beginning with the batch that holds `offset`. They
    /// take at most `bytes_max` bytes, but with `at_least_one` the first batch may have any size.
    ///
    /// Returns `None` if nothing is readable there yet, or if the first batch is too large. Damaged
    /// batches are reported in `lost.jsonl` and left out.
    ///
    /// # Errors
    /// [`ReadError::Log`] below the log start and beyond the log end; [`ReadError::Disk`].
    #[doc(hidden)]
    pub async fn locate(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        self.reader().locate(offset, bytes_max, at_least_one).await
    }

    /// Locates batches like [`Partition::locate`], for a reader of committed records. The read
    /// begins at `offset` and ends before `stable`, which is a last stable offset of this
    /// partition. The indexes that [`Partition::aborted_in`] needs for the slice are confirmed.
    ///
    /// # Errors
    /// As [`Partition::locate`].
    #[doc(hidden)]
    pub async fn locate_stable(
        &self,
        (offset, stable): (Offset, Offset),
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        self.reader().locate_stable((offset, stable), bytes_max, at_least_one).await
    }

    /// Returns the aborted transactions that a reader of committed records must skip when it reads
    /// `slice` from `offset` on.
    #[doc(hidden)]
    pub fn aborted_in(&self, offset: Offset, slice: &ReadSlice) -> Vec<Ended> {
        self.reader().aborted_in(offset, slice)
    }

    /// Passes all batches from `offset` to the high watermark to `visit`, in order, and returns the
    /// offset after the last one. A replica in a cluster also passes the batches that it has stored
    /// beyond its high watermark. Damaged batches are reported and left out.
    ///
    /// # Errors
    /// As [`Partition::read`]; [`ReadError::Corrupt`] for a batch that is invalid although its
    /// checksum is right.
    #[doc(hidden)]
    pub async fn replay(
        &self,
        offset: Offset,
        bytes_max: ByteCount,
        visit: impl FnMut(RecordBatch),
    ) -> Result<Offset, ReadError> {
        self.reader().replay(offset, bytes_max, visit).await
    }

    /// Measures the log from the batch that holds `offset`. A segment that is only in the bucket
    /// counts as one batch. Returns `None` if that batch can't be read.
    #[doc(hidden)]
    pub async fn remainder(&self, offset: Offset) -> Option<Remainder> {
        self.reader().remainder(offset).await
    }
}
