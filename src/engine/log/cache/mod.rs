//! The write cache: the newest bytes of a log's segments, in memory that is aligned for direct I/O.
//!
//! A batch is copied here when it is appended. It stays at least until its `.log` has it, and
//! readers take it from here meanwhile. Chunks start at block boundaries of the file, so that whole
//! blocks of the file are whole blocks in memory:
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
//! The file is always a prefix of the segment: nothing is padded. The block of the remainder is
//! written again by the next direct write.

mod pool;

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

pub(super) use self::pool::Pool;
use super::partition::Target;
use crate::disk::aligned::whole_blocks;
use crate::disk::mmap::{Chunk, ChunkSlice, WeakSlice};
use crate::disk::plan::{Blocks, Parts, Steps};
use crate::disk::{BLOCK_BYTES, FileId, Place, Step};
use crate::units::{ByteCount, Offset, Position, Timestamp, byte_count, u64_of, usize_of};

/// A log whose writes have so many bytes gets chunks that hold a whole write.
const BUSY_BYTES: usize = 512 << 10;

/// The sizes of a shard's write cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheLimits {
    /// All chunks together, in use or free.
    pub bytes_max: ByteCount,
    /// The smallest chunk: a power of two, and at least one block.
    pub chunk_bytes_min: ByteCount,
    /// Fewer whole blocks than this are written through the page cache, together with the
    /// remainder: a direct write would cost a second round trip to the device.
    pub direct_bytes_min: ByteCount,
    /// A busy shard writes out what has waited for so long.
    pub unwritten_ms_max: u64,
}

impl CacheLimits {
    /// The usual sizes for a cache of so many bytes.
    pub fn new(bytes_max: ByteCount) -> CacheLimits {
        let chunk_bytes_min = ByteCount(16 << 10);
        let direct_bytes_min = ByteCount(32 << 10);
        CacheLimits { bytes_max, chunk_bytes_min, direct_bytes_min, unwritten_ms_max: 1_000 }
    }
}

/// One log's part of the write cache.
#[derive(Debug)]
pub(super) struct LogCache {
    /// The `.log` files have every byte before this. Later bytes up to the log end are cached.
    pub written: Target,
    /// The length of that segment's `.log`. A sync of whole blocks leaves it after `written`.
    file_length: Position,
    /// Since when the log has had journaled bytes that no plan has taken.
    pub unwritten_since: Option<Timestamp>,
    /// Whether every append is written to its file before it is acknowledged.
    pub is_write_through: bool,
    /// Whether a reader has asked for an offset since this was last cleared.
    pub was_read: bool,
    /// The chunk that the next batch continues. It is `None` only if there is no older one.
    newest: Option<Extent>,
    /// Oldest first, which is also the order of their files and positions.
    older: VecDeque<Extent>,
    direct_bytes_min: ByteCount,
    /// Length of the last write, from which the size of the next chunk is chosen.
    last_write: ByteCount,
}

/// Where in a log bytes belong.
#[derive(Clone, Copy, Debug)]
pub(super) struct Location {
    pub segment: Offset,
    pub file: FileId,
    pub at: Position,
}

/// A chunk, and the range of a `.log` that it holds.
#[derive(Debug)]
struct Extent {
    /// Rises with each chunk that the shard hands out.
    serial: u64,
    segment: Offset,
    file: FileId,
    /// The chunk's first byte stands for the start of the block in which this range starts.
    range: Range<Position>,
    chunk: Chunk,
}

/// The end of a range of a `.log`, as far back as the cache has it without a gap. The file has
/// the rest. It keeps chunks from being reused, so it must not be held across a wait.
#[derive(Debug)]
pub struct CachedSuffix {
    start: Position,
    parts: SmallVec<[ChunkSlice; 2]>,
}

/// A [`CachedSuffix`] for a reader that may wait: its chunks can be evicted meanwhile.
#[derive(Clone, Debug, Default)]
pub struct WeakSuffix {
    parts: Vec<(Range<Position>, WeakSlice)>,
}

impl LogCache {
    /// An empty cache of a log whose files end at `written`.
    pub fn new(written: Target) -> LogCache {
        LogCache {
            written,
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

    /// Copies as many of the bytes as the newest chunk can continue with; returns their number.
    pub fn append(&mut self, to: Location, bytes: &[u8]) -> usize {
        let continues = |it: &&mut Extent| it.file == to.file && it.range.end == to.at;
        let Some(extent) = self.newest.as_mut().filter(continues) else { return 0 };
        let count = extent.chunk.append(bytes);
        extent.range.end += byte_count(count);
        count
    }

    /// Has the processor fetch the memory for the next bytes.
    pub fn prefetch(&self, bytes: usize) {
        self.newest.iter().for_each(|it| it.chunk.prefetch(bytes));
    }

    /// How large the chunk should be that `bytes` more need. A busy log gets large ones, so that
    /// most of its writes come from one chunk. Other logs are many, and must waste little.
    pub fn chunk_wanted(&self, to: Location, bytes: usize) -> usize {
        let unwritten = to.at - self.written_in(to.segment);
        let write = usize_of(unwritten.max(self.last_write).0);
        (2 * bytes).max(if BUSY_BYTES <= write { 2 * write } else { write / 8 })
    }

    /// Takes an empty chunk for the bytes from `to` on.
    pub fn add(&mut self, to: Location, serial: u64, mut chunk: Chunk, limits: CacheLimits) {
        let Location { segment, file, at } = to;
        chunk.skip(usize_of((at - block_start(at)).0));
        self.older.extend(self.newest.replace(Extent {
            serial,
            segment,
            file,
            range: at..at,
            chunk,
        }));
        self.direct_bytes_min = limits.direct_bytes_min;
    }

    /// How far the `.log` of the active segment, or of one that is being sealed, is written.
    pub fn written_in(&self, segment: Offset) -> Position {
        if self.written.segment == segment { self.written.at } else { Position(0) }
    }

    /// Notes that a plan has written everything before `target`.
    pub fn advance_written(&mut self, target: Target) {
        self.last_write = target.at - self.written_in(target.segment);
        self.written = target;
        self.file_length = target.at;
    }

    /// Notes that the same plan has also written the bytes up to here, which end inside a batch.
    pub fn note_file_length(&mut self, length: Position) {
        assert!(self.written.at <= length);
        self.file_length = length;
    }

    /// Where the next write to a segment's `.log` starts.
    pub fn file_length(&self, segment: Offset) -> Position {
        if self.written.segment == segment { self.file_length } else { Position(0) }
    }

    /// Fewer whole blocks than this are not written directly.
    pub fn direct_bytes_min(&self) -> ByteCount {
        self.direct_bytes_min
    }

    /// Adds the steps that bring a segment's `.log` up to `to.at`, all of which is cached.
    pub fn write_steps(&self, to: Location, place: impl FnOnce() -> Place, steps: &mut Steps) {
        let file = to.file;
        let from = self.file_length(to.segment);
        if from == to.at {
            return;
        }
        // The start of the first block is not cached after a start or an eviction.
        let first = self.suffix(file, block_start(from)..to.at).start;
        assert!(first <= from, "unwritten bytes are never evicted");
        let blocks = Position(first.0.next_multiple_of(u64_of(BLOCK_BYTES)))..block_start(to.at);
        if blocks.end < blocks.start + self.direct_bytes_min {
            return steps.extend(self.buffered_write(file, from..to.at));
        }
        steps.extend(self.buffered_write(file, from..blocks.start));
        let parts: Blocks = self.suffix(file, blocks.clone()).parts;
        steps.push(Step::WriteDirect { file, place: place(), at: blocks.start, parts });
        steps.extend(self.buffered_write(file, blocks.end..to.at));
    }

    fn buffered_write(&self, file: FileId, range: Range<Position>) -> Option<Step> {
        let at = Some(range.start).filter(|start| *start < range.end)?;
        let parts = self.suffix(file, range).parts.into_iter().map(Bytes::from_owner);
        Some(Step::Write { file, at, parts: Parts::from_iter(parts) })
    }

    /// What is cached of the end of a range.
    pub fn suffix(&self, file: FileId, range: Range<Position>) -> CachedSuffix {
        let is_before = |it: &Extent| (it.file, it.range.start) < (file, range.end);
        let newest = self.newest.as_ref().filter(|it| is_before(it));
        let count =
            newest.map_or_else(|| self.older.partition_point(is_before), |_| self.older.len());
        let extents =
            self.older.range(..count).chain(newest).rev().take_while(|it| it.file == file);
        let newest_first = extents.map(|it| Some((it.range.clone(), it.slice())));
        CachedSuffix::collect(range, newest_first)
    }

    /// The bytes of a range that is empty, or is all cached and ends with the newest chunk.
    pub fn newest_bytes(
        &self,
        file: FileId,
        range: Range<Position>,
    ) -> impl Iterator<Item = &[u8]> {
        let newest = self.newest.as_ref().filter(|_| !range.is_empty());
        let mut start = range.end;
        let mut count = 0;
        for extent in self.older.iter().chain(newest).rev() {
            if start <= range.start {
                break;
            }
            assert_eq!((extent.file, extent.range.end), (file, start));
            start = extent.range.start;
            count = count + 1;
        }
        assert!(start <= range.start, "staged bytes are never evicted");
        let older = self.older.range(self.older.len() + 1 - count.max(1)..);
        older.chain(newest).map(move |it| &it.chunk.bytes()[it.indexes_from(range.start)])
    }

    /// Takes out the oldest chunk if its file has all its bytes and its serial is at most `serial`.
    pub fn evict(&mut self, serial: u64) -> Option<Chunk> {
        let written = (self.written.segment, self.written.at);
        let oldest = self.older.front().or(self.newest.as_ref())?;
        let may_go = oldest.serial <= serial && (oldest.segment, oldest.range.end) <= written;
        may_go.then(|| self.older.pop_front().or_else(|| self.newest.take()))?.map(|it| it.chunk)
    }

    /// Evicts the oldest chunk if its file has all its bytes. The newest chunk always stays,
    /// because the next batch continues it.
    pub fn evict_full(&mut self) -> Option<Chunk> {
        let newest = self.newest.as_ref()?.serial;
        self.evict(newest.checked_sub(1)?)
    }

    /// Whether the chunk with this serial is still here.
    pub fn has(&self, serial: u64) -> bool {
        self.newest.as_ref().is_some_and(|it| it.serial == serial)
            || self.older.binary_search_by_key(&serial, |it| it.serial).is_ok()
    }

    /// Forgets the bytes after `end`, whose appends have failed.
    pub fn truncate(&mut self, end: Target) {
        self.older.extend(self.newest.take());
        self.older.retain(|it| (it.segment, it.range.start) < (end.segment, end.at));
        self.newest = self.older.pop_back();
        if let Some(last) = self.newest.as_mut().filter(|it| it.segment == end.segment) {
            last.range.end = last.range.end.min(end.at);
        }
    }

    /// Takes out all chunks, written or not.
    pub fn drain(&mut self) -> impl Iterator<Item = Chunk> + '_ {
        self.older.drain(..).chain(self.newest.take()).map(|it| it.chunk)
    }
}

impl Extent {
    fn slice(&self) -> ChunkSlice {
        self.chunk.slice(self.indexes_from(self.range.start))
    }

    /// Where in the chunk its bytes from a position on are.
    fn indexes_from(&self, from: Position) -> Range<usize> {
        let index = |at: Position| usize_of((at - block_start(self.range.start)).0);
        index(self.range.start.max(from))..index(self.range.end)
    }
}

impl CachedSuffix {
    /// Nothing of a range that ends at `end`.
    pub fn empty(end: Position) -> CachedSuffix {
        CachedSuffix { start: end, parts: SmallVec::new() }
    }

    /// Collects backwards from the end of `range`, up to the first gap or evicted part.
    fn collect(
        range: Range<Position>,
        mut newest_first: impl Iterator<Item = Option<(Range<Position>, ChunkSlice)>>,
    ) -> CachedSuffix {
        let mut suffix = CachedSuffix::empty(range.end);
        while suffix.start != range.start
            && let Some((held, slice)) = newest_first.next().flatten()
            && suffix.start <= held.end
        {
            let start = held.start.max(range.start);
            let index = |at: Position| usize_of((at - held.start).0);
            suffix.parts.push(slice.narrow(index(start)..index(suffix.start)));
            suffix.start = start;
        }
        suffix.parts.reverse();
        suffix
    }

    /// Position of its first byte; the end of the range if nothing is cached.
    pub fn start(&self) -> Position {
        self.start
    }

    /// Its bytes, in order.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.parts.iter().map(|part| &**part)
    }

    /// Copies it to the end of `buffer`, and returns how many bytes before it are left to fill.
    pub fn copy_to_end_of(&self, buffer: &mut [u8]) -> usize {
        self.parts.iter().rev().fold(buffer.len(), |end, part| {
            buffer[end - part.len()..end].copy_from_slice(part);
            end - part.len()
        })
    }

    /// Returns a reference to these bytes that does not keep them from being evicted.
    pub fn downgrade(&self) -> WeakSuffix {
        let parts = self.parts.iter().scan(self.start, |end, part| {
            let start = std::mem::replace(end, *end + byte_count(part.len()));
            Some((start..*end, part.downgrade()))
        });
        WeakSuffix { parts: parts.collect() }
    }
}

impl WeakSuffix {
    /// What is still cached of the end of a range.
    pub fn upgrade(&self, range: Range<Position>) -> CachedSuffix {
        let before_end = self.parts.iter().rev().skip_while(|(held, _)| range.end <= held.start);
        let newest_first = before_end.map(|(held, weak)| Some((held.clone(), weak.upgrade()?)));
        CachedSuffix::collect(range.clone(), newest_first)
    }
}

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
        cache.advance_written(target(written));
        let place = || Place { directory: Path::new("").into(), name: "".into() };
        cache.write_steps(location(cached.end), place, &mut steps);
        let described = steps.iter().map(|step| {
            let (is_direct, at, bytes) = match step {
                Step::Write { at, parts, .. } => (false, at.0, parts.concat()),
                Step::WriteDirect { at, parts, .. } => {
                    (true, at.0, parts.iter().flat_map(|it| it.to_vec()).collect())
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
        assert!(cache.evict(u64::MAX).is_none());
        assert_eq!([read(100..39_000), read(200..300), read(20_000..33_000)], [0, 0, 0]);

        cache.advance_written(target(20_000));
        assert!(cache.evict(u64::MAX).is_some());
        assert!(cache.evict(u64::MAX).is_none());
        assert_eq!([read(100..39_000), read(200..300), read(20_000..33_000)], [16_284, 100, 0]);
    }
}
