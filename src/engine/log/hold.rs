//! What a backup needs of a running log: segments that keep their names while it opens them, where
//! the high watermark stands, and the bytes before it that the file lacks.

use super::partition::{LogState, PartitionLog};
use crate::units::{Offset, Position, usize_of};

impl PartitionLog {
    /// Retention and compaction go on, but rename no segment until [`PartitionLog::release_names`].
    /// Says whether the names are final: a swap that has begun is finished.
    pub fn hold_names(&mut self) -> bool {
        self.housekeeping.holds_names = true;
        !self.cleaning.is_swapping() || matches!(self.state, LogState::Offline(_))
    }

    /// Says whether they were held until now. A resume forgets it.
    pub fn release_names(&mut self) -> bool {
        std::mem::take(&mut self.housekeeping.holds_names)
    }

    /// The segment and the position of the high watermark.
    pub fn watermark_position(&self) -> (Offset, Position) {
        (self.readable.segment, self.readable.at)
    }

    /// The bytes before an earlier [`PartitionLog::watermark_position`] that only the write cache
    /// has. `None` if the log has gone offline with them.
    pub fn unwritten_before(&self, (segment, at): (Offset, Position)) -> Option<Vec<u8>> {
        if at == Position(0) || (segment, at) <= self.written_end() {
            return Some(Vec::new());
        }
        if matches!(self.state, LogState::Offline(_)) || segment != self.end.segment {
            return None;
        }
        let from = self.cache.written_in(segment);
        let mut bytes = vec![0; usize_of((at - from).0)];
        let missing = self.cached(self.file_of_unwritten(), from..at).copy_to_end_of(&mut bytes);
        (missing == 0).then_some(bytes)
    }
}
