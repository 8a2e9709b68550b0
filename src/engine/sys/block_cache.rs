//! Keeps freed blocks of the C library's allocator for the next allocations.
//!
//! musl unmaps memory as soon as its last block is freed. A server frees nearly all blocks of a
//! request before the next one, so each request would pay for mappings and page faults.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr::NonNull;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::units::usize_of;

const DOUBLINGS: usize = 23;
/// Blocks of this size, 8 MiB, or more are never kept.
const UNCACHED_FROM_BYTES: usize = 1 << DOUBLINGS;
const KEPT_BYTES_MAX: usize = 32 << 20;
/// With eight size classes for each power of two, a reused block is at most an eighth too large.
const CLASSES_PER_DOUBLING: usize = 8;
const CLASSES: usize = DOUBLINGS * CLASSES_PER_DOUBLING;
/// This limit bounds the time of a release, and the number of pages that small blocks keep mapped.
const BLOCKS_PER_CLASS_MAX: usize = 256;

/// `malloc` and `free` behind a bounded free list for each size class. A thread that finds a list
/// locked does not wait, but calls the C library.
pub(super) struct BlockCache {
    lists: [Mutex<FreeList>; CLASSES],
    kept_bytes: AtomicUsize,
    kept_bytes_max: AtomicUsize,
    uncached_from_bytes: AtomicUsize,
}

/// A stack of free blocks, which are linked through their first bytes.
struct FreeList {
    first: Option<Block>,
    length: usize,
}

/// Owns a block from `malloc` that is large enough for the link to the next one.
struct Block {
    start: NonNull<Option<Block>>,
    capacity: usize,
}

// SAFETY: nothing else points at a free block, and the C library frees blocks on any thread.
unsafe impl Send for Block {}

impl BlockCache {
    pub(super) const fn new() -> BlockCache {
        BlockCache {
            lists: [const { Mutex::new(FreeList { first: None, length: 0 }) }; CLASSES],
            kept_bytes: AtomicUsize::new(0),
            kept_bytes_max: AtomicUsize::new(KEPT_BYTES_MAX),
            uncached_from_bytes: AtomicUsize::new(UNCACHED_FROM_BYTES),
        }
    }

    pub(super) fn set_limits(&self, uncached_from_bytes: usize, kept_bytes_max: usize) {
        self.uncached_from_bytes.store(uncached_from_bytes.min(UNCACHED_FROM_BYTES), Relaxed);
        self.kept_bytes_max.store(kept_bytes_max.min(KEPT_BYTES_MAX), Relaxed);
        self.release();
    }

    /// Frees the kept blocks.
    pub(super) fn release(&self) {
        for mut list in self.lists.iter().filter_map(|list| list.try_lock().ok()) {
            while let Some(block) = list.pop() {
                self.kept_bytes.fetch_sub(block.capacity, Relaxed);
                block.free();
            }
        }
    }

    fn list_for(&self, size: usize) -> Option<&Mutex<FreeList>> {
        let cached_sizes = size_of::<Option<Block>>()..self.uncached_from_bytes.load(Relaxed);
        if !cached_sizes.contains(&size) {
            return None;
        }
        let power = usize_of(size.ilog2().into());
        let step = ((size * CLASSES_PER_DOUBLING) >> power) - CLASSES_PER_DOUBLING;
        self.lists.get(power * CLASSES_PER_DOUBLING + step)
    }

    /// Returns a kept block of at least `size` bytes. A block that is too small is freed, so a list
    /// comes to hold the largest sizes of its class without any allocation being rounded up.
    fn take(&self, size: usize) -> Option<*mut u8> {
        let block = self.list_for(size)?.try_lock().ok()?.pop()?;
        self.kept_bytes.fetch_sub(block.capacity, Relaxed);
        if block.capacity < size {
            block.free();
            return None;
        }
        Some(block.start.as_ptr().cast())
    }

    /// A full cache is emptied, because its blocks may have sizes that are no longer in use.
    fn keep(&self, block: Block, list: &Mutex<FreeList>) {
        if self.kept_bytes_max.load(Relaxed) < self.kept_bytes.load(Relaxed) + block.capacity {
            self.release();
        }
        match list.try_lock() {
            Ok(mut list) if list.length < BLOCKS_PER_CLASS_MAX => {
                self.kept_bytes.fetch_add(block.capacity, Relaxed);
                list.push(block);
            }
            Ok(_) | Err(_) => block.free(),
        }
    }
}

/// Whether the layout needs more alignment than musl's and glibc's `malloc` give to every block.
fn is_overaligned(layout: Layout) -> bool {
    2 * size_of::<usize>() < layout.align()
}

// SAFETY: a block's alignment never changes, and it decides whether `System` or `malloc` makes and
// frees the block. A kept block has no other owner, and is reused only for a size that fits.
unsafe impl GlobalAlloc for BlockCache {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_overaligned(layout) {
            // SAFETY: the caller's promises are those that `System` needs.
            return unsafe { System.alloc(layout) };
        }
        // SAFETY: `malloc` takes any size.
        self.take(layout.size()).unwrap_or_else(|| unsafe { libc::malloc(layout.size()) }.cast())
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if is_overaligned(layout) {
            // SAFETY: the caller's promises are those that `System` needs.
            return unsafe { System.alloc_zeroed(layout) };
        }
        let Some(start) = self.take(layout.size()) else {
            // SAFETY: `calloc` takes any size.
            return unsafe { libc::calloc(layout.size(), 1) }.cast();
        };
        // SAFETY: the block has this many bytes, and nobody else has it.
        unsafe { start.write_bytes(0, layout.size()) };
        start
    }

    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        if is_overaligned(layout) {
            // SAFETY: the caller owns the block, which `System` has made with this layout.
            return unsafe { System.dealloc(start, layout) };
        }
        let Some(list) = self.list_for(layout.size()) else {
            // SAFETY: the caller owns the block, which `malloc` has made.
            return unsafe { libc::free(start.cast()) };
        };
        // SAFETY: the caller owns the block, which `malloc` has made.
        let capacity = unsafe { libc::malloc_usable_size(start.cast()) };
        // SAFETY: the caller passes an allocated block.
        let start = unsafe { NonNull::new_unchecked(start.cast()) };
        self.keep(Block { start, capacity }, list);
    }

    unsafe fn realloc(&self, start: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        if is_overaligned(layout) {
            // SAFETY: the caller owns the block, which `System` has made with this layout.
            return unsafe { System.realloc(start, layout, new_size) };
        }
        let Some(new_start) = self.take(new_size) else {
            // SAFETY: the caller owns the block, which `malloc` has made.
            return unsafe { libc::realloc(start.cast(), new_size) }.cast();
        };
        // SAFETY: both blocks have this many bytes, and nobody else has the new one.
        unsafe { new_start.copy_from_nonoverlapping(start, layout.size().min(new_size)) };
        // SAFETY: the caller has given the old block up, now that the new one exists.
        unsafe { self.dealloc(start, layout) };
        new_start
    }
}

impl FreeList {
    fn push(&mut self, block: Block) {
        // SAFETY: the block is owned, and has the size and the alignment of a link.
        unsafe { block.start.write(self.first.take()) };
        self.first = Some(block);
        self.length += 1;
    }

    fn pop(&mut self) -> Option<Block> {
        let block = self.first.take()?;
        // SAFETY: `push` has written the link, and it is read only this once.
        self.first = unsafe { block.start.read() };
        self.length -= 1;
        Some(block)
    }
}

impl Block {
    fn free(self) {
        // SAFETY: this value owns the block, which `malloc` has made.
        unsafe { libc::free(self.start.as_ptr().cast()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1_000_000;

    /// Zeroed bytes from a cache, to which they return when they are dropped.
    struct Buffer<'a> {
        cache: &'a BlockCache,
        start: *mut u8,
        layout: Layout,
    }

    impl Buffer<'_> {
        fn new(cache: &BlockCache, size: usize, alignment: usize) -> Buffer<'_> {
            let layout = Layout::from_size_align(size, alignment).expect("a valid layout");
            // SAFETY: no test asks for zero bytes.
            let start = unsafe { cache.alloc_zeroed(layout) };
            Buffer { cache, start, layout }
        }

        fn resize(&mut self, size: usize) {
            // SAFETY: the cache has made the block with this layout.
            self.start = unsafe { self.cache.realloc(self.start, self.layout, size) };
            self.layout = Layout::from_size_align(size, self.layout.align()).expect("a layout");
        }

        fn fill(&mut self, byte: u8) {
            // SAFETY: the block has this many bytes.
            unsafe { self.start.write_bytes(byte, self.layout.size()) };
        }

        fn begins_with(&self, length: usize, byte: u8) -> bool {
            // SAFETY: the tests ask only about bytes that were written.
            let bytes = unsafe { std::slice::from_raw_parts(self.start, length) };
            bytes == vec![byte; length]
        }
    }

    impl Drop for Buffer<'_> {
        fn drop(&mut self) {
            // SAFETY: the cache has made the block with this layout.
            unsafe { self.cache.dealloc(self.start, self.layout) };
        }
    }

    fn kept_blocks(cache: &BlockCache) -> usize {
        cache.lists.iter().map(|list| list.lock().expect("no holder has panicked").length).sum()
    }

    #[test]
    fn a_block_serves_the_next_size_that_fits_and_wastes_little() {
        let cache = BlockCache::new();
        let start = Buffer::new(&cache, MB, 1).start;
        assert_eq!(cache.take(MB / 4 * 3), None);
        assert_eq!(kept_blocks(&cache), 1);
        for size in [MB - 10_000, MB] {
            let reused = Buffer::new(&cache, size, 1);
            assert_eq!((reused.start, kept_blocks(&cache)), (start, 0));
        }
    }

    #[test]
    fn a_block_that_is_too_small_is_freed() {
        let cache = BlockCache::new();
        drop(Buffer::new(&cache, 1024, 1));
        assert_eq!(cache.take(1100), None);
        assert_eq!(kept_blocks(&cache), 0);
    }

    #[test]
    fn the_limits_bound_what_is_kept() {
        let cache = BlockCache::new();
        drop(Vec::from_iter((0..1000).map(|_| Buffer::new(&cache, 100, 1))));
        assert_eq!(kept_blocks(&cache), BLOCKS_PER_CLASS_MAX);

        cache.set_limits(MB, 2 * MB);
        drop(Buffer::new(&cache, MB, 1));
        assert_eq!(kept_blocks(&cache), 0);
        for buffer in Vec::from_iter((0..10).map(|_| Buffer::new(&cache, MB / 2, 1))) {
            drop(buffer);
            assert!((MB / 2..=2 * MB).contains(&cache.kept_bytes.load(Relaxed)));
        }
    }

    fn churn(cache: &BlockCache, mark: u8) {
        for round in 0..5000 {
            let size = 1 + round * 7919 % (8 << (round % 13));
            let new_size = 1 + round * 104_729 % (8 << (round % 11));
            let alignment = 1 << (round % 7);
            let mut buffer = Buffer::new(cache, size, alignment);
            assert!(buffer.begins_with(size, 0));
            buffer.fill(mark);
            buffer.resize(new_size);
            assert!(buffer.start.addr().is_multiple_of(alignment));
            assert!(buffer.begins_with(size.min(new_size), mark));
            buffer.fill(mark);
        }
    }

    #[test]
    fn threads_get_aligned_and_zeroed_blocks_that_keep_their_bytes() {
        let cache = &BlockCache::new();
        cache.set_limits(20_000, 200_000);
        std::thread::scope(|scope| {
            for mark in 1..=4 {
                scope.spawn(move || churn(cache, mark));
            }
        });
        cache.release();
        assert_eq!((kept_blocks(cache), cache.kept_bytes.load(Relaxed)), (0, 0));
    }
}
