//! Entries of a sealed segment's index are checked where they are used. They have no checksum, and
//! a wrong one would hand out other records than those asked for, or bytes that are none.

use std::ops::Range;
use std::time::Duration;

use super::{HeaderWalk, ReadError};
use crate::disk::FileId;
use crate::log::TimestampScan;
use crate::logger;
use crate::shard::partition::Partition;
use crate::units::{Offset, Position, Timestamp};

/// A lookup that waits for a check looks again this often: a resume drops checks without a word.
const LOOK_EVERY: Duration = Duration::from_millis(200);

impl Partition {
    /// The offset of the unchecked entry that names this position.
    pub(super) fn entry_at(&self, segment: Offset, file: FileId, at: Position) -> Option<Offset> {
        self.cell.log().sealed_entry(segment, file, at).filter(|it| it.1 == at).map(|it| it.0)
    }

    /// A walk over a range. If its start is that of a wrong entry it begins earlier, at `known` at
    /// the earliest, where a batch does begin. The check reads the walk's own first window.
    pub(super) async fn walk(
        &self,
        segment: Offset,
        file: FileId,
        range: Range<Position>,
        known: Position,
    ) -> Result<HeaderWalk<'_>, ReadError> {
        let mut at = range.start;
        loop {
            let mut walk = HeaderWalk::new(&self.core, file, at, range.end);
            let entry = self.entry_at(segment, file, at).filter(|_| known < at && at < range.end);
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
            at = self
                .cell
                .log()
                .sealed_entry(segment, file, limit)
                .map_or(known, |it| it.1.max(known));
        }
    }

    /// Waits until the largest timestamps are confirmed by which a search for `target` passes over
    /// segments; without a target, all of them.
    pub(super) async fn confirm_before(
        &self,
        target: Option<Timestamp>,
        from: Offset,
    ) -> Result<(), ReadError> {
        loop {
            let awaited = self.cell.log_mut().confirm_before(target, from);
            let Some(segment) = awaited else { return Ok(()) };
            self.core.queue_housekeeping(&self.cell);
            loop {
                self.cell.log().check_readable()?;
                let outcome = self.cell.log().index_check_outcome(segment);
                if let Some(outcome) = outcome {
                    break outcome.map_err(ReadError::Disk)?;
                }
                let _ = tokio::time::timeout(LOOK_EVERY, self.cell.loaded.notified()).await;
            }
        }
    }

    /// Where a search by time begins: at the batch of its time entry if that is the first with the
    /// entry's timestamp, and otherwise at the start of the segment.
    pub(super) async fn search_start(&self, range: &TimestampScan) -> Result<Position, ReadError> {
        let entry = self.cell.log().time_entry_of(range);
        let Some((timestamp, offset, from)) = entry else { return Ok(range.from) };
        let past_damage = |at| self.cell.log().position_past_corruption(range.segment, at);
        let segment = range.segment;
        let file = range.file;
        let from = past_damage(from);
        let known = self.cell.log().sound_from(range.segment, from).at;
        let mut walk = self.walk(segment, file, from..range.to, known).await?;
        loop {
            walk.at = past_damage(walk.at);
            let (header, at) = match walk.next().await {
                Ok(Some(found)) => found,
                Ok(None) => return Ok(range.to),
                // Damage says nothing against the entry, and the search may not need those bytes.
                Err(ReadError::Corrupt { .. }) => return Ok(range.from),
                Err(error) => return Err(error),
            };
            let is_before = header.last_offset() < Some(offset);
            if is_before && header.max_timestamp < timestamp {
                continue;
            }
            // The entry's own batch may be lost.
            if !is_before && (header.max_timestamp == timestamp || Some(offset) < header.base()) {
                return Ok(at);
            }
            self.note_wrong_index(range.segment);
            return Ok(Position(0));
        }
    }

    pub(super) fn note_wrong_index(&self, segment: Offset) {
        self.cell.log_mut().compare_indexes(segment);
        self.core.stats.index_faults.add(1);
        if !self.cell.has_wrong_index.replace(true) {
            logger::warn!(
                partition = %self.cell.directory.display(),
                %segment,
                "an index is wrong about its segment, so reads scan; it is rebuilt unless the \
                 segment itself is damaged"
            );
        }
    }
}
