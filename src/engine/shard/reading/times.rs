//! Searches by time. The log's indexes give a range of one segment, and a scan of the batches in
//! that range finds the record.

use std::cmp::Reverse;

use super::headers::SliceBatches;
use super::index_lookup::INDEX_POLL_INTERVAL;
use super::locate::Wanted;
use super::{FoundRecord, ReadError, ReadSlice, Reader};
use crate::format::batch::BatchHeader;
use crate::format::record::RecordsIter;
use crate::format::stored;
use crate::log::reads::index_page::{IndexKey, IndexedTime};
use crate::log::{PartitionLog, ReadLimit, SegmentInfo, TimestampScan, TimestampSearch};
use crate::sorting::DynSort;
use crate::units::{ByteCount, Offset, Timestamp};

/// A scan doubles its reads from the shorter of these lengths to the longer.
const SCAN_BYTES_MIN: ByteCount = ByteCount(16 << 10);
const SCAN_BYTES_MAX: ByteCount = ByteCount(1 << 20);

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

    /// Begins the scan of a range.
    ///
    /// In a sealed segment, the time index has an entry for the search's target. The entry is right
    /// if its batch is the first one with its timestamp, and the scan then begins at that batch.
    /// Otherwise it begins at the start of the segment.
    async fn begin_scan(&self, range: TimestampScan) -> Result<BatchScan<'_>, ReadError> {
        let key = IndexKey::Timestamp(range.timestamp);
        let page = self.index_page(range.segment, range.file, key).await;
        let entry = page.floor_by_timestamp(range.timestamp);
        // A scan from the log start offset does not depend on the entry.
        let Some(entry) = entry.filter(|entry| range.offset_min < entry.offset) else {
            return Ok(BatchScan::new(self, range, range.from_offset));
        };

        // The preceding entry gives an offset before the first batch with that timestamp. If that
        // entry is the wrong one, its offset is still before this entry's.
        let previous = page.floor_by_timestamp(Timestamp(entry.timestamp.0 - 1));
        let previous_offset = previous.map_or(range.segment, |previous| previous.offset);
        let mut scan = BatchScan::new(self, range, previous_offset);
        if scan.advance_to(entry).await? {
            return Ok(scan);
        }
        self.note_wrong_index(range.segment);
        Ok(BatchScan::new(self, range, range.segment))
    }
}

/// Iterates over the batches of a segment. It skips damaged batches, and those whose records all
/// lie before the log start.
struct BatchScan<'a> {
    reader: &'a Reader,
    range: TimestampScan,
    /// The offset after the last batch that was taken from `batches`.
    next_offset: Offset,
    read_bytes: ByteCount,
    batches: Option<SliceBatches>,
    /// A batch that was put back.
    pending: Option<(BatchHeader, ReadSlice)>,
}

impl<'a> BatchScan<'a> {
    fn new(reader: &'a Reader, range: TimestampScan, from: Offset) -> BatchScan<'a> {
        let next_offset = from.max(range.offset_min).max(range.segment);
        let read_bytes = SCAN_BYTES_MIN;
        BatchScan { reader, range, next_offset, read_bytes, batches: None, pending: None }
    }

    /// Skips the batches before that of an entry of the time index. Returns `false` if a batch
    /// contradicts the entry.
    async fn advance_to(&mut self, entry: IndexedTime) -> Result<bool, ReadError> {
        while let Some((header, batch)) = self.next().await? {
            if Some(entry.offset) <= header.last_offset() {
                let is_entry_batch_lost = Some(entry.offset) < header.base();
                self.pending = Some((header, batch));
                return Ok(header.max_timestamp == entry.timestamp || is_entry_batch_lost);
            }
            if entry.timestamp <= header.max_timestamp {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the first record that matches the range's target timestamp.
    async fn first_record(mut self, rule: TimeMatch) -> Result<Option<FoundRecord>, ReadError> {
        let target = self.range.timestamp;
        while let Some((header, batch)) = self.next().await? {
            let may_have_record = match rule {
                TimeMatch::AtOrAfter => target <= header.max_timestamp,
                TimeMatch::Exact => target == header.max_timestamp,
            };
            if !may_have_record {
                continue;
            }

            let record =
                self.find_in_batch(&header, &batch, |timestamp| target <= timestamp).await?;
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
        if let Some((header, batch)) = self.next().await? {
            let visit_until_bound = |timestamp| {
                largest = largest.max(timestamp);
                upper_bound <= largest
            };
            self.find_in_batch(&header, &batch, visit_until_bound).await?;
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

    /// Returns the next batch and its header.
    async fn next(&mut self) -> Result<Option<(BatchHeader, ReadSlice)>, ReadError> {
        if self.pending.is_some() {
            return Ok(self.pending.take());
        }
        loop {
            if let Some(batches) = &mut self.batches
                && let Some((header, batch)) = batches.next().await?
            {
                let last_offset =
                    header.last_offset().ok_or(ReadError::Corrupt { at: batch.at })?;
                self.next_offset = last_offset + 1;
                return Ok(Some((header, batch)));
            }
            let Some(slice) = self.read_on().await? else { return Ok(None) };
            self.batches = Some(SliceBatches::new(slice));
        }
    }

    /// Locates the segment's next batches.
    async fn read_on(&mut self) -> Result<Option<ReadSlice>, ReadError> {
        let log = || self.reader.cell.log();
        loop {
            let offset = self.next_offset.max(log().local_start());
            if log().sealed_of(&self.range).is_some_and(|segment| segment.next_base <= offset) {
                return Ok(None);
            }
            let wanted = Wanted::new(offset, ReadLimit::HighWatermark, self.read_bytes, true);
            self.read_bytes = (self.read_bytes + self.read_bytes).min(SCAN_BYTES_MAX);
            match self.reader.locate_once(wanted).await {
                // Retention has overtaken the scan.
                Err(ReadError::Log(_)) if offset < log().local_start() => {}
                located => return located,
            }
        }
    }

    /// Reads a batch, and returns its first record that is not deleted and has a wanted timestamp.
    async fn find_in_batch(
        &self,
        header: &BatchHeader,
        batch: &ReadSlice,
        mut is_wanted: impl FnMut(Timestamp) -> bool,
    ) -> Result<Option<FoundRecord>, ReadError> {
        let bytes = batch.bytes().await?;
        let limit = self.reader.cell.log().config().decompressed_bytes_max;
        find_record(header, &bytes, self.range.offset_min, limit, &mut is_wanted)
            .ok_or(ReadError::Corrupt { at: batch.at })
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
