//! Gives the backup of a running log what its files do not show: the position of the high
//! watermark, and the bytes before that position that are not written yet. The backup also
//! needs `cleanup/freeze`.

use crate::log::partition::PartitionLog;
use crate::log::state::LogState;
use crate::units::{Offset, Position, usize_of};

impl PartitionLog {
    /// The base offset of the high watermark's segment, and its position in that segment.
    pub fn watermark_position(&self) -> (Offset, Position) {
        (self.boundaries.readable().segment, self.boundaries.readable().at)
    }

    /// Returns the bytes that only the write cache has, up to an earlier result of
    /// [`PartitionLog::watermark_position`]. Returns `None` if the log has gone offline before it
    /// wrote them.
    pub fn unwritten_before(&self, (segment, at): (Offset, Position)) -> Option<Vec<u8>> {
        let is_all_written = at == Position(0) || (segment, at) <= self.written_end();
        if is_all_written {
            return Some(Vec::new());
        }
        if matches!(self.state, LogState::Offline(_)) || segment != self.boundaries.end().segment {
            return None;
        }

        let from = self.boundaries.written().position_in(segment);
        let mut bytes = vec![0; usize_of((at - from).0)];
        let cached = self.cached(self.file_of_unwritten(), from..at);
        let missing_bytes = cached.copy_to_end_of(&mut bytes);
        (missing_bytes == 0).then_some(bytes)
    }
}
