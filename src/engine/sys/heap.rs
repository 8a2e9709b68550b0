//! Limits the free memory that the C library's allocator keeps.

use std::alloc::{GlobalAlloc, Layout};

#[cfg(target_env = "musl")]
use super::block_cache::BlockCache;

#[cfg(target_env = "musl")]
static BASE: BlockCache = BlockCache::new();
#[cfg(not(target_env = "musl"))]
static BASE: std::alloc::System = std::alloc::System;

/// Returns the heap's free pages to the kernel. Without this call, glibc keeps the free pages that
/// lie below a live allocation.
pub fn trim_heap() {
    #[cfg(target_env = "musl")]
    BASE.release();
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` takes the allocator's locks, and touches no memory that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Makes glibc use a separate mapping for each allocation of at least `mapped_from` bytes, and keep
/// at most `kept_max` free bytes at the top of a heap. By default glibc raises both thresholds as
/// the program runs, up to 32 and 64 MiB. With musl they limit the cache of freed blocks.
pub fn limit_free_heap(mapped_from: usize, kept_max: usize) {
    #[cfg(target_env = "gnu")]
    for (parameter, bytes) in
        [(libc::M_MMAP_THRESHOLD, mapped_from), (libc::M_TRIM_THRESHOLD, kept_max)]
    {
        let bytes = libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
        // SAFETY: `mallopt` sets a number under the allocator's lock, and touches no allocation.
        unsafe { libc::mallopt(parameter, bytes) };
    }
    #[cfg(target_env = "musl")]
    BASE.set_limits(mapped_from, kept_max);
}

/// A block is moved if it shrinks to at most this size from at least twice this size.
const MOVED_BYTES_MAX: usize = 4 << 10;

/// The C library's allocator, except that a block which shrinks to a small size is moved, and that
/// musl gets a cache of freed blocks.
///
/// glibc shrinks a block in place, and the hole after it is too small for another block of the old
/// size. rustls shrinks each connection's buffer from 32 KiB to 4 KiB, so every TLS connection
/// would keep such a hole in memory.
pub struct Allocator;

// SAFETY: each block comes from `BASE`, and is returned to `BASE` with the block's layout.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that `BASE` needs.
        unsafe { BASE.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that `BASE` needs.
        unsafe { BASE.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller owns the block, which `BASE` has made with this layout.
        unsafe { BASE.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let should_move = new_size <= MOVED_BYTES_MAX && layout.size() >= 2 * MOVED_BYTES_MAX;
        if !should_move {
            // SAFETY: the caller owns the block, which `BASE` has made with this layout.
            return unsafe { BASE.realloc(block, layout, new_size) };
        }

        let Ok(new_layout) = Layout::from_size_align(new_size, layout.align()) else {
            return std::ptr::null_mut();
        };
        // SAFETY: the caller promises that `new_size` is not zero.
        let new_block = unsafe { BASE.alloc(new_layout) };
        if !new_block.is_null() {
            // SAFETY: both blocks have at least `new_size` bytes, and nobody else has the new one.
            unsafe { new_block.copy_from_nonoverlapping(block, new_size) };
            // SAFETY: the caller has given the old block up, now that the new one exists.
            unsafe { BASE.dealloc(block, layout) };
        }
        new_block
    }
}
