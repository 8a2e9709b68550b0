//! The memory of a shard's write cache: chunks whose sizes are powers of two, within one limit.
//!
//! Chunks are mapped on demand. A free chunk is kept for a moment, because fresh memory costs a
//! page fault for each page, and is unmapped if nobody takes it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::CacheLimits;
use crate::disk::mmap::Chunk;
use crate::units::{ByteCount, Timestamp, byte_count, usize_of};

/// Several writes of a busy partition fit into one such chunk.
const CHUNK_BYTES_MAX: usize = 2 << 20;
/// One chunk takes at most this share of a small cache.
const CHUNKS_MIN: usize = 16;
const FREE_MS_MAX: u64 = 1_000;

#[derive(Debug)]
pub(in crate::log) struct Pool {
    limits: CacheLimits,
    /// Bytes of all chunks, whoever holds them.
    total: Arc<AtomicUsize>,
    /// By capacity, each with the time at which it was freed; oldest first.
    free: BTreeMap<usize, VecDeque<(Timestamp, Chunk)>>,
}

impl Pool {
    pub fn new(limits: CacheLimits) -> Pool {
        Pool { limits, total: Arc::default(), free: BTreeMap::new() }
    }

    pub fn limits(&self) -> CacheLimits {
        self.limits
    }

    /// Bytes of all chunks, in use or free.
    pub fn bytes(&self) -> ByteCount {
        byte_count(self.total.load(Ordering::Relaxed))
    }

    /// An empty chunk of about the wanted size; `None` if the chunks in use leave no room for it.
    pub fn take(&mut self, wanted: usize) -> Option<Chunk> {
        let share = (usize_of(self.limits.bytes_max.0) / CHUNKS_MIN).clamp(1, CHUNK_BYTES_MAX);
        let capacity = wanted.next_power_of_two().min(1 << share.ilog2());
        let capacity = capacity.max(usize_of(self.limits.chunk_bytes_min.0));
        // The newest one is the likeliest to be in the processor's cache.
        if let Some((_, chunk)) = self.free.get_mut(&capacity).and_then(VecDeque::pop_back) {
            return Some(chunk);
        }
        while self.limits.bytes_max < self.bytes() + byte_count(capacity) {
            self.free.values_mut().find_map(VecDeque::pop_front)?;
        }
        Chunk::new(capacity, &self.total)
    }

    /// Takes back a chunk that no log needs.
    pub fn release(&mut self, chunk: Chunk, now: Timestamp) {
        if let Some(chunk) = chunk.reuse() {
            self.free.entry(chunk.capacity()).or_default().push_back((now, chunk));
        }
    }

    /// Unmaps the chunks that have been free for a while.
    pub fn shrink(&mut self, now: Timestamp) {
        for chunks in self.free.values_mut() {
            chunks.retain(|(since, _)| now.0.abs_diff(since.0) < FREE_MS_MAX);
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
        let small = Vec::from_iter(std::iter::from_fn(|| pool.take(1)));
        assert_eq!((small.len(), small[0].capacity()), (64, 16 * KIB));

        small.into_iter().for_each(|chunk| pool.release(chunk, Timestamp(0)));
        let large = Vec::from_iter(std::iter::from_fn(|| pool.take(5_000 * KIB)));
        assert_eq!((large.len(), large[0].capacity()), (16, 64 * KIB));

        large.into_iter().for_each(|chunk| pool.release(chunk, Timestamp(5_000)));
        pool.shrink(Timestamp(5_999));
        assert_eq!(pool.bytes(), ByteCount(1 << 20));
        pool.shrink(Timestamp(6_000));
        assert_eq!(pool.bytes(), ByteCount(0));
    }
}
