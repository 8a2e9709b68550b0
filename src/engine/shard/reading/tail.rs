//! The fast path for a reader that keeps up with producers. Such a read needs no load of an index,
//! no header walk and no check for damage.

use std::time::Instant;

use super::Reader;
use super::slice::ReadSlice;
use crate::log::ReadLimit;
use crate::units::{ByteCount, Offset};

impl Reader {
    /// Locates all batches from `offset` to `limit`. They must lie in the trusted tail of the
    /// active segment and before the last stable offset `stable`, and must fit into `bytes_max`.
    ///
    /// `None` does not mean that there are no batches: the caller must then take the general path.
    pub(crate) async fn locate_tail(
        &self,
        offset: Offset,
        limit: ReadLimit,
        stable: Option<Offset>,
        bytes_max: ByteCount,
    ) -> Option<ReadSlice> {
        self.cell.between_cuts().await;
        let slice = self.cell.log_mut().locate_exact_tail(offset, limit)?;
        let start = (slice.segment, slice.at);
        let length = slice.end - slice.at;

        let log = self.cell.log();
        let mut trust = self.cell.reading.trust.borrow_mut();
        let is_stable = stable.is_none_or(|stable| {
            log.cursors().high_watermark <= stable && log.unconfirmed_for(slice.segment).is_none()
        });
        let is_trusted =
            trust.is_freshly_written(start) && trust.is_tail(start) && !self.cell.refuses_reads();
        if !is_stable || !is_trusted || bytes_max < length {
            return None;
        }

        trust.note_end((slice.segment, slice.end), Instant::now());
        let pin = self.pin(slice.segment, slice.file);
        let batches = ReadSlice::new(self.reading.clone(), pin, slice.at, length);
        match limit {
            ReadLimit::HighWatermark => Some(batches),
            // A truncation may remove batches beyond the high watermark.
            ReadLimit::Stored => Some(batches.guarded()),
        }
    }
}
