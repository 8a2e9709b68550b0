//! An allocator that can reuse large blocks.
//!
//! musl, which the archive's build has, maps each large block anew and unmaps it when it is freed.
//! The load generator would then spend most of its core on the page faults of 1 MB requests and
//! responses, and would measure itself. glibc keeps such blocks of its own accord.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The sizes of the blocks that are kept. musl maps blocks from about the first of them.
const KEPT_SIZES: RangeInclusive<usize> = 128 << 10..=8 << 20;
const KEPT_BLOCKS_MAX: usize = 32;

/// The C library's allocator. After [`start_reuse`](Allocator::start_reuse) it keeps the large
/// blocks that were freed last, each for a request with the same layout. A load repeats its sizes.
pub struct Allocator {
    is_reusing: AtomicBool,
    free: Mutex<FreeBlocks>,
}

/// The kept blocks, the newest first.
struct FreeBlocks([Option<FreeBlock>; KEPT_BLOCKS_MAX]);

/// Owns a block that `System` has made with `layout`.
struct FreeBlock {
    start: *mut u8,
    layout: Layout,
}

// SAFETY: nothing else points at a free block, and `System` frees blocks on any thread.
unsafe impl Send for FreeBlock {}

impl Allocator {
    pub const fn new() -> Allocator {
        Allocator { is_reusing: AtomicBool::new(false), free: Mutex::new(FreeBlocks::NONE) }
    }

    pub fn start_reuse(&self) {
        self.is_reusing.store(true, Ordering::Relaxed);
    }

    /// Frees the kept blocks.
    pub fn release(&self) {
        *self.free.lock().unwrap_or_else(PoisonError::into_inner) = FreeBlocks::NONE;
    }

    fn take(&self, layout: Layout) -> Option<FreeBlock> {
        self.blocks_for(layout)?.take(layout)
    }

    /// Returns the kept blocks if a block with this layout belongs among them. It does not wait for
    /// another thread, because the wait would count as latency.
    fn blocks_for(&self, layout: Layout) -> Option<MutexGuard<'_, FreeBlocks>> {
        let is_kept = KEPT_SIZES.contains(&layout.size());
        if !is_kept || !self.is_reusing.load(Ordering::Relaxed) {
            return None;
        }
        self.free.try_lock().ok()
    }
}

// SAFETY: each block comes from `System`, has one owner at a time, and is reused only for the
// layout that `System` knows it by.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match self.take(layout) {
            Some(block) => block.into_raw(),
            // SAFETY: the caller's promises are those that `System` needs.
            None => unsafe { System.alloc(layout) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that `System` needs.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        let block = FreeBlock { start, layout };
        match self.blocks_for(layout) {
            Some(mut blocks) => blocks.keep(block),
            None => drop(block),
        }
    }

    unsafe fn realloc(&self, start: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let new_layout = Layout::from_size_align(new_size, layout.align()).ok();
        let Some(block) = new_layout.and_then(|new_layout| self.take(new_layout)) else {
            // SAFETY: the caller owns the block, which `System` has made with this layout.
            return unsafe { System.realloc(start, layout, new_size) };
        };

        let new_start = block.into_raw();
        // SAFETY: both blocks have this many bytes, and nobody else has the new one.
        unsafe { new_start.copy_from_nonoverlapping(start, layout.size().min(new_size)) };
        // SAFETY: the caller has given the old block up, now that the new one exists.
        unsafe { self.dealloc(start, layout) };
        new_start
    }
}

impl FreeBlocks {
    const NONE: FreeBlocks = FreeBlocks([const { None }; KEPT_BLOCKS_MAX]);

    fn take(&mut self, layout: Layout) -> Option<FreeBlock> {
        self.0.iter_mut().find_map(|slot| slot.take_if(|block| block.layout == layout))
    }

    /// Keeps a block. If no slot is empty, the oldest block is freed.
    fn keep(&mut self, block: FreeBlock) {
        let vacated = self.0.iter().position(Option::is_none).unwrap_or(KEPT_BLOCKS_MAX - 1);
        self.0[..=vacated].rotate_right(1);
        self.0[0] = Some(block);
    }
}

impl FreeBlock {
    fn into_raw(self) -> *mut u8 {
        std::mem::ManuallyDrop::new(self).start
    }
}

impl Drop for FreeBlock {
    fn drop(&mut self) {
        // SAFETY: this value owns the block, which `System` has made with this layout.
        unsafe { System.dealloc(self.start, self.layout) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1_000_000;

    /// Allocates a block and frees it, and returns where it was.
    fn use_block(allocator: &Allocator, size: usize) -> *mut u8 {
        let layout = Layout::array::<u8>(size).expect("the size is small");
        // SAFETY: the size is not zero.
        let start = unsafe { allocator.alloc(layout) };
        assert!(!start.is_null());
        // SAFETY: the allocator has just made the block with this layout.
        unsafe { allocator.dealloc(start, layout) };
        start
    }

    fn kept_sizes(allocator: &Allocator) -> Vec<usize> {
        let blocks = allocator.free.lock().expect("no holder has panicked");
        blocks.0.iter().flatten().map(|block| block.layout.size()).collect()
    }

    #[test]
    fn a_large_block_serves_the_next_request_of_its_size() {
        let allocator = Allocator::new();
        allocator.start_reuse();
        let first = use_block(&allocator, MB);
        assert_ne!(use_block(&allocator, MB + 1), first);
        assert_eq!(use_block(&allocator, MB), first);
        assert_eq!(kept_sizes(&allocator), [MB, MB + 1]);
        allocator.release();
        assert_eq!(kept_sizes(&allocator), [0; 0]);
    }

    #[test]
    fn a_block_that_grows_or_shrinks_moves_to_a_kept_one_with_its_bytes() {
        for new_size in [MB / 2, 2 * MB] {
            let allocator = Allocator::new();
            allocator.start_reuse();
            let kept = use_block(&allocator, new_size);
            let layout = Layout::new::<[u8; MB]>();
            // SAFETY: the size is not zero.
            let start = unsafe { allocator.alloc(layout) };
            // SAFETY: the block has this many bytes.
            unsafe { start.write_bytes(7, MB) };

            // SAFETY: the allocator has just made the block with this layout.
            let moved = unsafe { allocator.realloc(start, layout, new_size) };
            assert_eq!(moved, kept);
            // SAFETY: the block has this many bytes, and they were written before the move.
            let bytes = unsafe { std::slice::from_raw_parts(moved, MB.min(new_size)) };
            assert!(bytes.iter().all(|byte| *byte == 7));

            let new_layout = Layout::array::<u8>(new_size).expect("the size is small");
            // SAFETY: the block now has this layout.
            unsafe { allocator.dealloc(moved, new_layout) };
            assert_eq!(kept_sizes(&allocator), [new_size, MB]);
        }
    }

    #[test]
    fn nothing_is_kept_before_reuse_starts_or_of_other_sizes() {
        let allocator = Allocator::new();
        use_block(&allocator, MB);
        allocator.start_reuse();
        use_block(&allocator, KEPT_SIZES.start() - 1);
        use_block(&allocator, KEPT_SIZES.end() + 1);
        assert_eq!(kept_sizes(&allocator), [0; 0]);
    }

    #[test]
    fn the_oldest_blocks_make_room() {
        let allocator = Allocator::new();
        allocator.start_reuse();
        let sizes = MB..MB + 3 * KEPT_BLOCKS_MAX;
        for size in sizes.clone() {
            use_block(&allocator, size);
        }
        let newest: Vec<_> = sizes.rev().take(KEPT_BLOCKS_MAX).collect();
        assert_eq!(kept_sizes(&allocator), newest);
    }
}
