//! Searches by time. The log's indexes give a range of one segment, and a scan of the batches in
//! that range finds the record.

use std::cmp::Reverse;

use super::checks::{CHECK_BYTES_MIN, CheckOutcome};
use super::header_walk::HeaderWalk;
use super::{FoundRecord, ReadError, Reader};
use crate::format::batch::BatchHeader;
use crate::format::record::RecordsIter;
use crate::format::stored;
use crate::log::{PartitionLog, SegmentInfo, TimestampScan, TimestampSearch};
use crate::shard::plans::FilePin;
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, Position, Timestamp};

/// The relation that a record's timestamp must have to the target of a search.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimeMatch {
    AtOrAfter,
    /// Only the first batch whose largest timestamp equals the target is searched.
    Exact,
}

impl Reader {
    /// Implements [`crate::Partition::offset_for_timestamp`].
    pub async fn offset_for_timestamp(
        &self,
        target: Timestamp,
    ) -> Result<Option<FoundRecord>, ReadError> {
        self.past_damage(|| self.first_at_or_after(target)).await
    }

    async fn first_at_or_after(&self, target: Timestamp) -> Result<Option<FoundRecord>, ReadError> {
        let mut from = Offset(0);
        loop {
            self.confirm_timestamps(Some(target), from).await?;
            let range = self.range_to_scan(|log| log.timestamp_search_from(target, from)).await?;
            let Some(range) = range else { return Ok(None) };
            let sealed_segment = self.cell.log().sealed_of(&range);

            let scan = self.begin_scan(range).await?;
            if let Some(record) = scan.first_record(TimeMatch::AtOrAfter).await? {
                return Ok(Some(record));
            }

            // The segment's newest records are lost or deleted, so the next segment is searched.
            let Some(segment) = sealed_segment else { return Ok(None) };
            from = segment.next_base;
        }
    }

    /// Implements [`crate::Partition::offset_of_max_timestamp`].
    pub async fn offset_of_max_timestamp(&self) -> Result<Option<FoundRecord>, ReadError> {
        self.past_damage(|| self.first_with_max_timestamp()).await
    }

    async fn first_with_max_timestamp(&self) -> Result<Option<FoundRecord>, ReadError> {
        self.confirm_timestamps(None, Offset(0)).await?;
        let Some(range) = self.range_to_scan(PartitionLog::max_timestamp_search).await? else {
            return Ok(None);
        };
        let scan = self.begin_scan(range).await?;
        if let Some(record) = scan.first_record(TimeMatch::Exact).await? {
            return Ok(Some(record));
        }

        // The record that the indexes point to is lost or deleted.
        match self.largest_readable_timestamp().await? {
            Timestamp::NONE => Ok(None),
            largest => self.first_at_or_after(largest).await,
        }
    }

    /// Returns the largest timestamp of the records that can still be read. The indexes also cover
    /// lost and deleted records, so they give only an upper bound for each segment.
    async fn largest_readable_timestamp(&self) -> Result<Timestamp, ReadError> {
        let log_start = self.cell.log().cursors().log_start;
        let mut segments: Vec<_> =
            self.cell.log().segments().filter(|segment| log_start < segment.next_base).collect();
        segments.dyn_sort_by_key(|segment| Reverse(segment.largest_timestamp));

        let mut largest = Timestamp::NONE;
        for SegmentInfo { base, largest_timestamp: upper_bound, .. } in segments {
            // The first search goes straight to the record at the upper bound. Only if that record
            // is gone does the second search scan all batches that could exceed `largest`.
            for target in [upper_bound, largest] {
                if upper_bound <= largest {
                    break;
                }
                let search = |log: &mut PartitionLog| log.timestamp_search_from(target, base);
                if let Some(range) = self.range_to_scan(search).await? {
                    let scan = self.begin_scan(range).await?;
                    let largest_in_range = scan.largest_timestamp(upper_bound).await?;
                    largest = largest.max(largest_in_range);
                }
            }
        }
        Ok(largest)
    }

    /// Returns the range that `search` finds in the log's indexes, and loads segments as needed.
    async fn range_to_scan(
        &self,
        search: impl Fn(&mut PartitionLog) -> Result<TimestampSearch, crate::log::ReadError>,
    ) -> Result<Option<TimestampScan>, ReadError> {
        loop {
            let next_step = search(&mut self.cell.log_mut())?;
            match next_step {
                TimestampSearch::Nothing => return Ok(None),
                TimestampSearch::Scan(range) => return Ok(Some(range)),
                TimestampSearch::Load(plan) => self.load_segment(plan).await?,
                TimestampSearch::Loading => self.cell.until_loaded().await,
            }
        }
    }

    async fn begin_scan(&self, range: TimestampScan) -> Result<BatchScan<'_>, ReadError> {
        self.reading.runner.touch_sealed(&self.cell, range.segment);
        let pin = self.pin(range.segment, range.file);
        let walk = self.begin_search(&range).await?;
        Ok(BatchScan { reader: self, range, checked_to: walk.at, walk, _pin: pin })
    }
}

/// Iterates over the batches of a range. It skips damaged batches, and those whose records all lie
/// before the log start.
struct BatchScan<'a> {
    reader: &'a Reader,
    range: TimestampScan,
    walk: HeaderWalk<'a>,
    /// The batches that begin before this position need no further check.
    checked_to: Position,
    _pin: FilePin,
}

impl BatchScan<'_> {
    /// Returns the first record that matches the range's target timestamp.
    async fn first_record(mut self, rule: TimeMatch) -> Result<Option<FoundRecord>, ReadError> {
        let target = self.range.timestamp;
        while let Some((header, at)) = self.next().await? {
            let may_have_record = match rule {
                TimeMatch::AtOrAfter => target <= header.max_timestamp,
                TimeMatch::Exact => target == header.max_timestamp,
            };
            if !may_have_record {
                continue;
            }

            let record = self.find_in_batch(&header, at, |timestamp| target <= timestamp).await?;
            if record.is_some() || rule == TimeMatch::Exact {
                return Ok(record);
            }
        }
        Ok(None)
    }

    /// Returns the largest timestamp in the range, which is known to be at most `upper_bound`.
    async fn largest_timestamp(mut self, upper_bound: Timestamp) -> Result<Timestamp, ReadError> {
        let mut largest = Timestamp::NONE;

        // The log may start within the first batch, so that batch's records are visited one by one.
        if let Some((header, at)) = self.next().await? {
            let visit_until_bound = |timestamp| {
                largest = largest.max(timestamp);
                upper_bound <= largest
            };
            self.find_in_batch(&header, at, visit_until_bound).await?;
        }

        while largest < upper_bound
            && let Some((header, _)) = self.next().await?
        {
            // Compaction leaves batches that have a timestamp but no record.
            if header.record_count != 0 {
                largest = largest.max(header.max_timestamp);
            }
        }
        Ok(largest)
    }

    /// Returns the header and the position of the next batch.
    async fn next(&mut self) -> Result<Option<(BatchHeader, Position)>, ReadError> {
        let BatchScan { reader, range, walk, checked_to, .. } = self;
        loop {
            let start = reader.cell.log().position_past_corruption(range.segment, walk.at);
            let has_skipped_damage = walk.at < start;
            walk.at = start;

            // A check stops at a corrupt range, so the batches after that range need a new one.
            if has_skipped_damage || *checked_to <= start {
                let until = range.to.min(start + CHECK_BYTES_MIN);
                let checked = reader.check(range.segment, range.file, start..until).await?;
                if checked.outcome == CheckOutcome::Damaged {
                    *checked_to = start;
                    continue;
                }
                *checked_to = until;
            }

            let Some((header, at)) = walk.next().await? else { return Ok(None) };
            let last_offset = header.last_offset().ok_or(ReadError::Corrupt { at })?;
            if range.offset_min <= last_offset {
                return Ok(Some((header, at)));
            }
        }
    }

    /// Reads a batch, and returns its first record that is not deleted and has a wanted timestamp.
    async fn find_in_batch(
        &self,
        header: &BatchHeader,
        at: Position,
        mut is_wanted: impl FnMut(Timestamp) -> bool,
    ) -> Result<Option<FoundRecord>, ReadError> {
        let bytes = self.reader.reading.read_range(self.range.file, at, header.size).await?;
        let limit = self.reader.cell.log().config().decompressed_bytes_max;
        find_record(header, &bytes, self.range.offset_min, limit, &mut is_wanted)
            .ok_or(ReadError::Corrupt { at })
    }
}

/// Looks for a batch's first record from `offset_min` on that has a wanted timestamp.
///
/// Returns `None` if the batch cannot be decoded, and `Some(None)` if it has no such record.
pub fn find_record(
    header: &BatchHeader,
    bytes: &[u8],
    offset_min: Offset,
    decompressed_bytes_max: ByteCount,
    is_wanted: &mut dyn FnMut(Timestamp) -> bool,
) -> Option<Option<FoundRecord>> {
    let (header, payload) = match stored::unpack(header, bytes, decompressed_bytes_max) {
        Ok(unpacked) => unpacked,
        // An earlier run with more memory has accepted this batch. Its first offset stands in for
        // the record, because a reader that begins there misses nothing.
        Err(error) if error.exceeded_limit().is_some() => {
            let first_offset = header.base()?.max(offset_min);
            if !is_wanted(header.max_timestamp) {
                return Some(None);
            }
            return Some(Some((header.max_timestamp, first_offset, header.leader_epoch)));
        }
        Err(_) => return None,
    };

    let base_offset = header.base()?;
    for record in RecordsIter::new(&header, &payload) {
        let record = record.ok()?;
        let delta = u64::try_from(record.offset_delta).ok()?;
        let offset = base_offset + delta;
        if Offset::MAX < offset {
            return None;
        }
        if offset_min <= offset && is_wanted(record.timestamp) {
            return Some(Some((record.timestamp, offset, header.leader_epoch)));
        }
    }
    Some(None)
}
