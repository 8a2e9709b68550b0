//! Follows a partition: returns its batches in order, and waits for more at the end of the log.

use bytes::BytesMut;

use super::partition::Partition;
use crate::format::batch::RecordBatch;
use crate::format::stored;
use crate::shard::reading::ReadError;
use crate::units::{ByteCount, Offset, Position};

/// The size of one read. A larger batch is still read whole.
const READ_BYTES: ByteCount = ByteCount(1 << 20);

/// The error for a batch that can't be decoded. The batch's position is not known here.
const UNREADABLE: ReadError = ReadError::Corrupt { at: Position(0) };

/// A reader that returns a partition's batches in order, and waits for more at the end of the log.
/// [`Partition::follow`] creates it.
pub struct Follow {
    partition: Partition,
    /// The first offset that has not been returned.
    next: Offset,
    /// Whole batches that were read and not yet returned.
    buffer: BytesMut,
}

impl Partition {
    /// Follows the partition, beginning with the batch that holds `offset`. At the end of the log,
    /// [`Follow::next`] waits for a new batch, which becomes visible when it is acknowledged.
    pub fn follow(&self, offset: Offset) -> Follow {
        Follow { partition: self.clone(), next: offset, buffer: BytesMut::new() }
    }
}

impl Follow {
    /// Returns the next batch as soon as there is one. The first batch may begin before the
    /// requested offset, since a batch is never split. Damaged batches are reported in `lost.jsonl`
    /// and left out.
    ///
    /// # Errors
    /// As [`Partition::read`], which includes a partition that stops serving and a reader that
    /// retention has overtaken. The next call tries the same offset again.
    pub async fn next(&mut self) -> Result<RecordBatch, ReadError> {
        match self.read_batch().await {
            Err(error) if error.shows_damage() => {
                // The second read checks the batches, and so finds and skips the damage.
                self.partition.reader().distrust();
                self.read_batch().await
            }
            outcome => outcome,
        }
    }

    async fn read_batch(&mut self) -> Result<RecordBatch, ReadError> {
        let mut awaited_offset = self.next;
        while self.buffer.is_empty() {
            self.partition.changed(awaited_offset).await;
            // The read may find no batch below the high watermark. The next wait must then last
            // until the high watermark advances.
            awaited_offset = awaited_offset.max(self.partition.cursors().high_watermark);
            self.buffer = self.partition.read(self.next, READ_BYTES).await?.into();
        }

        let decompressed_bytes_max = self.partition.config().decompressed_bytes_max;
        let Ok(batch) = stored::take(&mut self.buffer, decompressed_bytes_max) else {
            // The next call has to read from the log again.
            self.buffer.clear();
            return Err(UNREADABLE);
        };
        let last_offset = batch.header().last_offset().ok_or(UNREADABLE)?;
        self.next = Offset(last_offset.0 + 1);
        Ok(batch)
    }

    /// The first offset of the next batch, or an earlier one if offsets are missing before it.
    pub fn position(&self) -> Offset {
        self.next
    }
}
