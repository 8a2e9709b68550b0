//! Verifies an entry of a sealed segment's index when a reader uses it.
//!
//! Index files have no checksum. With a wrong entry, a reader would get other records than it has
//! asked for, or bytes that are not records at all.

use std::ops::Range;
use std::time::Duration;

use super::{HeaderWalk, ReadError};
use crate::disk::FileId;
use crate::log::TimestampScan;
use crate::logger;
use crate::shard::partition::Partition;
use crate::units::{Offset, Position, Timestamp};

/// A search that waits for the check of an index polls at this interval, because a log that resumes
/// serving drops its checks without waking anybody.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Partition {
    /// If the index of a sealed segment has an entry for exactly this position, returns its offset.
    pub(super) fn unchecked_entry_at(
        &self,
        segment: Offset,
        file: FileId,
        at: Position,
    ) -> Option<Offset> {
        let (offset, position) = self.cell.log().sealed_entry(segment, file, at)?;
        (position == at).then_some(offset)
    }

    /// Begins a header walk over a range.
    ///
    /// If the range starts at an index entry, the entry is compared with the batch there. That
    /// costs no extra read, since the walk keeps its window. If the entry is wrong, the walk begins
    /// at an earlier one, but never before `known_start`, where a batch is known to begin.
    pub(super) async fn begin_walk(
        &self,
        segment: Offset,
        file: FileId,
        range: Range<Position>,
        known_start: Position,
    ) -> Result<HeaderWalk<'_>, ReadError> {
        let mut at = range.start;
        loop {
            let mut walk = HeaderWalk::new(&self.core, file, at, range.end);
            if at <= known_start || range.end <= at {
                return Ok(walk);
            }
            let Some(entry_offset) = self.unchecked_entry_at(segment, file, at) else {
                return Ok(walk);
            };

            let base_offset = match walk.next().await {
                Ok(Some((header, _))) => header.base(),
                Ok(None) | Err(ReadError::Corrupt { .. }) => None,
                Err(error) => return Err(error),
            };
            let is_entry_right =
                base_offset.is_some_and(|base| segment <= base && base <= entry_offset);
            if is_entry_right {
                // Rewind, so that the caller gets the first batch too.
                walk.at = at;
                return Ok(walk);
            }
            self.note_wrong_index(segment);

            // All entries may be wrong, so each attempt goes back twice as far as the last one.
            let distance = range.start - at;
            let limit = Position(at.0.saturating_sub(distance.0 + 1));
            let earlier_entry = self.cell.log().sealed_entry(segment, file, limit);
            at = match earlier_entry {
                Some((_, position)) => position.max(known_start),
                None => known_start,
            };
        }
    }

    /// A search for `target` from the offset `from` skips the segments whose largest timestamp is
    /// too small. This waits until those timestamps, which come from the time indexes, have been
    /// confirmed. Without a target, it waits for all segments.
    pub(super) async fn confirm_timestamps(
        &self,
        target: Option<Timestamp>,
        from: Offset,
    ) -> Result<(), ReadError> {
        loop {
            let unconfirmed = self.cell.log_mut().confirm_before(target, from);
            let Some(segment) = unconfirmed else { return Ok(()) };
            self.core.queue_housekeeping(&self.cell);
            self.wait_for_index_check(segment).await?;
        }
    }

    async fn wait_for_index_check(&self, segment: Offset) -> Result<(), ReadError> {
        loop {
            self.cell.log().check_readable()?;
            let outcome = self.cell.log().index_check_outcome(segment);
            if let Some(outcome) = outcome {
                return outcome.map_err(ReadError::Disk);
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, self.cell.loaded.notified()).await;
        }
    }

    /// Returns the position at which a search by time begins.
    ///
    /// In a sealed segment, the start of `scan` comes from an entry of the time index. The entry is
    /// right if its batch is the first one with its timestamp, and the search then begins at that
    /// batch. Otherwise it begins at the start of the segment.
    pub(super) async fn search_start(&self, scan: &TimestampScan) -> Result<Position, ReadError> {
        let Some(entry) = self.cell.log().time_entry_of(scan) else {
            return Ok(scan.from);
        };

        let segment = scan.segment;
        let skip_damage = |at| self.cell.log().position_past_corruption(segment, at);
        let from = skip_damage(entry.verify_from);
        let known_start = self.cell.log().sound_from(segment, from).at;
        let mut walk = self.begin_walk(segment, scan.file, from..scan.to, known_start).await?;
        loop {
            walk.at = skip_damage(walk.at);
            let (header, at) = match walk.next().await {
                Ok(Some(batch)) => batch,
                Ok(None) => return Ok(scan.to),
                // A damaged batch does not show that the entry is wrong, and the search may not
                // need that batch.
                Err(ReadError::Corrupt { .. }) => return Ok(scan.from),
                Err(error) => return Err(error),
            };

            let is_before_entry = header.last_offset() < Some(entry.offset);
            if is_before_entry {
                if header.max_timestamp < entry.timestamp {
                    continue;
                }
            } else {
                let is_entry_batch_lost = Some(entry.offset) < header.base();
                if header.max_timestamp == entry.timestamp || is_entry_batch_lost {
                    return Ok(at);
                }
            }

            // The batch contradicts the entry.
            self.note_wrong_index(segment);
            return Ok(Position(0));
        }
    }

    /// Asks the log to compare a segment's indexes with its batches. Only the first wrong index of
    /// a partition is logged.
    pub(super) fn note_wrong_index(&self, segment: Offset) {
        self.cell.log_mut().compare_indexes(segment);
        self.core.stats.index_faults.add(1);

        let was_logged = self.cell.has_wrong_index.replace(true);
        if !was_logged {
            logger::warn!(
                partition = %self.cell.directory.display(),
                %segment,
                "an index is wrong about its segment, so reads scan; it is rebuilt unless the \
                 segment itself is damaged"
            );
        }
    }
}
