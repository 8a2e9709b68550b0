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
use crate::log::retention::SegmentInfo;
use crate::log::segment::{IndexBytes, Largest, relative};
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count, u64_of};

/// So many entries may be missing at the end of an offset index without a fault: the bytes since
/// the last entry are counted anew after each restart.
const MISSING_ENTRIES_MAX: usize = 4;

/// Takes the sound batches of a segment in order.
#[derive(Debug)]
pub struct IndexComparison {
    base: Offset,
    /// The offset before which a batch must end.
    limit: Offset,
    /// The length of the `.log`.
    length: Position,
    interval: ByteCount,
    index_bytes_max: ByteCount,
    existing: PendingEntries,
    offsets: Tally,
    times: Tally,
    /// The indexes that appending the batches would write.
    rebuilt: IndexBytes,
    bytes_since_entry: u64,
    largest: Largest,
    /// Position and offset after the batches that followed one another from the start.
    end: Position,
    next: Offset,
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
struct Tally {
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
        let existing = PendingEntries::new(offsets.unwrap_or_default(), times.unwrap_or_default());
        let range = segment.base..segment.next_base;
        let length = Position(segment.size.0);
        let mut new = Self::of_entries(range, length, config.index_interval_bytes, existing);
        new.index_bytes_max = config.segment_index_bytes;
        new.offsets.is_wrong |=
            offsets.is_none_or(|it| !it.len().is_multiple_of(OFFSET_ENTRY_BYTES));
        new.times.is_wrong |= times.is_none_or(|it| !it.len().is_multiple_of(TIME_ENTRY_BYTES));
        new
    }

    /// Begins a comparison for a `.log` of `length` bytes whose batches lie within `offsets`. The
    /// rebuilt indexes have no size limit.
    pub(in crate::log) fn of_entries(
        offsets: Range<Offset>,
        length: Position,
        interval: ByteCount,
        existing: PendingEntries,
    ) -> IndexComparison {
        let tally = |is_wrong| Tally { is_wrong, ..Tally::default() };
        IndexComparison {
            base: offsets.start,
            limit: offsets.end,
            length,
            interval,
            index_bytes_max: ByteCount(u64::MAX),
            offsets: tally(index::check_offset_index(&existing.index.offsets).is_err()),
            times: tally(index::check_time_index(&existing.index.times).is_err()),
            existing,
            rebuilt: IndexBytes::default(),
            bytes_since_entry: 0,
            largest: Largest::none(offsets.start),
            end: Position(0),
            next: offsets.start,
        }
    }

    /// Continues from a durable point. `index` has the entries before that point.
    pub(in crate::log) fn skip_to(&mut self, point: &RecoveryCheckpoint, index: &IndexBytes) {
        let (timestamp, offset) = point.largest;
        self.largest = Largest { timestamp, offset };
        self.end = point.at;
        self.next = point.next;
        self.rebuilt.clone_from(index);
        let indexed = index.offsets.last_chunk().map_or(0, |it| OffsetEntry::decode(it).position);
        self.bytes_since_entry = point.at.0.saturating_sub(indexed.into());
    }

    /// Takes a batch whose checksum is right. If it doesn't continue the segment, the `.log` is
    /// damaged and the comparison ends there.
    pub fn take(&mut self, at: Position, header: &BatchHeader) {
        let base = self.base;
        let Some((first, last)) = header.base().zip(header.last_offset()) else { return };
        let fits = self.next <= first && last < self.limit && relative(base, last).is_some();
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
        self.end = at + header.size;
        self.next = last + 1;
    }

    /// The indexes that disagree with the batches. `None` unless these have filled the segment: a
    /// damaged `.log` proves nothing about an index.
    pub fn wrong(&self) -> Option<Vec<FileKind>> {
        if self.end != self.length {
            return None;
        }
        let offsets = self.offsets.disagrees() || 0 < self.existing.offsets_left();
        let times = self.times.disagrees() || 0 < self.existing.times_left();
        let kinds = [
            (FileKind::Index, offsets || self.is_offset_index_cut()),
            (FileKind::TimeIndex, times || self.is_time_index_cut()),
        ];
        Some(kinds.into_iter().filter(|(_, is_wrong)| *is_wrong).map(|(kind, _)| kind).collect())
    }

    /// Whether each entry of the offset index names the position and last offset of a batch.
    pub(in crate::log) fn are_offsets_exact(&self) -> bool {
        self.offsets.is_exact() && self.existing.offsets_left() == 0
    }

    /// Whether each entry of the time index names the batch that first reached its timestamp.
    pub(in crate::log) fn are_times_exact(&self) -> bool {
        self.times.is_exact() && self.existing.times_left() == 0
    }

    /// Returns the largest timestamp and the rebuilt indexes, without the closing time entry.
    pub(in crate::log) fn rebuilt(self) -> (Largest, IndexBytes) {
        (self.largest, self.rebuilt)
    }

    /// Returns the `.index` and the `.timeindex` of a sealed segment with the batches so far.
    pub fn into_sealed(mut self) -> [Vec<u8>; 2] {
        self.rebuilt.push_time(self.base, self.largest);
        [self.rebuilt.offsets, self.rebuilt.times]
    }

    fn pass_offset_entries(&mut self, at: Position, last: Offset) {
        while let Some((_, entry)) = self.existing.next_offset(at.0) {
            let is_usable = u64::from(entry.position) == at.0
                && (self.next..self.limit).contains(&entry.offset(self.base));
            let exact = relative(self.base, last);
            self.offsets.pass(is_usable, exact.map(|it| it ^ entry.relative_offset));
        }
    }

    fn pass_time_entries(&mut self, last: Offset) {
        let base = self.base;
        let largest = self.largest;
        while let Some((_, entry)) = self.existing.next_time((last - base).cast_signed()) {
            let is_usable =
                entry.timestamp == largest.timestamp.0 && entry.offset(base) <= largest.offset;
            let exact = relative(base, largest.offset);
            self.times.pass(is_usable, exact.map(|it| it ^ entry.relative_offset));
        }
    }

    /// The interval may have been larger once, so the end is also measured against the distances
    /// between the entries that are there. Kafka up to 4.0 wrote at most one entry for an append of
    /// many batches, with the last offset of them all, and none for a segment's first append.
    fn is_offset_index_cut(&self) -> bool {
        let IndexBytes { offsets, times } = &self.existing.index;
        let Some(newest) = index::offset_entries(offsets).next_back() else {
            // Each entry brings one of the time index, and so does the segment's end.
            let count = index::offset_entries(&self.rebuilt.offsets).count();
            return MISSING_ENTRIES_MAX < count && times.len() != TIME_ENTRY_BYTES;
        };
        let mut last = 0;
        let mut widest = 0;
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
        let closing = self.existing.index.last_time(self.base).timestamp;
        closing.max(Timestamp(0)) < self.largest.timestamp
    }
}

impl PendingEntries {
    /// Takes the contents of `.index` and `.timeindex`, and drops the zeros after their entries.
    pub fn new(offsets: &[u8], times: &[u8]) -> PendingEntries {
        let offsets = offsets[..index::offset_index_used(offsets)].to_vec();
        let times = times[..index::time_index_used(times)].to_vec();
        PendingEntries { index: IndexBytes { offsets, times }, offsets_at: 0, times_at: 0 }
    }

    /// Returns the next offset entry and its place in the file, unless it points beyond `position`.
    pub fn next_offset(&mut self, position: u64) -> Option<(u64, OffsetEntry)> {
        let at = self.offsets_at;
        let entry = index::offset_entries(&self.index.offsets[at..]).next();
        let entry = entry.filter(|it| u64::from(it.position) <= position)?;
        self.offsets_at += OFFSET_ENTRY_BYTES;
        Some((u64_of(at), entry))
    }

    /// Returns the next time entry and its place in the file, unless it is for a later offset.
    pub fn next_time(&mut self, relative_offset: i64) -> Option<(u64, TimeEntry)> {
        let at = self.times_at;
        let entry = index::time_entries(&self.index.times[at..]).next();
        let entry = entry.filter(|it| i64::from(it.relative_offset) <= relative_offset)?;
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

impl Tally {
    /// `difference` has the bits in which the entry's offset differs from the exact one.
    fn pass(&mut self, is_usable: bool, difference: Option<u32>) {
        self.is_wrong |= !is_usable;
        self.inexact += usize::from(difference != Some(0));
        self.may_be_flipped |= difference.is_some_and(u32::is_power_of_two);
    }

    fn is_exact(&self) -> bool {
        !self.is_wrong && self.inexact == 0
    }

    /// Older versions of Kafka wrote one entry for several batches, or named a record within a
    /// batch. So inexact entries are no fault, but for a single one that a flipped bit explains.
    fn disagrees(&self) -> bool {
        self.is_wrong || (self.inexact == 1 && self.may_be_flipped)
    }
}
