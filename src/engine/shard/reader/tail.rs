//! The read of a reader that keeps up with producers. It needs no load, header walk or check.

use std::time::Instant;

use crate::log::ReadLimit;
use crate::shard::partition::Partition;
use crate::shard::slice::{FilePin, ReadSlice};
use crate::units::{ByteCount, Offset};

impl Partition {
    /// Whether damage has been found in this replica, so that every read fails.
    pub(crate) fn refuses_reads(&self) -> bool {
        self.check_undamaged().is_err()
    }

    /// All batches from `offset` to `limit`, if they lie in the trusted tail of the active segment,
    /// before `stable`, and within `bytes_max`. `None` says only that the general read must decide.
    pub(crate) async fn locate_tail(
        &self,
        offset: Offset,
        limit: ReadLimit,
        stable: Option<Offset>,
        bytes_max: ByteCount,
    ) -> Option<ReadSlice> {
        self.cell.between_cuts().await;
        let slice = self.cell.log_mut().locate_exact_tail(offset, limit)?;
        let log = self.cell.log();
        let mut trust = self.cell.trust.borrow_mut();
        let start = (slice.segment, slice.at);
        let length = slice.end - slice.at;
        let is_stable = stable.is_none_or(|stable| {
            log.cursors().high_watermark <= stable && log.unconfirmed_for(slice.segment).is_none()
        });
        let is_trusted = trust.is_own(start) && trust.is_tail(start) && !self.refuses_reads();
        if !is_stable || !is_trusted || bytes_max < length {
            return None;
        }
        trust.note_end((slice.segment, slice.end), Instant::now());
        let found = ReadSlice::new(FilePin::new(self, slice.segment, slice.file), slice.at, length);
        Some(if limit == ReadLimit::Stored { found.guarded() } else { found })
    }
}
