//! Allocates the memory of a shard's write cache, in chunks whose sizes are powers of two. All
//! chunks together stay within one limit.
//!
//! Chunks are mapped on demand. A free chunk is kept for a moment, because fresh memory costs a
//! page fault for each page. If no log takes the chunk in that time, it is unmapped.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::CacheLimits;
use crate::disk::mmap::Chunk;
use crate::units::{ByteCount, Timestamp, byte_count, usize_of};

/// The size of the largest chunk, which holds several writes of a busy partition.
const CHUNK_BYTES_MAX: usize = 2 << 20;
/// In a small cache, the size of chunks is limited so that this many fit.
const CHUNKS_MIN: usize = 16;
/// A chunk is unmapped when it has been free for this long.
const FREE_MS_MAX: u64 = 1_000;

#[derive(Debug)]
pub(in crate::log) struct Pool {
    limits: CacheLimits,
    /// The bytes of all chunks, whoever holds them. A chunk subtracts its size when it is unmapped.
    mapped_bytes: Arc<AtomicUsize>,
    /// The free chunks by their capacity. In each list, the oldest comes first.
    free_lists: BTreeMap<usize, VecDeque<FreeChunk>>,
}

#[derive(Debug)]
struct FreeChunk {
    chunk: Chunk,
    freed_at: Timestamp,
}

impl Pool {
    pub fn new(limits: CacheLimits) -> Pool {
        Pool { limits, mapped_bytes: Arc::default(), free_lists: BTreeMap::new() }
    }

    pub fn limits(&self) -> CacheLimits {
        self.limits
    }

    /// Returns the bytes of all chunks, in use or free.
    pub fn bytes(&self) -> ByteCount {
        byte_count(self.mapped_bytes.load(Ordering::Relaxed))
    }

    /// Returns an empty chunk of about `wanted_bytes`. Returns `None` if the chunks in use leave no
    /// room for it.
    pub fn take(&mut self, wanted_bytes: usize) -> Option<Chunk> {
        let capacity = self.capacity_for(wanted_bytes);
        // The chunk that was freed last is the likeliest to be in the processor's cache.
        if let Some(free) = self.free_lists.get_mut(&capacity).and_then(VecDeque::pop_back) {
            return Some(free.chunk);
        }

        // Free chunks of other sizes are unmapped until the new chunk fits.
        while self.bytes() + byte_count(capacity) > self.limits.bytes_max {
            let free = self.free_lists.values_mut().find_map(VecDeque::pop_front)?;
            drop(free);
        }
        Chunk::new(capacity, &self.mapped_bytes)
    }

    /// Rounds a size up to a power of two, within the limits for one chunk.
    fn capacity_for(&self, wanted_bytes: usize) -> usize {
        let cache_bytes = usize_of(self.limits.bytes_max.0);
        let bytes_max = (cache_bytes / CHUNKS_MIN).clamp(1, CHUNK_BYTES_MAX);
        let capacity_max = 1 << bytes_max.ilog2();
        let capacity_min = usize_of(self.limits.chunk_bytes_min.0);
        wanted_bytes.next_power_of_two().min(capacity_max).max(capacity_min)
    }

    /// Takes back a chunk that no log needs.
    pub fn release(&mut self, chunk: Chunk, now: Timestamp) {
        if let Some(chunk) = chunk.reuse() {
            let free_list = self.free_lists.entry(chunk.capacity()).or_default();
            free_list.push_back(FreeChunk { chunk, freed_at: now });
        }
    }

    /// Unmaps the chunks that have been free for [`FREE_MS_MAX`].
    pub fn shrink(&mut self, now: Timestamp) {
        for free_list in self.free_lists.values_mut() {
            free_list.retain(|free| now.0.abs_diff(free.freed_at.0) < FREE_MS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;

    #[test]
    fn it_grows_to_its_limit_trades_sizes_and_shrinks_to_nothing() {
        let mut pool = Pool::new(CacheLimits::new(ByteCount(1 << 20)));
        let small: Vec<_> = std::iter::from_fn(|| pool.take(1)).collect();
        assert_eq!((small.len(), small[0].capacity()), (64, 16 * KIB));

        for chunk in small {
            pool.release(chunk, Timestamp(0));
        }
        let large: Vec<_> = std::iter::from_fn(|| pool.take(5_000 * KIB)).collect();
        assert_eq!((large.len(), large[0].capacity()), (16, 64 * KIB));

        for chunk in large {
            pool.release(chunk, Timestamp(5_000));
        }
        pool.shrink(Timestamp(5_999));
        assert_eq!(pool.bytes(), ByteCount(1 << 20));
        pool.shrink(Timestamp(6_000));
        assert_eq!(pool.bytes(), ByteCount(0));
    }

    #[test]
    fn the_pages_of_all_chunks_stay_within_the_limit() {
        let limits = CacheLimits::new(ByteCount(1 << 20));
        for page_bytes in [4 * KIB, 16 * KIB, 64 * KIB] {
            let mut pool = Pool::new(limits.with_page_size(byte_count(page_bytes)));
            let chunks: Vec<_> = std::iter::from_fn(|| pool.take(1)).collect();
            let pages: usize =
                chunks.iter().map(|chunk| chunk.capacity().div_ceil(page_bytes)).sum();
            assert_eq!(byte_count(pages * page_bytes), limits.bytes_max);
            assert_eq!(pool.bytes(), limits.bytes_max);
        }
    }
}
