//! Reads a log from an offset to its end, as a coordinator does when it starts.

use bytes::BytesMut;

use super::slice::ReadSlice;
use super::{ReadError, Reader};
use crate::format::batch::RecordBatch;
use crate::format::stored;
use crate::shard::runtime::yield_briefly;
use crate::units::{ByteCount, Offset, u64_of};

impl Reader {
    /// Implements [`crate::Partition::replay`].
    pub async fn replay(
        &self,
        mut offset: Offset,
        bytes_max: ByteCount,
        mut visit: impl FnMut(RecordBatch),
    ) -> Result<Offset, ReadError> {
        // The offset at which damage was last met. A second failure there ends the replay.
        let mut last_damage = None;
        while let Some(slice) = self.awaited().locate_stored(offset, bytes_max, true).await? {
            if let Err(error) = self.replay_slice(&slice, &mut offset, &mut visit).await {
                let is_new_damage = error.shows_damage() && last_damage != Some(offset);
                if !is_new_damage {
                    return Err(error);
                }
                // The next attempt loads and checks these bytes, and so skips the damage.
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
        let decompressed_bytes_max = self.cell.log().config().decompressed_bytes_max;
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
