//! Verifies an entry of a sealed segment's index when a reader uses it.
//!
//! Index files have no checksum. With a wrong entry, a reader would get other records than it has
//! asked for, or bytes that are not records at all.

use std::ops::Range;
use std::time::Duration;

use super::header_walk::HeaderWalk;
use super::{ReadError, Reader};
use crate::disk::FileId;
use crate::log::TimestampScan;
use crate::log::index_page::{IndexKey, IndexPage, IndexedTime};
use crate::logger;
use crate::units::{Offset, Position, Timestamp};

/// A search that waits for the check of an index polls at this interval, because a log that resumes
/// serving drops its checks without waking anybody.
pub(super) const INDEX_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Reader {
    /// Begins a header walk over a range.
    ///
    /// If the range starts at an entry of `page`, the entry is compared with the batch there. That
    /// costs no extra read, since the walk keeps its window. If the entry is wrong, the walk begins
    /// at an earlier one, but never before `known_start`, where a batch is known to begin.
    pub(super) async fn begin_walk(
        &self,
        segment: Offset,
        file: FileId,
        page: &IndexPage,
        range: Range<Position>,
        known_start: Position,
    ) -> Result<HeaderWalk<'_>, ReadError> {
        let mut at = range.start;
        loop {
            let mut walk = HeaderWalk::new(&self.reading, file, at, range.end);
            if at <= known_start || range.end <= at {
                return Ok(walk);
            }
            let Some(entry) = page.floor_by_position(at).filter(|entry| entry.at == at) else {
                return Ok(walk);
            };

            let base_offset = match walk.next().await {
                Ok(Some((header, _))) => header.base(),
                Ok(None) | Err(ReadError::Corrupt { .. }) => None,
                Err(error) => return Err(error),
            };
            let is_entry_right =
                base_offset.is_some_and(|base| segment <= base && base <= entry.last_offset);
            if is_entry_right {
                // Rewind, so that the caller gets the first batch too.
                walk.at = at;
                return Ok(walk);
            }
            self.note_wrong_index(segment);

            // All entries may be wrong, so each attempt goes back twice as far as the last one.
            let distance = range.start - at;
            let limit = Position(at.0.saturating_sub(distance.0 + 1));
            at = match page.floor_by_position(limit) {
                Some(earlier) => earlier.at.max(known_start),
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
            self.reading.partitions.queue_housekeeping(&self.cell);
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
            let _ = tokio::time::timeout(INDEX_POLL_INTERVAL, self.cell.until_loaded()).await;
        }
    }

    /// Begins the walk of a search by time.
    ///
    /// In a sealed segment, the time index has an entry for the search's target. The entry is right
    /// if its batch is the first one with its timestamp, and the search then begins at that batch.
    /// Otherwise it begins at the start of the segment.
    pub(super) async fn begin_search(
        &self,
        scan: &TimestampScan,
    ) -> Result<HeaderWalk<'_>, ReadError> {
        let key = IndexKey::Timestamp(scan.timestamp);
        let page = self.index_page(scan.segment, scan.file, key).await;
        let entry = page.floor_by_timestamp(scan.timestamp);
        // A scan from the log start offset does not depend on the entry.
        let Some(entry) = entry.filter(|entry| scan.offset_min < entry.offset) else {
            return self.begin_walk_before(scan, scan.offset_min).await;
        };

        // The preceding entry gives a position before the first batch with that timestamp. If that
        // entry is the wrong one, its offset is still before this entry's.
        let previous = page.floor_by_timestamp(Timestamp(entry.timestamp.0 - 1));
        let previous_offset = previous.map_or(scan.segment, |previous| previous.offset);
        let walk = self.begin_walk_before(scan, previous_offset).await?;
        match self.confirm_time_entry(scan, entry, walk).await? {
            Some(at) => Ok(HeaderWalk::new(&self.reading, scan.file, at, scan.to)),
            // A damaged batch does not show that the entry is wrong, and the search may not need
            // that batch.
            None => self.begin_walk_before(scan, entry.offset).await,
        }
    }

    /// Begins a walk over a scan's range, at the last indexed batch at or before `offset`.
    async fn begin_walk_before(
        &self,
        scan: &TimestampScan,
        offset: Offset,
    ) -> Result<HeaderWalk<'_>, ReadError> {
        let TimestampScan { segment, file, .. } = *scan;
        let page = if segment < offset {
            self.index_page(segment, file, IndexKey::Offset(offset)).await
        } else {
            IndexPage::default()
        };
        let indexed = page.floor_by_offset(offset).map_or(scan.from, |entry| entry.at);
        let from = self.cell.log().position_past_corruption(segment, indexed.min(scan.to));
        let known_start = self.cell.log().sound_from(segment, from).at;
        self.begin_walk(segment, file, &page, from..scan.to, known_start).await
    }

    /// Walks up to the batch of an entry of the time index, and returns the position at which the
    /// search begins. Returns `None` if the walk meets damage.
    async fn confirm_time_entry(
        &self,
        scan: &TimestampScan,
        entry: IndexedTime,
        mut walk: HeaderWalk<'_>,
    ) -> Result<Option<Position>, ReadError> {
        let segment = scan.segment;
        loop {
            walk.at = self.cell.log().position_past_corruption(segment, walk.at);
            let (header, at) = match walk.next().await {
                Ok(Some(batch)) => batch,
                Ok(None) => return Ok(Some(scan.to)),
                Err(ReadError::Corrupt { .. }) => return Ok(None),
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
                    return Ok(Some(at));
                }
            }

            // The batch contradicts the entry.
            self.note_wrong_index(segment);
            return Ok(Some(Position(0)));
        }
    }

    /// Asks the log to compare a segment's indexes with its batches. Only the first wrong index of
    /// a partition is logged.
    pub(super) fn note_wrong_index(&self, segment: Offset) {
        self.cell.log_mut().compare_indexes(segment);
        self.reading.stats.index_faults.add(1);

        let was_logged = self.cell.reading.has_wrong_index.replace(true);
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
