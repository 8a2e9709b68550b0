//! Batches from the bucket on their way to a socket. A slice only names them, so a consumer that
//! stops reading holds no memory of the cache. If it resumes later, the block is downloaded again.

use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use super::downloads::{Miss, SegmentInBucket};
use crate::format::remote::Block;

/// A block is protected for this time after each use, unless its last byte was sent.
pub(super) const IN_USE_FOR: Duration = Duration::from_millis(200);

/// Whole batches of one block.
pub struct RemoteSlice {
    pub(super) source: SegmentInBucket,
    pub(super) block: Block,
    pub(super) range: Range<usize>,
}

impl RemoteSlice {
    /// The bytes that are left.
    pub fn length(&self) -> usize {
        self.range.len()
    }

    /// Keeps only a range of its bytes.
    pub fn narrow(self, Range { start, end }: Range<usize>) -> RemoteSlice {
        RemoteSlice { range: self.range.start + start..self.range.start + end, ..self }
    }

    /// Looks at the bytes in the cache.
    ///
    /// # Errors
    /// [`Miss`].
    pub fn look<T>(&self, look: impl FnOnce(&[u8]) -> T) -> Result<T, Miss> {
        let bytes = self.source.block(self.block)?;
        self.source.release(self.block, IN_USE_FOR);
        Ok(look(&bytes[self.range.clone()]))
    }

    /// Removes up to `bytes_max` bytes from the front of the slice, and returns a copy of them.
    ///
    /// # Errors
    /// The block has left the cache, and cannot be downloaded now.
    pub async fn take(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        let bytes = self.source.tier.wait_for(|| self.source.block(self.block)).await;
        let bytes = bytes.ok_or_else(|| io::Error::other("the bucket cannot be read"))?;
        let end = self.range.start + self.length().min(bytes_max);
        let piece = Bytes::copy_from_slice(&bytes[self.range.start..end]);
        self.range.start = end;
        self.source
            .release(self.block, if end < bytes.len() { IN_USE_FOR } else { Duration::ZERO });
        Ok(piece)
    }
}
