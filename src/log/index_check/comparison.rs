//! Compares the two indexes of a sealed segment with its batches, and builds them anew on the way.

use crate::format::batch::BatchHeader;
use crate::format::index::{self, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::format::names::FileKind;
use crate::log::config::LogConfig;
use crate::log::retention::SegmentInfo;
use crate::log::segment::{IndexBytes, Largest, relative};
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count};

/// So many entries may be missing at the end of an offset index without a fault: the bytes since
/// the last entry are counted anew after each restart.
const MISSING_ENTRIES_MAX: usize = 4;

/// Takes the sound batches of a segment in order.
#[derive(Debug)]
pub struct IndexComparison {
    segment: SegmentInfo,
    interval: ByteCount,
    index_bytes_max: ByteCount,
    existing: IndexBytes,
    offsets: Tally,
    times: Tally,
    /// By the rule of an append.
    rebuilt: IndexBytes,
    bytes_since_entry: u64,
    largest: Largest,
    /// Position and offset after the batches that followed one another from the start.
    end: Position,
    next: Offset,
}

/// What the batches have shown of one index.
#[derive(Debug, Default)]
struct Tally {
    /// Bytes of the entries that have met their batch.
    passed: usize,
    is_wrong: bool,
    /// Entries that are good for a lookup, but don't name the last offset of their batch.
    inexact: usize,
    /// Whether one of those is a bit away from that offset.
    may_be_flipped: bool,
}

impl IndexComparison {
    /// Begins with the contents of `.index` and `.timeindex`; `None` for one that can't be read.
    pub fn new(
        segment: SegmentInfo,
        config: &LogConfig,
        [offsets, times]: [Option<&[u8]>; 2],
    ) -> IndexComparison {
        let used = |bytes: Option<&[u8]>, length: fn(&[u8]) -> usize| {
            bytes.map_or_else(Vec::new, |it| it[..length(it)].to_vec())
        };
        let existing = IndexBytes {
            offsets: used(offsets, index::offset_index_used),
            times: used(times, index::time_index_used),
        };
        let tally = |bytes: Option<&[u8]>, entry_bytes: usize, is_ordered: bool| {
            let is_whole = bytes.is_some_and(|it| it.len().is_multiple_of(entry_bytes));
            Tally { is_wrong: !(is_whole && is_ordered), ..Tally::default() }
        };
        let are_offsets_ordered = index::check_offset_index(&existing.offsets).is_ok();
        let are_times_ordered = index::check_time_index(&existing.times).is_ok();
        IndexComparison {
            segment,
            interval: config.index_interval_bytes,
            index_bytes_max: config.segment_index_bytes,
            existing,
            offsets: tally(offsets, OFFSET_ENTRY_BYTES, are_offsets_ordered),
            times: tally(times, TIME_ENTRY_BYTES, are_times_ordered),
            rebuilt: IndexBytes::default(),
            bytes_since_entry: 0,
            largest: Largest::none(segment.base),
            end: Position(0),
            next: segment.base,
        }
    }

    /// Takes a batch whose checksum is right. If it doesn't continue the segment, the `.log` is
    /// damaged and the comparison ends there.
    pub fn take(&mut self, at: Position, header: &BatchHeader) {
        let SegmentInfo { base, next_base, .. } = self.segment;
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return };
        let fits = self.next <= first && last < next_base && relative(base, last).is_some();
        if at != self.end || !fits {
            return;
        }
        if self.largest.timestamp < header.max_timestamp {
            self.largest = Largest { timestamp: header.max_timestamp, offset: last };
        }
        let longer = byte_count(self.rebuilt.offsets.len() + OFFSET_ENTRY_BYTES);
        if self.interval.0 < self.bytes_since_entry && longer <= self.index_bytes_max {
            self.rebuilt.push_offset(base, last, at);
            self.rebuilt.push_time(base, self.largest);
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.size.0;
        self.pass_offset_entries(at, last);
        self.pass_time_entries(last);
        (self.end, self.next) = (at + header.size, last + 1);
    }

    /// The indexes that disagree with the batches. `None` unless these have filled the segment: a
    /// damaged `.log` proves nothing about an index.
    pub fn wrong(&self) -> Option<Vec<FileKind>> {
        if self.end.0 != self.segment.size.0 {
            return None;
        }
        let IndexBytes { offsets, times } = &self.existing;
        let kinds = [
            (FileKind::Index, self.offsets.disagrees(offsets) || self.is_offset_index_cut()),
            (FileKind::TimeIndex, self.times.disagrees(times) || self.is_time_index_cut()),
        ];
        Some(kinds.into_iter().filter(|(_, is_wrong)| *is_wrong).map(|(kind, _)| kind).collect())
    }

    /// The largest timestamp, and both indexes as Kafka's recovery would write them.
    pub(super) fn rebuilt(mut self) -> (Largest, IndexBytes) {
        self.rebuilt.push_time(self.segment.base, self.largest);
        (self.largest, self.rebuilt)
    }

    fn pass_offset_entries(&mut self, at: Position, last: Offset) {
        let left = index::offset_entries(&self.existing.offsets[self.offsets.passed..]);
        for entry in left.take_while(|it| u64::from(it.position) <= at.0) {
            let offset = entry.offset(self.segment.base);
            let is_usable = u64::from(entry.position) == at.0
                && (self.next..self.segment.next_base).contains(&offset);
            let exact = relative(self.segment.base, last);
            self.offsets.pass(
                OFFSET_ENTRY_BYTES,
                is_usable,
                exact.map(|it| it ^ entry.relative_offset),
            );
        }
    }

    fn pass_time_entries(&mut self, last: Offset) {
        let (base, largest) = (self.segment.base, self.largest);
        let left = index::time_entries(&self.existing.times[self.times.passed..]);
        for entry in left.take_while(|it| it.offset(base) <= last) {
            let is_usable =
                entry.timestamp == largest.timestamp.0 && entry.offset(base) <= largest.offset;
            let exact = relative(base, largest.offset);
            self.times.pass(
                TIME_ENTRY_BYTES,
                is_usable,
                exact.map(|it| it ^ entry.relative_offset),
            );
        }
    }

    /// The interval may have been larger once, so the end is also measured against the distances
    /// between the entries that are there. Kafka up to 4.0 wrote at most one entry for an append of
    /// many batches, with the last offset of them all, and none for a segment's first append.
    fn is_offset_index_cut(&self) -> bool {
        let IndexBytes { offsets, times } = &self.existing;
        let Some(newest) = index::offset_entries(offsets).next_back() else {
            // Each entry brings one of the time index, and so does the segment's end.
            let count = index::offset_entries(&self.rebuilt.offsets).count();
            return MISSING_ENTRIES_MAX < count && times.len() != TIME_ENTRY_BYTES;
        };
        let (mut last, mut widest) = (0, 0);
        for entry in index::offset_entries(offsets) {
            widest = widest.max(entry.position.saturating_sub(last));
            last = entry.position;
        }
        let missing = index::offset_entries(&self.rebuilt.offsets)
            .filter(|it| newest.relative_offset < it.relative_offset);
        MISSING_ENTRIES_MAX < missing.count()
            && u64::from(last) + 2 * u64::from(widest) < self.end.0
    }

    /// An entry for the time 0 at the base offset looks like none.
    fn is_time_index_cut(&self) -> bool {
        let closing = self.existing.last_time(self.segment.base).timestamp;
        closing.max(Timestamp(0)) < self.largest.timestamp
    }
}

impl Tally {
    /// `difference` has the bits in which the entry's offset differs from the exact one.
    fn pass(&mut self, entry_bytes: usize, is_usable: bool, difference: Option<u32>) {
        self.passed += entry_bytes;
        self.is_wrong |= !is_usable;
        self.inexact += usize::from(difference != Some(0));
        self.may_be_flipped |= difference.is_some_and(u32::is_power_of_two);
    }

    /// Older versions of Kafka wrote one entry for several batches, or named a record within a
    /// batch. So inexact entries are no fault, but for a single one that a flipped bit explains.
    fn disagrees(&self, entries: &[u8]) -> bool {
        self.is_wrong || self.passed < entries.len() || (self.inexact == 1 && self.may_be_flipped)
    }
}
