//! Locates batches that need no load: those in the write cache, and trusted ones in the page cache.
//!
//! The log's sparse index gives the start of a batch at or before the offset, and a walk over the
//! headers finds the exact batch, and likewise the end. Whatever is amiss leaves the read to a
//! cursor (`cold`).

use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};

use super::Reader;
use super::headers::{HeaderWindow, Step};
use super::locate::{Found, Start, Wanted};
use super::slice::ReadSlice;
use crate::disk::{FileId, page_cache};
use crate::format::batch::BatchHeader;
use crate::log::reads::index_page::IndexKey;
use crate::log::segments::corrupt_ranges::Boundary;
use crate::log::{Durability, Located, ReadLimit, Slice};
use crate::sys::residency::absent_bytes;
use crate::units::{ByteCount, Offset, Position, byte_count, usize_of};

/// A range of at least this many bytes is likely to be spliced, so each of its pages is tested. Of
/// a shorter one only the ends are, because its copy notices any missing page.
const TESTED_BYTES_MIN: ByteCount = ByteCount(128 << 10);

/// A read ends early with the bytes that are in memory, if those are at least so many. A cursor's
/// read may be as short, and is repeated if its response had no room for it.
const SHORTENED_BYTES_MIN: ByteCount = ByteCount(128 << 10);

/// Iterates over the headers of a segment, as far as its bytes are in memory.
struct Walk<'a> {
    reader: &'a Reader,
    slice: &'a Slice,
    /// The end of the bytes that may be read.
    in_memory_end: Position,
    window: HeaderWindow,
}

impl Reader {
    /// The fast path for a reader that keeps up with producers. It locates all batches from
    /// `offset` to `limit`, if they lie in the active segment, in memory and before the last stable
    /// offset `stable`, and fit into `bytes_max`.
    ///
    /// `None` does not mean that there are no batches: the caller must then take the general path.
    pub(crate) async fn locate_tail(
        &self,
        offset: Offset,
        limit: ReadLimit,
        stable: Option<Offset>,
        bytes_max: ByteCount,
    ) -> Option<ReadSlice> {
        self.cell.between_cuts().await;
        let slice = self.cell.log_mut().locate_exact_tail(offset, limit)?;
        let log = self.cell.log();
        let is_stable = stable.is_none_or(|stable| {
            log.cursors().high_watermark <= stable && log.unconfirmed_for(slice.segment).is_none()
        });
        drop(log);
        if !is_stable || self.cell.refuses_reads() || bytes_max < slice.end - slice.at {
            return None;
        }

        // The offset may lie inside the first batch, so only the segment's is a lower bound.
        let batches = Boundary { at: slice.at, offset: slice.segment }..self.end_of(&slice);
        self.slice_in_memory(&slice, batches, Wanted::new(offset, limit, bytes_max, true))
    }

    /// Returns `None` if the read needs a cursor.
    pub(super) async fn locate_in_memory(
        &self,
        slice: &Slice,
        start: Start,
        wanted: Wanted,
    ) -> Option<Found> {
        let in_memory_end = self.in_memory_end((slice.segment, slice.file), start.at()..slice.end);
        let has_enough = |from: Position| {
            wanted.limit(from, slice.end).min(from + SHORTENED_BYTES_MIN) <= in_memory_end
        };
        if !has_enough(start.at()) {
            return None;
        }
        let mut walk = Walk { reader: self, slice, in_memory_end, window: HeaderWindow::default() };
        let Some(first) = walk.find_first(start, wanted.offset).await? else {
            return Some(Found::SegmentEnd);
        };
        if !has_enough(first.at) {
            return None;
        }

        let is_shortened = in_memory_end < wanted.limit(first.at, slice.end);
        let bytes_max = if is_shortened { in_memory_end - first.at } else { wanted.bytes_max };
        let end = walk.find_end(first, Wanted { bytes_max, ..wanted }).await?;
        if end.at == first.at {
            return (!is_shortened).then_some(Found::Nothing);
        }
        let mut located = self.slice_in_memory(slice, first..end, wanted)?;
        located.lacks_transactions = self.trust().lacks_transactions(slice.file, first.at..end.at);
        // The reader's next fetch then needs no walk, however sparse the index is.
        if end.at < slice.end && !self.are_reads_unchecked {
            self.cell.log_mut().note(end.offset, slice.file, end.at);
        }
        Some(Found::Batches(located))
    }

    /// Returns the end of the start of a range that a reader may get without a load.
    pub(super) fn in_memory_end(&self, file: (Offset, FileId), range: Range<Position>) -> Position {
        let trusted_end = self.trusted_end(file, range.clone());
        let is_rest_cached =
            self.reading.cached(file.1, trusted_end..range.end).start() == trusted_end;
        if is_rest_cached { range.end } else { trusted_end }
    }

    /// Returns the end of the start of a range that a reader may get from the page cache.
    pub(super) fn trusted_end(&self, file: (Offset, FileId), range: Range<Position>) -> Position {
        if self.are_reads_unchecked {
            return range.end;
        }
        // The parts come in the order in which they can continue each other.
        let is_buffered = self.are_writes_buffered();
        let mut end = range.start;
        for part in self.trust().within(file, range, is_buffered) {
            if part.start <= end {
                end = end.max(part.end);
            }
        }
        end
    }

    /// Whether the log's appends reach their file through the page cache.
    pub(super) fn are_writes_buffered(&self) -> bool {
        self.cell.log().config().durability() == Durability::PageCache
            || self.reading.partitions.logs().cache_stats().is_none()
    }

    /// Lets a slice take a trusted range from the page cache. Returns `false` if that lacks it.
    pub(super) fn use_page_cache(&self, located: &mut ReadSlice, range: Range<Position>) -> bool {
        let pin = located.pin().expect("a slice of this partition");
        let file = (pin.segment, pin.file);
        if range.end - range.start < TESTED_BYTES_MIN {
            if !self.try_page_cache(file, range.clone(), page_cache::has_ends) {
                return false;
            }
            located.trust(range, false);
            return true;
        }

        let Some(descriptor) = self.reading.descriptor(file.1) else { return false };
        let absent = absent_bytes(descriptor.as_fd(), range.start.0..range.end.0);
        if absent.is_some_and(|absent| 0 < absent) {
            self.note_absent(file, range);
            return false;
        }
        located.trust(range, absent.is_some());
        true
    }

    fn slice_in_memory(
        &self,
        slice: &Slice,
        batches: Range<Boundary>,
        wanted: Wanted,
    ) -> Option<ReadSlice> {
        let Range { start, end } = batches.start.at..batches.end.at;
        let uncached = start..self.reading.cached(slice.file, start..end).start();
        let mut located = ReadSlice::new(self, slice, batches, wanted);
        if uncached.is_empty() {
            return Some(located);
        }
        let is_trusted =
            self.trusted_end((slice.segment, slice.file), uncached.clone()) == uncached.end;
        (is_trusted && self.use_page_cache(&mut located, uncached)).then_some(located)
    }

    /// Returns whether a read of a range from the page cache succeeds.
    fn try_page_cache(
        &self,
        file: (Offset, FileId),
        range: Range<Position>,
        read: impl FnOnce(BorrowedFd<'_>, Range<Position>) -> bool,
    ) -> bool {
        let Some(descriptor) = self.reading.descriptor(file.1) else { return false };
        if self.cell.reading.prepared_file.replace(Some(file.1)) != Some(file.1) {
            page_cache::stop_read_ahead(descriptor.as_fd());
        }
        let is_read = read(descriptor.as_fd(), range.clone());
        if !is_read {
            self.note_absent(file, range);
        }
        is_read
    }

    /// Ends the trust if the page cache lacks a range of which any part is trusted.
    fn note_absent(&self, file: (Offset, FileId), range: Range<Position>) {
        let is_buffered = self.are_writes_buffered();
        if self.trust().within(file, range, is_buffered).next().is_some() {
            self.end_trust();
        }
    }

    /// The end of a slice, with an offset that is beyond all of its batches.
    pub(super) fn end_of(&self, slice: &Slice) -> Boundary {
        let offset = slice.next_segment.unwrap_or_else(|| self.cell.log().cursors().next);
        Boundary { at: slice.end, offset }
    }
}

impl Walk<'_> {
    /// Returns the start of the first batch that reaches `offset`, or `Some(None)` if the slice has
    /// no such batch.
    async fn find_first(&mut self, start: Start, offset: Offset) -> Option<Option<Boundary>> {
        if let Start::Known(boundary) = start
            && boundary.offset == offset
        {
            return Some((boundary.at < self.slice.end).then_some(boundary));
        }
        self.confirm(start).await?;

        let mut at = start.at();
        let mut expected_base = match start {
            Start::Known(boundary) => Some(boundary.offset),
            Start::Entry { .. } => None,
        };
        while at < self.slice.end {
            let header = self.header_at(at).await?;
            let (base, last_offset) = header.base().zip(header.last_offset())?;
            // No checksum covers the base offset, so the batch before or the index must confirm it.
            let is_confirmed = match (expected_base, start) {
                (None, Start::Entry { entry, .. }) => entry.last_offset == last_offset,
                _ => expected_base == Some(base),
            };
            if self.reader.are_reads_unchecked && !is_confirmed {
                return None;
            }
            if offset <= last_offset {
                return Some(Some(Boundary { at, offset: base }));
            }
            expected_base = Some(last_offset + 1);
            at += header.size;
        }
        Some(None)
    }

    /// Returns the end of the batches from `first` on that a read gets.
    async fn find_end(&mut self, first: Boundary, wanted: Wanted) -> Option<Boundary> {
        let Walk { reader, slice, .. } = *self;
        if wanted.takes_all(first.at, slice, &reader.cell.log()) {
            return Some(reader.end_of(slice));
        }
        let limit = wanted.limit(first.at, slice.end);
        let start = self.start_near_end(first, limit, wanted).await;
        self.confirm(start).await?;

        let mut end = None;
        let mut at = start.at();
        loop {
            let header = self.header_at(at).await?;
            let after_batch = Boundary { at: at + header.size, offset: header.last_offset()? + 1 };
            let may_exceed_limit = wanted.at_least_one && at == first.at;
            let fits = after_batch.at <= limit || may_exceed_limit;
            if !fits || wanted.stable < after_batch.offset {
                // A message of an old format names only its last offset, which is too high a bound.
                return end.or(Some(Boundary { at, offset: header.base()? }));
            }
            if limit <= after_batch.at {
                return Some(after_batch);
            }
            end = Some(after_batch);
            at = after_batch.at;
        }
    }

    /// Returns the last known batch before both `limit` and the last stable offset, so that the
    /// walk to the end costs one small read.
    async fn start_near_end(&self, first: Boundary, limit: Position, wanted: Wanted) -> Start {
        let Walk { reader, slice, .. } = *self;
        let mut last_byte = Position(limit.0.saturating_sub(1));
        if slice.next_segment.is_none_or(|next| wanted.stable < next)
            && let Ok(Located::Slice(unstable)) = reader.locate_stable_end(wanted)
            && unstable.file == slice.file
        {
            last_byte = last_byte.min(reader.start_of(unstable, wanted.stable).await.at());
        }
        if last_byte <= first.at {
            return Start::Known(first);
        }

        let key = IndexKey::Position(last_byte);
        let page = reader.index_page(slice.segment, slice.file, key).await;
        let known = reader.cell.log().align_end(slice, first.at, last_byte);
        let indexed = reader.start_before(slice, &page, last_byte);
        if known < indexed.at() { indexed } else { Start::Known(Boundary { at: known, ..first }) }
    }

    /// Compares an index entry with the batch at its position. That costs no extra read, since the
    /// walk keeps its window.
    async fn confirm(&mut self, start: Start) -> Option<()> {
        let Start::Entry { entry, offset_min } = start else { return Some(()) };
        let base = self.header_or_invalid_at(entry.at).await?.and_then(|header| header.base());
        let is_right = base.is_some_and(|base| offset_min <= base && base <= entry.last_offset);
        if !is_right {
            self.reader.note_wrong_index(self.slice.segment);
        }
        is_right.then_some(())
    }

    async fn header_at(&mut self, at: Position) -> Option<BatchHeader> {
        self.header_or_invalid_at(at).await?
    }

    /// Returns `None` if the bytes are not in memory, and `Some(None)` if they are no header.
    async fn header_or_invalid_at(&mut self, at: Position) -> Option<Option<BatchHeader>> {
        let Walk { reader, slice, .. } = *self;
        loop {
            let lengths = match self.window.header_at(at, slice.end) {
                Step::Header(header) => return Some(Some(header)),
                Step::Invalid => return Some(None),
                Step::Read(lengths) => lengths,
            };
            let end = self.in_memory_end.min(at + *lengths.end());
            if end < at + *lengths.start() {
                return None;
            }
            // A long walk never waits, and must still let the shard's other tasks run.
            tokio::task::coop::consume_budget().await;
            let mut bytes = vec![0; usize_of((end - at).0)];
            let missing = reader.reading.cached(slice.file, at..end).copy_to_end_of(&mut bytes);
            let file = (slice.segment, slice.file);
            let read = |file: BorrowedFd<'_>, _| page_cache::read(file, at, &mut bytes[..missing]);
            if 0 < missing && !reader.try_page_cache(file, at..at + byte_count(missing), read) {
                return None;
            }
            self.window = HeaderWindow { bytes: bytes.into(), at };
        }
    }
}
