//! Finds and checks the one *page* of a sealed segment's index that a lookup needs.
//!
//! An index file has megabytes, and is never read whole. Any run of its entries is itself a sparse
//! index, so a page answers the same questions as the file, for the keys that it covers. A page has
//! [`PAGE_ENTRIES`] entries of its own, and repeats a few of each neighbour. So every entry is
//! compared with the entries on both of its sides, and most wrong entries break that order.
//!
//! ```text
//! file    ... | overlap | own entries of page n | overlap | ...
//!                         ^ the page's first key  ^ the first key of page n + 1
//! ```

use std::cmp::Ordering;

use bytes::Bytes;

use crate::disk::{DiskError, FileId};
use crate::format::index::{self, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use crate::format::names::FileKind;
use crate::format::scan::are_zeros;
use crate::log::partition::PartitionLog;
use crate::log::segments::list::SegmentInfo;
use crate::log::segments::segment::relative;
use crate::units::{Offset, Position, Timestamp, u64_of, usize_of};

/// With Kafka's default interval, a page of this many entries covers at least 4 MiB of batches.
pub const PAGE_ENTRIES: usize = 1024;

/// The number of entries of each neighbour that a page repeats.
const OVERLAP_ENTRIES: usize = 2;

/// A search guesses this many pages from the key's value, which suits evenly spread entries. Then
/// it bisects, which bounds its cost for any other entries.
const GUESSES_MAX: usize = 3;

/// The value that a lookup searches an index for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IndexKey {
    /// An offset, in the offset index.
    Offset(Offset),
    /// A position in the `.log`, in the offset index.
    Position(Position),
    /// A timestamp, in the time index.
    Timestamp(Timestamp),
}

/// One index file of a sealed segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndexFile {
    /// The file's segment.
    pub segment: SegmentInfo,
    /// The identity of the file's contents.
    pub id: IndexId,
    entry_count: usize,
}

/// Identifies the contents of an index file. Pages with equal ids belong together.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct IndexId {
    /// The open `.log` whose batches the index describes.
    log: FileId,
    /// Either [`FileKind::Index`] or [`FileKind::TimeIndex`].
    pub kind: FileKind,
    /// The number of times that the segment's indexes were replaced or given up.
    version: u32,
}

/// Consecutive entries of an index, which are in order. The default page has none.
#[derive(Clone, Default, Debug)]
pub struct IndexPage {
    base: Offset,
    number: usize,
    entries: Bytes,
}

/// An entry of an offset index. Only the batch at its position can confirm it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndexedBatch {
    /// The last offset of the batch.
    pub last_offset: Offset,
    /// The start of the batch.
    pub at: Position,
}

/// An entry of a time index. Only the batches up to its offset can confirm it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IndexedTime {
    /// The segment's largest timestamp up to the offset.
    pub timestamp: Timestamp,
    /// The last offset of the first batch with that timestamp.
    pub offset: Offset,
}

/// The reason why a search has found no page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PageError {
    /// The entries are out of order, or point beyond the `.log`.
    Wrong,
    /// The file could not be read.
    Disk(DiskError),
}

/// The search for the page that covers a key. Each page that it reads narrows its bounds.
#[derive(Debug)]
pub struct PageSearch {
    file: IndexFile,
    key: IndexKey,
    /// The first page that may cover the key.
    low: Bound,
    /// The first page that is known to lie after the key.
    high: Bound,
}

#[derive(Clone, Copy, Debug)]
struct Bound {
    page: usize,
    /// The page's first key, if that is known at least roughly.
    first_key: Option<i64>,
}

impl PartitionLog {
    /// Returns the file in which a lookup of `key` must search. Returns `None` if the segment no
    /// longer has this `.log`, or if its index is empty or in memory.
    pub fn index_file(&self, segment: Offset, log: FileId, key: IndexKey) -> Option<IndexFile> {
        if segment == self.active.base {
            return None;
        }
        let sealed = &self.sealed[self.sealed_number_of_base(segment)?];
        if sealed.log != Some(log) || sealed.indexes.is_some() {
            return None;
        }
        let (kind, bytes) = match key {
            IndexKey::Offset(_) | IndexKey::Position(_) => (FileKind::Index, sealed.index_bytes),
            IndexKey::Timestamp(_) => (FileKind::TimeIndex, sealed.time_index_bytes),
        };
        if bytes == 0 {
            return None;
        }
        Some(IndexFile {
            segment: sealed.info(),
            id: IndexId { log, kind, version: sealed.trust.index_version },
            entry_count: usize_of(bytes.into()) / key.entry_bytes(),
        })
    }

    /// Handles an index file that is missing, too short or unreadable. The segment is read without
    /// indexes until they are rebuilt.
    pub fn note_missing_index(&mut self, file: &IndexFile) {
        let Some(number) = self.sealed_number_of_base(file.segment.base) else { return };
        self.sealed[number].set_index_lengths(0, 0);
        self.rebuild_indexes(file.segment.base, &[file.id.kind]);
    }
}

impl IndexKey {
    fn entry_bytes(self) -> usize {
        match self {
            IndexKey::Offset(_) | IndexKey::Position(_) => OFFSET_ENTRY_BYTES,
            IndexKey::Timestamp(_) => TIME_ENTRY_BYTES,
        }
    }

    /// The key as the entries of a segment with this base offset have it.
    fn value(self, base: Offset) -> i64 {
        match self {
            IndexKey::Offset(offset) => index_offset(base, offset).into(),
            IndexKey::Position(at) => index_position(at).into(),
            IndexKey::Timestamp(timestamp) => timestamp.0,
        }
    }
}

impl IndexPage {
    /// The page's place among the pages of its file.
    pub fn number(&self) -> usize {
        self.number
    }

    /// The memory that the entries take.
    pub fn bytes(&self) -> usize {
        self.entries.len()
    }

    /// Tells whether the page lies before the key, covers it, or lies after it. The default page
    /// covers all keys.
    pub fn compare(&self, key: IndexKey) -> Ordering {
        let value = key.value(self.base);
        // A page without entries of its own lies in the zeros at the end of a preallocated file.
        if 0 < self.number && self.first_key(key).is_none_or(|first| value < first) {
            return Ordering::Greater;
        }
        if self.next_first_key(key).is_some_and(|next| next <= value) {
            return Ordering::Less;
        }
        Ordering::Equal
    }

    /// The last entry of an offset index whose offset is at most `offset`.
    pub fn floor_by_offset(&self, offset: Offset) -> Option<IndexedBatch> {
        let entry = index::floor_by_offset(&self.entries, index_offset(self.base, offset))?;
        Some(IndexedBatch::of(self.base, entry))
    }

    /// The last entry of an offset index whose position is at most `limit`.
    pub fn floor_by_position(&self, limit: Position) -> Option<IndexedBatch> {
        let entry = index::floor_by_position(&self.entries, index_position(limit))?;
        Some(IndexedBatch::of(self.base, entry))
    }

    /// The first entry of an offset index whose position is at least `to`.
    pub fn ceiling_by_position(&self, to: Position) -> Option<IndexedBatch> {
        let entry = index::upper_position(&self.entries, index_position(to))?;
        Some(IndexedBatch::of(self.base, entry))
    }

    /// The last entry of a time index whose timestamp is at most `target`.
    pub fn floor_by_timestamp(&self, target: Timestamp) -> Option<IndexedTime> {
        let entry = index::floor_by_timestamp(&self.entries, target.0)?;
        Some(IndexedTime { timestamp: Timestamp(entry.timestamp), offset: entry.offset(self.base) })
    }

    fn first_key(&self, key: IndexKey) -> Option<i64> {
        self.key_of_entry(self.leading_overlap(), key)
    }

    fn next_first_key(&self, key: IndexKey) -> Option<i64> {
        self.key_of_entry(self.leading_overlap() + PAGE_ENTRIES, key)
    }

    fn leading_overlap(&self) -> usize {
        if self.number == 0 { 0 } else { OVERLAP_ENTRIES }
    }

    /// The field of an entry that is compared with keys of this kind.
    fn key_of_entry(&self, number: usize, key: IndexKey) -> Option<i64> {
        let rest = self.entries.get(number * key.entry_bytes()..)?;
        Some(match key {
            IndexKey::Offset(_) => index::offset_entries(rest).next()?.relative_offset.into(),
            IndexKey::Position(_) => index::offset_entries(rest).next()?.position.into(),
            IndexKey::Timestamp(_) => index::time_entries(rest).next()?.timestamp,
        })
    }
}

impl IndexedBatch {
    pub(in crate::log) fn of(base: Offset, entry: index::OffsetEntry) -> IndexedBatch {
        IndexedBatch { last_offset: entry.offset(base), at: Position(entry.position.into()) }
    }
}

impl PageSearch {
    /// Begins a search over all pages of a file.
    pub fn new(file: IndexFile, key: IndexKey) -> PageSearch {
        let SegmentInfo { base, next_base, size, largest_timestamp, .. } = file.segment;
        let (first_key, end_key) = match key {
            IndexKey::Offset(_) => (Some(0), IndexKey::Offset(next_base)),
            IndexKey::Position(_) => (Some(0), IndexKey::Position(Position(size.0))),
            IndexKey::Timestamp(_) => (None, IndexKey::Timestamp(largest_timestamp)),
        };
        let page_count = file.entry_count.div_ceil(PAGE_ENTRIES);
        PageSearch {
            file,
            key,
            low: Bound { page: 0, first_key },
            high: Bound { page: page_count, first_key: Some(end_key.value(base)) },
        }
    }

    /// Leaves out a page that does not cover the key, and all pages beyond it.
    pub fn exclude(&mut self, page: &IndexPage) {
        match page.compare(self.key) {
            Ordering::Less => {
                let first_key = page.next_first_key(self.key);
                self.low = Bound { page: page.number + 1, first_key };
            }
            Ordering::Greater => {
                let first_key = page.first_key(self.key).or(self.high.first_key);
                self.high = Bound { page: page.number, first_key };
            }
            Ordering::Equal => {}
        }
    }

    /// Returns the page that covers the key. `read` fills a buffer from a position of the file.
    ///
    /// # Errors
    /// [`PageError`].
    pub fn run(
        mut self,
        mut read: impl FnMut(Position, &mut [u8]) -> Result<(), DiskError>,
    ) -> Result<IndexPage, PageError> {
        let mut page_count = 0;
        while self.low.page < self.high.page {
            let number = if page_count < GUESSES_MAX {
                self.guess()
            } else {
                self.low.page.midpoint(self.high.page)
            };
            let page = self.read_page(number, &mut read)?;
            if page.compare(self.key) == Ordering::Equal {
                return Ok(page);
            }
            self.exclude(&page);
            page_count += 1;
        }
        Err(PageError::Wrong)
    }

    /// Returns the page that would cover the key if the entries were spread evenly.
    fn guess(&self) -> usize {
        let Some((low_key, high_key)) = self.low.first_key.zip(self.high.first_key) else {
            return self.low.page;
        };
        let value = self.key.value(self.file.segment.base).max(low_key);
        let end_entry = self.file.entry_count.min(self.high.page * PAGE_ENTRIES);
        let entries = u64_of(end_entry - self.low.page * PAGE_ENTRIES);
        let span = high_key.abs_diff(low_key).max(1);
        let entries_before =
            u128::from(value.abs_diff(low_key)) * u128::from(entries) / u128::from(span);
        let pages_before = usize::try_from(entries_before).unwrap_or(usize::MAX) / PAGE_ENTRIES;
        (self.low.page + pages_before).min(self.high.page - 1)
    }

    fn read_page(
        &self,
        number: usize,
        read: &mut impl FnMut(Position, &mut [u8]) -> Result<(), DiskError>,
    ) -> Result<IndexPage, PageError> {
        let entry_bytes = self.key.entry_bytes();
        let mut read_entries = |first: usize, end: usize| {
            let mut bytes = vec![0; (end - first) * entry_bytes];
            read(Position(u64_of(first * entry_bytes)), &mut bytes).map_err(PageError::Disk)?;
            Ok(bytes)
        };
        let entry_count = self.file.entry_count;
        let first = (number * PAGE_ENTRIES).saturating_sub(OVERLAP_ENTRIES);
        let end = entry_count.min((number + 1) * PAGE_ENTRIES + OVERLAP_ENTRIES);
        let mut bytes = read_entries(first, end)?;

        let used_bytes = self.used_bytes(&bytes).ok_or(PageError::Wrong)?;
        if used_bytes < bytes.len() {
            // Only a file that is still preallocated has zeros, and then they reach to its end.
            let is_all_zeros = number == 0 && used_bytes == 0;
            if is_all_zeros || !are_zeros(&read_entries(entry_count - 1, entry_count)?) {
                return Err(PageError::Wrong);
            }
            bytes.truncate(used_bytes);
            bytes.shrink_to_fit();
        }
        Ok(IndexPage { base: self.file.segment.base, number, entries: bytes.into() })
    }

    /// Returns the length of the entries before any zeros, or `None` if those entries are wrong.
    fn used_bytes(&self, bytes: &[u8]) -> Option<usize> {
        if let IndexKey::Timestamp(_) = self.key {
            let entries = &bytes[..index::time_index_used(bytes)];
            return index::check_time_index(entries).is_ok().then_some(entries.len());
        }
        let entries = &bytes[..index::offset_index_used(bytes)];
        let last = index::offset_entries(entries).next_back();
        let is_within_log =
            last.is_none_or(|entry| u64::from(entry.position) < self.file.segment.size.0);
        (is_within_log && index::check_offset_index(entries).is_ok()).then_some(entries.len())
    }
}

/// Converts an offset of a segment to the 32 bits of an index entry, saturating.
pub(super) fn index_offset(base: Offset, offset: Offset) -> u32 {
    relative(base, offset.max(base)).unwrap_or(u32::MAX)
}

/// Converts a position to the 32 bits of an index entry, saturating.
pub(super) fn index_position(position: Position) -> u32 {
    u32::try_from(position.0).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
