//! The write cache: the newest bytes of a log's segments, in memory that is aligned for direct I/O.
//!
//! A batch is copied here when it is appended. It stays at least until it has been written to its
//! `.log`, and readers get it from here meanwhile. The memory comes in *chunks*. Each chunk starts
//! at a block boundary of the file, so that whole blocks of the file are whole blocks in memory:
//!
//! ```text
//!            written                                     end of the batches
//!               v                                                v
//! .log   ...|###:   |       |       |       |       |       |    :  |
//! cache     [###:===========chunk===================][==chunk=====        ]
//!           \--------------- one direct write --------------/\---/
//!                                                          remainder, buffered
//! ```
//!
//! The *remainder* is the part after the last whole block. It is written through the page cache
//! without padding, so the file is always a prefix of the segment. The next direct write writes the
//! remainder's block again.

mod pool;

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::boundaries::Target;
use crate::disk::aligned::whole_blocks;
use crate::disk::mmap::{Chunk, ChunkSlice, WeakSlice};
use crate::disk::plan::{Blocks, Parts, Steps};
use crate::disk::{BLOCK_BYTES, FileId, Place, Step};
use crate::log::partition::PartitionLog;
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count, u64_of, usize_of};

pub(in crate::log) use self::pool::Pool;

/// A log whose writes reach this size is *busy*, and gets chunks that hold a whole write.
const BUSY_BYTES: usize = 512 << 10;

/// In a roll, the smallest direct write is this many times as large as elsewhere.
const ROLL_FACTOR: u64 = 32;

/// The limits of a shard's write cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheLimits {
    /// The limit for all chunks together, in use or free.
    pub bytes_max: ByteCount,
    /// The size of the smallest chunk. It is a power of two, and at least one block.
    pub chunk_bytes_min: ByteCount,
    /// The size of the smallest direct write. Fewer bytes go through the page cache together with
    /// the remainder, because a direct write would cost a second round trip to the device.
    pub direct_bytes_min: ByteCount,
    /// A busy shard writes out the bytes that have waited for this long.
    pub unwritten_ms_max: u64,
}

impl CacheLimits {
    /// Returns the default limits for a cache of `bytes_max`.
    pub fn new(bytes_max: ByteCount) -> CacheLimits {
        CacheLimits {
            bytes_max,
            chunk_bytes_min: ByteCount(16 << 10),
            direct_bytes_min: ByteCount(32 << 10),
            unwritten_ms_max: 1_000,
        }
    }

    /// Raises the smallest chunk to one page of memory. The kernel maps whole pages, so a smaller
    /// chunk would take more memory than the cache counts for it.
    pub fn with_page_size(self, page_bytes: ByteCount) -> CacheLimits {
        assert!(page_bytes.0.is_power_of_two());
        CacheLimits { chunk_bytes_min: self.chunk_bytes_min.max(page_bytes), ..self }
    }
}

/// One log's part of the write cache.
#[derive(Debug)]
pub(in crate::log) struct LogCache {
    /// The base offset of the segment that was written last.
    file_segment: Offset,
    /// The length of that segment's `.log`. The file ends with the written batches, except after a
    /// sync of whole blocks, which can end inside a batch.
    file_length: Position,
    /// The time since which the log has had journaled bytes that no plan is writing to its file.
    pub unwritten_since: Option<Timestamp>,
    /// Whether every append is written to its file before it is acknowledged.
    pub is_write_through: bool,
    /// Whether a reader has asked for an offset since this flag was last cleared.
    pub was_read: bool,
    /// The extent that the next batch continues. It is `None` only if `older` is empty.
    newest: Option<Extent>,
    /// The other extents, oldest first. That is also the order of their files and positions.
    older: VecDeque<Extent>,
    /// A copy of [`CacheLimits::direct_bytes_min`].
    direct_bytes_min: ByteCount,
    /// The length of the last write, from which the size of the next chunk is chosen.
    last_write: ByteCount,
}

/// A position in one of a log's `.log` files.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct Location {
    /// The base offset of the segment.
    pub segment: Offset,
    pub file: FileId,
    pub at: Position,
}

/// A chunk, and the range of a `.log` that it holds.
#[derive(Debug)]
struct Extent {
    /// A number that rises with each chunk that the shard hands out.
    serial: u64,
    segment: Offset,
    file: FileId,
    /// The cached range. The chunk's first byte corresponds to the start of the block that contains
    /// `range.start`.
    range: Range<Position>,
    chunk: Chunk,
}

/// The longest suffix of a range of a `.log` that is cached without a gap. The file has the bytes
/// before the suffix.
///
/// This value keeps its chunks from being reused, so it must not be held across a wait.
#[derive(Debug)]
pub struct CachedSuffix {
    start: Position,
    parts: SmallVec<ChunkSlice, 2>,
}

/// A [`CachedSuffix`] for a reader that may wait. Its chunks can be evicted meanwhile.
#[derive(Clone, Debug, Default)]
pub struct WeakSuffix {
    /// The slices in order, each with the range of the file that it holds.
    parts: Vec<(Range<Position>, WeakSlice)>,
}

impl LogCache {
    /// Creates the empty cache of a log whose files end at `written`.
    pub fn new(written: Target) -> LogCache {
        LogCache {
            file_segment: written.segment,
            file_length: written.at,
            unwritten_since: None,
            is_write_through: false,
            was_read: false,
            newest: None,
            older: VecDeque::new(),
            direct_bytes_min: ByteCount(0),
            last_write: ByteCount(0),
        }
    }

    /// Copies as many of `bytes` as fit into the newest chunk, if that chunk ends at `to`. Returns
    /// the number of bytes copied.
    pub fn append(&mut self, to: Location, bytes: &[u8]) -> usize {
        let Some(newest) = &mut self.newest else { return 0 };
        if newest.file != to.file || newest.range.end != to.at {
            return 0;
        }
        let copied = newest.chunk.append(bytes);
        newest.range.end += byte_count(copied);
        copied
    }

    /// Prefetches the memory that the next `bytes` will be copied to into the processor's cache.
    pub fn prefetch(&self, bytes: usize) {
        if let Some(newest) = &self.newest {
            newest.chunk.prefetch(bytes);
        }
    }

    /// Returns the size for a new chunk that is to take `bytes` at `to`. A busy log gets large
    /// chunks, so that most of its writes come from one chunk. The other logs are numerous, so each
    /// must waste little memory.
    pub fn chunk_wanted(&self, to: Location, bytes: usize, written: Target) -> usize {
        let unwritten = to.at - written.position_in(to.segment);
        let write_bytes = usize_of(unwritten.max(self.last_write).0);
        let is_busy = write_bytes >= BUSY_BYTES;
        let size_for_writes = if is_busy { 2 * write_bytes } else { write_bytes / 8 };
        size_for_writes.max(2 * bytes)
    }

    /// Adds an empty chunk for the bytes from `to` on.
    pub fn add(&mut self, to: Location, serial: u64, mut chunk: Chunk, limits: CacheLimits) {
        let Location { segment, file, at } = to;
        let bytes_into_block = at - block_start(at);
        chunk.skip(usize_of(bytes_into_block.0));

        let extent = Extent { serial, segment, file, range: at..at, chunk };
        if let Some(previous) = self.newest.replace(extent) {
            self.older.push_back(previous);
        }
        self.direct_bytes_min = limits.direct_bytes_min;
    }

    /// Notes that a plan has written the batches between `previous` and `target`.
    pub fn note_write(&mut self, previous: Target, target: Target) {
        self.last_write = target.at - previous.position_in(target.segment);
        self.file_segment = target.segment;
        self.file_length = target.at;
    }

    /// Notes that the plan of the last [`LogCache::note_write`] has also written the bytes up
    /// to `length`, which is inside a batch.
    pub fn note_file_length(&mut self, length: Position) {
        assert!(self.file_length <= length);
        self.file_length = length;
    }

    /// Returns the length of a segment's `.log`, which is where the next write starts.
    pub fn file_length(&self, segment: Offset) -> Position {
        if self.file_segment == segment { self.file_length } else { Position(0) }
    }

    /// Returns the size of the smallest direct write.
    pub fn direct_bytes_min(&self) -> ByteCount {
        self.direct_bytes_min
    }

    /// Adds the steps that write a segment's `.log` up to `to.at`. All unwritten bytes up to that
    /// position must be cached.
    pub fn write_steps(&self, to: Location, place: impl FnOnce() -> Place, steps: &mut Steps) {
        let file = to.file;
        let from = self.file_length(to.segment);
        if from == to.at {
            return;
        }

        // The direct write takes the blocks that are cached completely. After a start or an
        // eviction, the cache lacks the beginning of the block that contains `from`.
        let cached_start = self.suffix(file, block_start(from)..to.at).start;
        assert!(cached_start <= from, "unwritten bytes are never evicted");
        let direct_start = Position(cached_start.0.next_multiple_of(u64_of(BLOCK_BYTES)));
        let direct_end = block_start(to.at);
        if direct_end < direct_start + self.direct_bytes_min {
            self.push_buffered_write(file, from..to.at, steps);
            return;
        }

        self.push_buffered_write(file, from..direct_start, steps);
        let parts: Blocks = self.suffix(file, direct_start..direct_end).parts;
        steps.push(Step::WriteDirect { file, place: place(), at: direct_start, parts });
        self.push_buffered_write(file, direct_end..to.at, steps);
    }

    /// Like [`LogCache::write_steps`], for one of the two files of a roll. An append waits for both
    /// in turn, and the page cache lets each sync write the blocks and the remainder in one trip.
    pub fn roll_steps(&self, to: Location, place: impl FnOnce() -> Place, steps: &mut Steps) {
        let from = self.file_length(to.segment);
        if (to.at - from).0 < ROLL_FACTOR * self.direct_bytes_min.0 {
            self.push_buffered_write(to.file, from..to.at, steps);
        } else {
            self.write_steps(to, place, steps);
        }
    }

    /// Adds a step that writes a cached range through the page cache, unless the range is empty.
    fn push_buffered_write(&self, file: FileId, range: Range<Position>, steps: &mut Steps) {
        if range.is_empty() {
            return;
        }
        let at = range.start;
        let cached = self.suffix(file, range);
        assert_eq!(cached.start, at, "unwritten bytes are never evicted");
        let parts: Parts = cached.parts.into_iter().map(Bytes::from_owner).collect();
        steps.push(Step::Write { file, at, parts });
    }

    /// Returns the cached suffix of a range of a file.
    pub fn suffix(&self, file: FileId, range: Range<Position>) -> CachedSuffix {
        let starts_before_end =
            |extent: &Extent| (extent.file, extent.range.start) < (file, range.end);

        // Most ranges end in the newest extent, which saves the search among the older ones.
        let newest = self.newest.as_ref().filter(|extent| starts_before_end(extent));
        let older_count = if newest.is_some() {
            self.older.len()
        } else {
            self.older.partition_point(starts_before_end)
        };

        let candidates = self.older.range(..older_count).chain(newest);
        let newest_first = candidates.rev().take_while(|extent| extent.file == file);
        let slices = newest_first.map(|extent| (extent.range.clone(), extent.slice()));
        CachedSuffix::collect(range, slices)
    }

    /// Returns the bytes of a range in order. Unless the range is empty, it must be cached
    /// completely and end where the newest extent ends.
    pub fn newest_bytes(
        &self,
        file: FileId,
        range: Range<Position>,
    ) -> impl Iterator<Item = &[u8]> {
        let newest = if range.is_empty() { None } else { self.newest.as_ref() };

        // The loop walks backwards and counts the extents that it takes to cover the range.
        let mut start = range.end;
        let mut extent_count: usize = 0;
        for extent in self.older.iter().chain(newest).rev() {
            if start <= range.start {
                break;
            }
            assert_eq!((extent.file, extent.range.end), (file, start));
            start = extent.range.start;
            extent_count += 1;
        }
        assert!(start <= range.start, "staged bytes are never evicted");

        let older_count = extent_count.saturating_sub(1);
        let extents = self.older.range(self.older.len() - older_count..).chain(newest);
        extents.map(move |extent| &extent.chunk.bytes()[extent.indexes_from(range.start)])
    }

    /// Removes the oldest chunk if it ends at or before `written` and its serial is at most
    /// `serial_max`.
    pub fn evict(&mut self, serial_max: u64, written: Target) -> Option<Chunk> {
        let oldest = self.older.front().or(self.newest.as_ref())?;
        let written_end = (written.segment, written.at);
        let is_written = (oldest.segment, oldest.range.end) <= written_end;
        if oldest.serial > serial_max || !is_written {
            return None;
        }
        let evicted = self.older.pop_front().or_else(|| self.newest.take())?;
        Some(evicted.chunk)
    }

    /// Removes the oldest chunk if it ends at or before `written`. The newest chunk always stays,
    /// because the next batch continues it.
    pub fn evict_full(&mut self, written: Target) -> Option<Chunk> {
        let newest_serial = self.newest.as_ref()?.serial;
        let serial_max = newest_serial.checked_sub(1)?;
        self.evict(serial_max, written)
    }

    /// Whether the chunk with this serial is still cached.
    pub fn has(&self, serial: u64) -> bool {
        self.newest.as_ref().is_some_and(|extent| extent.serial == serial)
            || self.older.binary_search_by_key(&serial, |extent| extent.serial).is_ok()
    }

    /// Forgets the bytes after `end`, whose appends have failed.
    pub fn truncate(&mut self, end: Target) {
        // The extents that start at or after `end` are dropped, which may include the newest.
        if let Some(newest) = self.newest.take() {
            self.older.push_back(newest);
        }
        self.older.retain(|extent| (extent.segment, extent.range.start) < (end.segment, end.at));
        self.newest = self.older.pop_back();

        if let Some(newest) = &mut self.newest
            && newest.segment == end.segment
        {
            newest.range.end = newest.range.end.min(end.at);
        }
    }

    /// Removes all chunks, written or not.
    pub fn drain(&mut self) -> impl Iterator<Item = Chunk> + '_ {
        let newest = self.newest.take();
        self.older.drain(..).chain(newest).map(|extent| extent.chunk)
    }
}

impl Extent {
    /// Returns all bytes of the cached range.
    fn slice(&self) -> ChunkSlice {
        self.chunk.slice(self.indexes_from(self.range.start))
    }

    /// Returns the indexes in the chunk of the cached bytes at or after the file position `from`.
    fn indexes_from(&self, from: Position) -> Range<usize> {
        let chunk_start = block_start(self.range.start);
        let start = self.range.start.max(from) - chunk_start;
        let end = self.range.end - chunk_start;
        usize_of(start.0)..usize_of(end.0)
    }
}

impl CachedSuffix {
    /// Returns the empty suffix of a range that ends at `end`.
    pub fn empty(end: Position) -> CachedSuffix {
        CachedSuffix { start: end, parts: SmallVec::new() }
    }

    /// Builds the suffix backwards from the end of `range`, up to the first gap. `newest_first`
    /// yields slices, each with the range of the file that it holds.
    fn collect(
        range: Range<Position>,
        mut newest_first: impl Iterator<Item = (Range<Position>, ChunkSlice)>,
    ) -> CachedSuffix {
        let mut suffix = CachedSuffix::empty(range.end);
        while suffix.start != range.start {
            let Some((slice_range, slice)) = newest_first.next() else { break };
            let has_gap = slice_range.end < suffix.start;
            if has_gap {
                break;
            }
            let part_start = slice_range.start.max(range.start);
            let index_of = |at: Position| usize_of((at - slice_range.start).0);
            suffix.parts.push(slice.narrow(index_of(part_start)..index_of(suffix.start)));
            suffix.start = part_start;
        }
        suffix.parts.reverse();
        suffix
    }

    /// Returns the position of the first byte, or the end of the range if nothing is cached.
    pub fn start(&self) -> Position {
        self.start
    }

    /// Returns the bytes in order.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.parts.iter().map(|part| &**part)
    }

    /// Copies the suffix to the end of `buffer`. Returns the number of bytes at the start of
    /// `buffer` that remain to be filled.
    pub fn copy_to_end_of(&self, buffer: &mut [u8]) -> usize {
        let mut end = buffer.len();
        for part in self.parts.iter().rev() {
            let start = end - part.len();
            buffer[start..end].copy_from_slice(part);
            end = start;
        }
        end
    }

    /// Returns a reference to these bytes that does not keep them from being evicted.
    pub fn downgrade(&self) -> WeakSuffix {
        let mut parts = Vec::new();
        let mut start = self.start;
        for part in &self.parts {
            let end = start + byte_count(part.len());
            parts.push((start..end, part.downgrade()));
            start = end;
        }
        WeakSuffix { parts }
    }
}

impl WeakSuffix {
    /// Returns the suffix of `range` that is still cached. It begins after the last evicted part.
    pub fn upgrade(&self, range: Range<Position>) -> CachedSuffix {
        let range_end = range.end;
        let newest_first = self.parts.iter().rev();
        let before_end = newest_first.skip_while(|(part_range, _)| part_range.start >= range_end);
        let still_cached = before_end.map_while(|(part_range, weak_slice)| {
            let slice = weak_slice.upgrade()?;
            Some((part_range.clone(), slice))
        });
        CachedSuffix::collect(range, still_cached)
    }
}

impl PartitionLog {
    /// Switches to write-through: from now on every append is in its file before it is
    /// acknowledged.
    pub fn write_through(&mut self) {
        self.cache.is_write_through = true;
    }

    /// Returns the suffix of `range` in `file` that the write cache holds.
    pub fn cached(&self, file: FileId, range: Range<Position>) -> CachedSuffix {
        self.cache.suffix(file, range)
    }
}

/// Returns the start of the block that contains `at`.
fn block_start(at: Position) -> Position {
    Position(whole_blocks(at.0))
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;

    const FILE: FileId = FileId { owner: 1, number: 0 };
    const CHUNK_BYTES: usize = 4 * BLOCK_BYTES;
    const LIMITS: CacheLimits = CacheLimits {
        bytes_max: ByteCount(1 << 20),
        chunk_bytes_min: ByteCount(4096),
        direct_bytes_min: ByteCount(8192),
        unwritten_ms_max: 1_000,
    };

    fn target(at: u64) -> Target {
        Target { at: Position(at), ..Target::base_of(Offset(0)) }
    }

    fn location(at: u64) -> Location {
        Location { segment: Offset(0), file: FILE, at: Position(at) }
    }

    fn bytes_of(range: Range<u64>) -> Vec<u8> {
        range.map(|at| u8::try_from(at % 251).expect("below 251")).collect()
    }

    /// A cache that holds this range of a file, which is written up to the range's start.
    fn filled(range: Range<u64>) -> LogCache {
        let mut cache = LogCache::new(target(range.start));
        let mut at = range.start;
        while at < range.end {
            let chunk = Chunk::new(CHUNK_BYTES, &Arc::default()).expect("a few pages");
            cache.add(location(at), at, chunk, LIMITS);
            at += u64_of(cache.append(location(at), &bytes_of(at..range.end)));
        }
        cache
    }

    /// The writes from `written` on: whether each is direct, and its range.
    fn writes(cached: Range<u64>, written: u64) -> Vec<(bool, Range<u64>)> {
        let mut cache = filled(cached.clone());
        let mut steps = Steps::new();
        cache.note_write(target(cached.start), target(written));
        let place = || Place { directory: Path::new("").into(), name: "".into() };
        cache.write_steps(location(cached.end), place, &mut steps);
        let described = steps.iter().map(|step| {
            let (is_direct, at, bytes) = match step {
                Step::Write { at, parts, .. } => (false, at.0, parts.concat()),
                Step::WriteDirect { at, parts, .. } => {
                    (true, at.0, parts.iter().flat_map(|part| part.to_vec()).collect())
                }
                other => panic!("{other:?}"),
            };
            let range = at..at + u64_of(bytes.len());
            assert_eq!(bytes, bytes_of(range.clone()));
            (is_direct, range)
        });
        described.collect()
    }

    #[test]
    fn whole_blocks_go_directly_and_the_rest_through_the_page_cache() {
        assert_eq!(writes(0..20_000, 0), [(true, 0..16_384), (false, 16_384..20_000)]);
        assert_eq!(writes(0..40_960, 5_000), [(true, 4_096..40_960)]);
        assert_eq!(writes(0..12_000, 5_000), [(false, 5_000..12_000)]);
        assert_eq!(writes(0..5_000, 5_000), []);
        let after_a_start = [(false, 5_000..8_192), (true, 8_192..28_672), (false, 28_672..30_000)];
        assert_eq!(writes(5_000..30_000, 5_000), after_a_start);
    }

    #[test]
    fn only_a_large_roll_is_written_directly() {
        for (bytes, is_direct) in [(262_000, false), (263_000, true)] {
            let mut steps = Steps::new();
            let place = || Place { directory: Path::new("").into(), name: "".into() };
            filled(0..bytes).roll_steps(location(bytes), place, &mut steps);
            assert_eq!(matches!(steps[0], Step::WriteDirect { .. }), is_direct, "{bytes}");
        }
    }

    #[test]
    fn only_written_chunks_are_evicted_and_a_waiting_reader_notices() {
        let mut cache = filled(0..40_000);
        let weak = cache.suffix(FILE, Position(100)..Position(39_000)).downgrade();
        let read = |range: Range<u64>| {
            let suffix = weak.upgrade(Position(range.start)..Position(range.end));
            let mut buffer = bytes_of(range.clone());
            buffer[usize_of(suffix.start().0 - range.start)..].fill(0);
            let missing = suffix.copy_to_end_of(&mut buffer);
            assert_eq!(buffer, bytes_of(range));
            missing
        };
        assert!(cache.evict(u64::MAX, target(0)).is_none());
        assert_eq!([read(100..39_000), read(200..300), read(20_000..33_000)], [0, 0, 0]);

        assert!(cache.evict(u64::MAX, target(20_000)).is_some());
        assert!(cache.evict(u64::MAX, target(20_000)).is_none());
        assert_eq!([read(100..39_000), read(200..300), read(20_000..33_000)], [16_284, 100, 0]);
    }
}
