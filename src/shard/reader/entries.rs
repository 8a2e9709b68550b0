//! Entries of a sealed segment's index are checked where they are used. They have no checksum, and
//! a wrong one would hand out other records than those asked for, or bytes that are none.

use std::ops::Range;

use super::{HeaderWalk, ReadError};
use crate::disk::FileId;
use crate::shard::partition::Partition;
use crate::units::{Offset, Position};

impl Partition {
    /// The offset of the unchecked entry that names this position.
    pub(super) fn entry_at(&self, log: (Offset, FileId), at: Position) -> Option<Offset> {
        self.cell.log().sealed_entry(log, at).filter(|it| it.1 == at).map(|it| it.0)
    }

    /// A walk over a range. If its start is that of a wrong entry it begins earlier, at `known` at
    /// the earliest, where a batch does begin. The check reads the walk's own first window.
    pub(super) async fn walk(
        &self,
        log: (Offset, FileId),
        range: Range<Position>,
        known: Position,
    ) -> Result<HeaderWalk<'_>, ReadError> {
        let (segment, file) = log;
        let mut at = range.start;
        loop {
            let mut walk = HeaderWalk::new(&self.core, file, at, range.end);
            let entry = self.entry_at(log, at).filter(|_| known < at && at < range.end);
            let Some(offset) = entry else { return Ok(walk) };
            let base = match walk.next().await {
                Ok(found) => found.and_then(|(header, _)| header.base()),
                Err(ReadError::Corrupt { .. }) => None,
                Err(error) => return Err(error),
            };
            if base.is_some_and(|it| (segment..=offset).contains(&it)) {
                return Ok(HeaderWalk { at, ..walk });
            }
            self.note_wrong_index(segment);
            // Twice as far back each time: all entries may be wrong.
            let limit = Position(at.0.saturating_sub(1 + (range.start - at).0));
            at = self.cell.log().sealed_entry(log, limit).map_or(known, |it| it.1.max(known));
        }
    }

    pub(super) fn note_wrong_index(&self, segment: Offset) {
        self.core.stats.index_faults.add(1);
        if !self.cell.has_wrong_index.replace(true) {
            tracing::warn!(
                partition = %self.cell.directory.display(),
                %segment,
                "an index is wrong about its segment, so reads scan; `uringlog verify` tells which \
                 file is damaged, and a start rebuilds an index that was removed"
            );
        }
    }
}
