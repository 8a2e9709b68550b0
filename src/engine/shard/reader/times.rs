//! Lookups by time: the log names a range, and its batches give the record.

use std::cmp::Reverse;

use super::checks::{CHECK_BYTES_MIN, CheckOutcome};
use super::{FoundRecord, HeaderWalk, ReadError};
use crate::format::batch::BatchHeader;
use crate::format::record::RecordsIter;
use crate::format::stored;
use crate::log::{PartitionLog, SegmentInfo, TimestampScan, TimestampSearch};
use crate::shard::partition::Partition;
use crate::shard::slice::FilePin;
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, Position, Timestamp};

impl Partition {
    /// The first record at or after `target` in offset order (`UnifiedLog.fetchOffsetByTimestamp`).
    ///
    /// # Errors
    /// [`ReadError::Disk`], [`ReadError::Corrupt`].
    pub async fn offset_for_timestamp(
        &self,
        target: Timestamp,
    ) -> Result<Option<FoundRecord>, ReadError> {
        self.past_damage(|| self.first_from(target)).await
    }

    async fn first_from(&self, target: Timestamp) -> Result<Option<FoundRecord>, ReadError> {
        let mut from = Offset(0);
        loop {
            self.confirm_before(Some(target), from).await?;
            let range = self.searched(|log| log.timestamp_search_from(target, from)).await?;
            let Some(range) = range else { return Ok(None) };
            let sealed = self.cell.log().sealed_of(&range);
            match (self.served(range).await?.first(false).await?, sealed) {
                // The segment's newest records are lost or deleted.
                (None, Some(sealed)) => from = sealed.next_base,
                (found, _) => return Ok(found),
            }
        }
    }

    /// The first record with the partition's largest timestamp.
    ///
    /// # Errors
    /// [`ReadError::Disk`], [`ReadError::Corrupt`].
    pub async fn offset_of_max_timestamp(&self) -> Result<Option<FoundRecord>, ReadError> {
        self.past_damage(|| self.first_of_largest()).await
    }

    async fn first_of_largest(&self) -> Result<Option<FoundRecord>, ReadError> {
        self.confirm_before(None, Offset(0)).await?;
        let Some(range) = self.searched(PartitionLog::max_timestamp_search).await? else {
            return Ok(None);
        };
        if let Some(found) = self.served(range).await?.first(true).await? {
            return Ok(Some(found));
        }
        match self.largest_left().await? {
            Timestamp::NONE => Ok(None),
            largest => self.first_from(largest).await,
        }
    }

    /// The largest timestamp that is still served. Indexes also know those of lost and deleted
    /// records, so they give only an upper bound for each segment.
    async fn largest_left(&self) -> Result<Timestamp, ReadError> {
        let log_start = self.cell.log().cursors().log_start;
        let mut segments: Vec<_> =
            self.cell.log().segments().filter(|it| log_start < it.next_base).collect();
        segments.dyn_sort_by_key(|it| Reverse(it.largest_timestamp));
        let mut largest = Timestamp::NONE;
        for SegmentInfo { base, largest_timestamp: bound, .. } in segments {
            // Only a segment that has lost the record of its bound is walked whole.
            for target in [bound, largest] {
                let search = |log: &mut PartitionLog| log.timestamp_search_from(target, base);
                if largest < bound
                    && let Some(range) = self.searched(search).await?
                {
                    largest = largest.max(self.served(range).await?.largest(bound).await?);
                }
            }
        }
        Ok(largest)
    }

    /// The range that a search names, once its segment is loaded.
    async fn searched(
        &self,
        search: impl Fn(&mut PartitionLog) -> Result<TimestampSearch, crate::log::ReadError>,
    ) -> Result<Option<TimestampScan>, ReadError> {
        loop {
            let found = search(&mut self.cell.log_mut())?;
            match found {
                TimestampSearch::Nothing => return Ok(None),
                TimestampSearch::Scan(range) => return Ok(Some(range)),
                TimestampSearch::Load(plan) => self.load(plan).await?,
                TimestampSearch::Loading => self.cell.loaded.notified().await,
            }
        }
    }

    async fn served(&self, range: TimestampScan) -> Result<Served<'_>, ReadError> {
        self.core.sealed.borrow_mut().touch(self.cell.number, range.segment);
        let _pin = FilePin::new(self, range.segment, range.file);
        let from = self.search_start(&range).await?;
        let from = self.cell.log().position_past_corruption(range.segment, from);
        let known = self.cell.log().sound_from(range.segment, from).at;
        let walk = self.walk(range.segment, range.file, from..range.to, known).await?;
        Ok(Served { partition: self, range, checked_to: walk.at, walk, _pin })
    }
}

/// The batches of a range that are neither damaged nor deleted as a whole.
struct Served<'a> {
    partition: &'a Partition,
    range: TimestampScan,
    walk: HeaderWalk<'a>,
    /// Batches that begin before it need no further check.
    checked_to: Position,
    _pin: FilePin,
}

impl Served<'_> {
    /// The record that the range is searched for.
    async fn first(mut self, only_equal: bool) -> Result<Option<FoundRecord>, ReadError> {
        let target = self.range.timestamp;
        while let Some((header, at)) = self.next().await? {
            if header.max_timestamp < target || (only_equal && header.max_timestamp != target) {
                continue;
            }
            let found = self.find(&header, at, |time| target <= time).await?;
            if found.is_some() || only_equal {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The largest timestamp, which is known to be `bound` at most.
    async fn largest(mut self, bound: Timestamp) -> Result<Timestamp, ReadError> {
        let mut largest = Timestamp::NONE;
        // The log may start within the first batch.
        if let Some((header, at)) = self.next().await? {
            let reaches_bound = |time| {
                largest = largest.max(time);
                bound <= largest
            };
            self.find(&header, at, reaches_bound).await?;
        }
        while largest < bound
            && let Some((header, _)) = self.next().await?
        {
            // Compaction leaves batches that have a time but no record.
            if header.record_count != 0 {
                largest = largest.max(header.max_timestamp);
            }
        }
        Ok(largest)
    }

    async fn next(&mut self) -> Result<Option<(BatchHeader, Position)>, ReadError> {
        let Served { partition, range, walk, checked_to, .. } = self;
        loop {
            let past = partition.cell.log().position_past_corruption(range.segment, walk.at);
            // A check ends at a corrupt range.
            let has_skipped = std::mem::replace(&mut walk.at, past) < past;
            if has_skipped || *checked_to <= past {
                let until = range.to.min(past + CHECK_BYTES_MIN);
                let outcome = partition.check(range.segment, range.file, past..until).await?;
                if outcome == CheckOutcome::Damaged {
                    *checked_to = past;
                    continue;
                }
                *checked_to = until;
            }
            let Some((header, at)) = walk.next().await? else { return Ok(None) };
            if range.offset_min <= header.last_offset().ok_or(ReadError::Corrupt { at })? {
                return Ok(Some((header, at)));
            }
        }
    }

    /// The first record of a batch that is not deleted and has a wanted time.
    async fn find(
        &self,
        header: &BatchHeader,
        at: Position,
        mut is_wanted: impl FnMut(Timestamp) -> bool,
    ) -> Result<Option<FoundRecord>, ReadError> {
        let bytes = self.partition.core.bytes_of(self.range.file, at, header.size).await?;
        let limit = self.partition.cell.log().config().decompressed_bytes_max;
        let found = find_record(header, &bytes, self.range.offset_min, limit, &mut is_wanted);
        found.ok_or(ReadError::Corrupt { at })
    }
}

/// Looks for a batch's first record from `offset_min` on that has a wanted time. Returns `None` if
/// the batch cannot be read. `limit` is for its decompressed records.
pub fn find_record(
    header: &BatchHeader,
    bytes: &[u8],
    offset_min: Offset,
    limit: ByteCount,
    is_wanted: &mut dyn FnMut(Timestamp) -> bool,
) -> Option<Option<FoundRecord>> {
    let (header, payload) = match stored::unpack(header, bytes, limit) {
        Ok(unpacked) => unpacked,
        // A run with more memory took this batch. From its start a reader misses no record.
        Err(error) if error.exceeded_limit().is_some() => {
            let found = (header.max_timestamp, header.base()?.max(offset_min), header.leader_epoch);
            return Some(is_wanted(header.max_timestamp).then_some(found));
        }
        Err(_) => return None,
    };
    let base = header.base()?;
    for record in RecordsIter::new(&header, &payload) {
        let record = record.ok()?;
        let delta = u64::try_from(record.offset_delta).ok()?;
        let offset = Some(base + delta).filter(|it| *it <= Offset::MAX)?;
        if offset_min <= offset && is_wanted(record.timestamp) {
            return Some(Some((record.timestamp, offset, header.leader_epoch)));
        }
    }
    Some(None)
}
