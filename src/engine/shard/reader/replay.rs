//! Reading a log from an offset to its end, as a coordinator does at its start.

use bytes::BytesMut;

use super::ReadError;
use crate::format::batch::RecordBatch;
use crate::format::stored;
use crate::shard::background_tasks::yield_briefly;
use crate::shard::partition::Partition;
use crate::shard::slice::ReadSlice;
use crate::units::{ByteCount, Offset, u64_of};

impl Partition {
    /// All batches from `offset` to the high watermark, one after the other: for replaying a log
    /// of one's own at start. Damaged batches are reported and left out. A replica in a cluster
    /// also gives those that it has stored beyond its high watermark.
    ///
    /// # Errors
    /// As [`Partition::read`]; [`ReadError::Corrupt`] for a batch that is none although its
    /// checksum is right.
    #[doc(hidden)]
    pub async fn replay(
        &self,
        mut offset: Offset,
        bytes_max: ByteCount,
        mut take: impl FnMut(RecordBatch),
    ) -> Result<Offset, ReadError> {
        let mut failed_at = None;
        while let Some(slice) = self.locate_stored(offset, bytes_max, true).await? {
            match self.replay_slice(&slice, &mut offset, &mut take).await {
                Err(error) if error.shows_damage() && failed_at.replace(offset) != Some(offset) => {
                    self.distrust();
                }
                outcome => outcome?,
            }
            // With plain files a read is over at once, as a rule.
            yield_briefly().await;
        }
        Ok(offset)
    }

    async fn replay_slice(
        &self,
        slice: &ReadSlice,
        offset: &mut Offset,
        take: &mut impl FnMut(RecordBatch),
    ) -> Result<(), ReadError> {
        let mut rest = BytesMut::from(slice.bytes().await?);
        let limit = self.config().decompressed_bytes_max;
        while !rest.is_empty() {
            let at = slice.at + ByteCount(slice.length.0 - u64_of(rest.len()));
            let corrupt = ReadError::Corrupt { at };
            let batch = stored::take(&mut rest, limit).map_err(|_| corrupt)?;
            // Offsets that fall back would have the same batches read for ever.
            let last = batch.header().last_offset().filter(|last| *offset <= *last);
            *offset = last.ok_or(corrupt)? + 1;
            take(batch);
        }
        Ok(())
    }
}
