//! Compares the two indexes of a segment with its batches, and rebuilds them on the way.
//!
//! Recovery, the checks of a running log and the scrubber all use [`IndexComparison`], which stops
//! at damage. `uringlog verify` continues after damage, and shares [`PendingEntries`].

use std::ops::Range;

use crate::format::batch::BatchHeader;
use crate::format::durable_points::RecoveryCheckpoint;
use crate::format::index::{self, OFFSET_ENTRY_BYTES, OffsetEntry, TIME_ENTRY_BYTES, TimeEntry};
use crate::format::names::FileKind;
use crate::log::config::LogConfig;
use crate::log::segments::list::SegmentInfo;
use crate::log::segments::segment::{IndexBytes, Largest, relative};
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count, u64_of};

/// The number of entries that may be missing at the end of an offset index without a fault. Entries
/// can be missing because the bytes since the last entry are counted anew after each restart.
const MISSING_ENTRIES_MAX: usize = 4;

/// A comparison of a segment's indexes with its valid batches, which it takes in order.
#[derive(Debug)]
pub struct IndexComparison {
    base: Offset,
    /// The offset before which a batch must end.
    limit: Offset,
    /// The length of the `.log`.
    log_length: Position,
    /// `index.interval.bytes`.
    interval: ByteCount,
    index_bytes_max: ByteCount,
    /// The entries of the index files that are being checked.
    existing: PendingEntries,
    offset_faults: Faults,
    time_faults: Faults,
    /// The indexes that appending the batches would write.
    rebuilt: IndexBytes,
    bytes_since_entry: u64,
    largest: Largest,
    /// The position up to which the batches have followed one another without damage.
    valid_end: Position,
    /// The offset after the batch that ends at `valid_end`.
    next_offset: Offset,
}

/// The entries of a segment's two indexes, handed out as a scan reaches their batches.
#[derive(Debug)]
pub struct PendingEntries {
    index: IndexBytes,
    /// The position of the next entry in the offset index.
    offsets_at: usize,
    /// The position of the next entry in the time index.
    times_at: usize,
}

/// The faults that the batches have shown in one index.
#[derive(Debug, Default)]
struct Faults {
    /// Whether the file is malformed, or has an entry that would mislead a lookup.
    is_wrong: bool,
    /// The number of *inexact* entries. Such an entry may be good for a lookup, but doesn't name
    /// the last offset of its batch.
    inexact_count: usize,
    /// Whether an inexact entry differs from the exact offset in a single bit.
    may_be_flipped: bool,
}

impl IndexComparison {
    /// Begins a comparison with the contents of the `.index` and the `.timeindex`. `None` stands
    /// for a file that can't be read.
    pub fn new(
        segment: SegmentInfo,
        config: &LogConfig,
        [offset_index, time_index]: [Option<&[u8]>; 2],
    ) -> IndexComparison {
        let existing =
            PendingEntries::new(offset_index.unwrap_or_default(), time_index.unwrap_or_default());
        let offsets = segment.base..segment.next_base;
        let log_length = Position(segment.size.0);
        let mut comparison =
            Self::of_entries(offsets, log_length, config.index_interval_bytes, existing);
        comparison.index_bytes_max = config.segment_index_bytes;

        let has_whole_entries = |file: Option<&[u8]>, entry_bytes: usize| {
            file.is_some_and(|bytes| bytes.len().is_multiple_of(entry_bytes))
        };
        comparison.offset_faults.is_wrong |= !has_whole_entries(offset_index, OFFSET_ENTRY_BYTES);
        comparison.time_faults.is_wrong |= !has_whole_entries(time_index, TIME_ENTRY_BYTES);
        comparison
    }

    /// Begins a comparison for a `.log` of `log_length` bytes whose batches lie within `offsets`.
    /// The rebuilt indexes have no size limit.
    pub(in crate::log) fn of_entries(
        offsets: Range<Offset>,
        log_length: Position,
        interval: ByteCount,
        existing: PendingEntries,
    ) -> IndexComparison {
        let is_offset_index_malformed = index::check_offset_index(&existing.index.offsets).is_err();
        let is_time_index_malformed = index::check_time_index(&existing.index.times).is_err();
        IndexComparison {
            base: offsets.start,
            limit: offsets.end,
            log_length,
            interval,
            index_bytes_max: ByteCount(u64::MAX),
            existing,
            offset_faults: Faults { is_wrong: is_offset_index_malformed, ..Faults::default() },
            time_faults: Faults { is_wrong: is_time_index_malformed, ..Faults::default() },
            rebuilt: IndexBytes::default(),
            bytes_since_entry: 0,
            largest: Largest::none(offsets.start),
            valid_end: Position(0),
            next_offset: offsets.start,
        }
    }

    /// Continues from a durable point, the saved state of the segment's synced part. `index` has
    /// the entries before that point.
    pub(in crate::log) fn skip_to(&mut self, point: &RecoveryCheckpoint, index: &IndexBytes) {
        let (timestamp, offset) = point.largest;
        self.largest = Largest { timestamp, offset };
        self.valid_end = point.at;
        self.next_offset = point.next;
        self.rebuilt.clone_from(index);

        let last_entry = index.offsets.last_chunk().map(OffsetEntry::decode);
        let last_entry_position = last_entry.map_or(0, |entry| u64::from(entry.position));
        self.bytes_since_entry = point.at.0.saturating_sub(last_entry_position);
    }

    /// Checks the index entries against the next batch, whose checksum must be right. If the batch
    /// doesn't continue the segment, the `.log` is damaged and the comparison ends there.
    pub fn take(&mut self, at: Position, header: &BatchHeader) {
        let Some(base_offset) = header.base() else { return };
        let Some(last_offset) = header.last_offset() else { return };
        let continues_segment = at == self.valid_end && self.next_offset <= base_offset;
        let fits_segment = last_offset < self.limit && relative(self.base, last_offset).is_some();
        if !continues_segment || !fits_segment {
            return;
        }

        if self.largest.timestamp < header.max_timestamp {
            self.largest = Largest { timestamp: header.max_timestamp, offset: last_offset };
        }
        let is_entry_due = self.interval.0 < self.bytes_since_entry;
        let size_with_entry = byte_count(self.rebuilt.offsets.len() + OFFSET_ENTRY_BYTES);
        if is_entry_due && size_with_entry <= self.index_bytes_max {
            self.rebuilt.push_offset(self.base, last_offset, at);
            self.rebuilt.push_time(self.base, self.largest);
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.size.0;

        self.check_offset_entries(at, last_offset);
        self.check_time_entries(last_offset);
        self.valid_end = at + header.size;
        self.next_offset = last_offset + 1;
    }

    /// Returns the indexes that disagree with the batches. Returns `None` unless the batches have
    /// filled the segment, because a damaged `.log` proves nothing about an index.
    pub fn wrong(&self) -> Option<Vec<FileKind>> {
        if self.valid_end != self.log_length {
            return None;
        }
        let mut wrong = Vec::new();
        let has_extra_offsets = 0 < self.existing.offsets_left();
        if self.offset_faults.disagrees() || has_extra_offsets || self.is_offset_index_cut() {
            wrong.push(FileKind::Index);
        }
        let has_extra_times = 0 < self.existing.times_left();
        if self.time_faults.disagrees() || has_extra_times || self.is_time_index_cut() {
            wrong.push(FileKind::TimeIndex);
        }
        Some(wrong)
    }

    /// Whether each entry of the offset index names the position and last offset of a batch.
    pub(in crate::log) fn are_offsets_exact(&self) -> bool {
        self.offset_faults.is_exact() && self.existing.offsets_left() == 0
    }

    /// Whether each entry of the time index names the batch that first reached its timestamp.
    pub(in crate::log) fn are_times_exact(&self) -> bool {
        self.time_faults.is_exact() && self.existing.times_left() == 0
    }

    /// Returns the largest timestamp and the rebuilt indexes. The time index still lacks the entry
    /// with which a sealed segment closes.
    pub(in crate::log) fn rebuilt(self) -> (Largest, IndexBytes) {
        (self.largest, self.rebuilt)
    }

    /// Returns the `.index` and the `.timeindex` of a sealed segment with the batches so far.
    pub fn into_sealed(mut self) -> [Vec<u8>; 2] {
        self.rebuilt.push_time(self.base, self.largest);
        [self.rebuilt.offsets, self.rebuilt.times]
    }

    /// Checks the offset entries that point at or before the batch at `at`.
    fn check_offset_entries(&mut self, at: Position, last_offset: Offset) {
        while let Some((_, entry)) = self.existing.next_offset(at.0) {
            let is_usable = u64::from(entry.position) == at.0
                && (self.next_offset..self.limit).contains(&entry.offset(self.base));
            self.offset_faults.is_wrong |= !is_usable;
            let exact_offset = relative(self.base, last_offset);
            self.offset_faults.compare_offset(entry.relative_offset, exact_offset);
        }
    }

    /// Checks the time entries for the offsets up to `last_offset`.
    fn check_time_entries(&mut self, last_offset: Offset) {
        let relative_last = (last_offset - self.base).cast_signed();
        while let Some((_, entry)) = self.existing.next_time(relative_last) {
            let is_usable = entry.timestamp == self.largest.timestamp.0
                && entry.offset(self.base) <= self.largest.offset;
            self.time_faults.is_wrong |= !is_usable;
            let exact_offset = relative(self.base, self.largest.offset);
            self.time_faults.compare_offset(entry.relative_offset, exact_offset);
        }
    }

    /// Whether the offset index has lost entries at its end.
    ///
    /// An intact index may have fewer entries than the rebuilt one. The interval may have been
    /// larger once. Also, Kafka up to 4.0 wrote at most one entry for an append of many batches,
    /// with the last offset of them all, and wrote none for a segment's first append.
    fn is_offset_index_cut(&self) -> bool {
        let IndexBytes { offsets, times } = &self.existing.index;
        let rebuilt_entries = index::offset_entries(&self.rebuilt.offsets);
        let Some(last_entry) = index::offset_entries(offsets).next_back() else {
            // A time entry is written with each offset entry, and at the segment's end. So a single
            // time entry suggests that the offset index has always been empty.
            let has_only_closing_time = times.len() == TIME_ENTRY_BYTES;
            return MISSING_ENTRIES_MAX < rebuilt_entries.count() && !has_only_closing_time;
        };
        let missing_count = rebuilt_entries
            .filter(|entry| last_entry.relative_offset < entry.relative_offset)
            .count();

        // The bytes after the last entry must also be far more than those between any two entries.
        let mut previous_position = 0;
        let mut widest_distance = 0;
        for entry in index::offset_entries(offsets) {
            widest_distance = widest_distance.max(entry.position.saturating_sub(previous_position));
            previous_position = entry.position;
        }
        let plausible_end = u64::from(last_entry.position) + 2 * u64::from(widest_distance);
        MISSING_ENTRIES_MAX < missing_count && plausible_end < self.valid_end.0
    }

    /// Whether the time index ends before the largest timestamp.
    fn is_time_index_cut(&self) -> bool {
        let last_timestamp = self.existing.index.last_time(self.base).timestamp;
        // An entry for the time 0 at the base offset is all zeros, and so looks like no entry.
        last_timestamp.max(Timestamp(0)) < self.largest.timestamp
    }
}

impl PendingEntries {
    /// Takes the contents of `.index` and `.timeindex`, and drops the zeros after their entries.
    pub fn new(offsets: &[u8], times: &[u8]) -> PendingEntries {
        let offsets = offsets[..index::offset_index_used(offsets)].to_vec();
        let times = times[..index::time_index_used(times)].to_vec();
        PendingEntries { index: IndexBytes { offsets, times }, offsets_at: 0, times_at: 0 }
    }

    /// Hands out the next offset entry with its byte position in the `.index`, unless the entry
    /// points beyond `position` in the `.log`.
    pub fn next_offset(&mut self, position: u64) -> Option<(u64, OffsetEntry)> {
        let at = self.offsets_at;
        let entry = index::offset_entries(&self.index.offsets[at..]).next()?;
        if position < u64::from(entry.position) {
            return None;
        }
        self.offsets_at += OFFSET_ENTRY_BYTES;
        Some((u64_of(at), entry))
    }

    /// Hands out the next time entry with its byte position in the `.timeindex`, unless the entry
    /// is for an offset after `relative_offset`.
    pub fn next_time(&mut self, relative_offset: i64) -> Option<(u64, TimeEntry)> {
        let at = self.times_at;
        let entry = index::time_entries(&self.index.times[at..]).next()?;
        if relative_offset < i64::from(entry.relative_offset) {
            return None;
        }
        self.times_at += TIME_ENTRY_BYTES;
        Some((u64_of(at), entry))
    }

    /// Counts the entries of the offset index that are not handed out yet.
    pub fn offsets_left(&self) -> usize {
        (self.index.offsets.len() - self.offsets_at) / OFFSET_ENTRY_BYTES
    }

    /// Counts the entries of the time index that are not handed out yet.
    pub fn times_left(&self) -> usize {
        (self.index.times.len() - self.times_at) / TIME_ENTRY_BYTES
    }
}

impl Faults {
    /// Compares an entry's relative offset with the one that an exact entry would have.
    fn compare_offset(&mut self, entry_offset: u32, exact_offset: Option<u32>) {
        if exact_offset == Some(entry_offset) {
            return;
        }
        self.inexact_count += 1;
        if let Some(exact_offset) = exact_offset {
            let differing_bits = exact_offset ^ entry_offset;
            self.may_be_flipped |= differing_bits.count_ones() == 1;
        }
    }

    fn is_exact(&self) -> bool {
        !self.is_wrong && self.inexact_count == 0
    }

    /// Whether the index must be rebuilt. Older versions of Kafka wrote one entry for several
    /// batches, or named a record within a batch. So inexact entries are no fault, unless there is
    /// only one and a flipped bit explains it.
    fn disagrees(&self) -> bool {
        self.is_wrong || (self.inexact_count == 1 && self.may_be_flipped)
    }
}
