//! Reads a log from an offset to its end, as a coordinator does when it starts.

use bytes::BytesMut;

use super::ReadError;
use super::slice::ReadSlice;
use crate::format::batch::RecordBatch;
use crate::format::stored;
use crate::shard::handles::Partition;
use crate::shard::runtime::yield_briefly;
use crate::units::{ByteCount, Offset, u64_of};

impl Partition {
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
        mut offset: Offset,
        bytes_max: ByteCount,
        mut visit: impl FnMut(RecordBatch),
    ) -> Result<Offset, ReadError> {
        // The offset at which damage was last met. A second failure there ends the replay.
        let mut last_damage = None;
        while let Some(slice) = self.locate_stored(offset, bytes_max, true).await? {
            if let Err(error) = self.replay_slice(&slice, &mut offset, &mut visit).await {
                let is_new_damage = error.shows_damage() && last_damage != Some(offset);
                if !is_new_damage {
                    return Err(error);
                }
                // The next attempt checks these bytes, and so skips the damage.
                last_damage = Some(offset);
                self.distrust();
            }
            // A read from plain files rarely waits, so the loop would starve the other tasks.
            yield_briefly().await;
        }
        Ok(offset)
    }

    /// Passes the batches of a slice to `visit`, and advances `offset` past each of them.
    async fn replay_slice(
        &self,
        slice: &ReadSlice,
        offset: &mut Offset,
        visit: &mut impl FnMut(RecordBatch),
    ) -> Result<(), ReadError> {
        let mut rest = BytesMut::from(slice.bytes().await?);
        let decompressed_bytes_max = self.config().decompressed_bytes_max;
        while !rest.is_empty() {
            let consumed = ByteCount(slice.length.0 - u64_of(rest.len()));
            let corrupt = ReadError::Corrupt { at: slice.at + consumed };
            let batch = stored::take(&mut rest, decompressed_bytes_max).map_err(|_| corrupt)?;

            let last_offset = batch.header().last_offset().ok_or(corrupt)?;
            // If the offset went backwards, the replay would read the same batches for ever.
            if last_offset < *offset {
                return Err(corrupt);
            }
            *offset = last_offset + 1;
            visit(batch);
        }
        Ok(())
    }
}
