//! How much free memory the C library's allocator keeps.

use std::alloc::{GlobalAlloc, Layout, System};

/// Returns the heap's free pages to the kernel. glibc keeps those that lie below a live allocation.
pub fn trim_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it takes the allocator's locks, and touches no memory that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Has glibc map each allocation of `mapped_from` bytes or more on its own, and keep at most
/// `kept_max` free bytes at the top of a heap. By default it raises both as the program runs, up to
/// 32 and 64 MiB. musl maps large allocations anyway.
pub fn limit_free_heap(mapped_from: usize, kept_max: usize) {
    #[cfg(target_env = "gnu")]
    for (parameter, bytes) in
        [(libc::M_MMAP_THRESHOLD, mapped_from), (libc::M_TRIM_THRESHOLD, kept_max)]
    {
        let bytes = libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
        // SAFETY: it sets a number under the allocator's lock, and touches no allocation.
        unsafe { libc::mallopt(parameter, bytes) };
    }
    #[cfg(not(target_env = "gnu"))]
    let _ = (mapped_from, kept_max);
}

/// A block that shrinks to this size or less is moved, if it was at least twice as large.
const MOVED_BYTES_MAX: usize = 4 << 10;

/// The C library's allocator, except that a block which shrinks to a small size is moved.
///
/// glibc shrinks a block in place, and the hole after it is too small for another block of the old
/// size. rustls shrinks each connection's buffer from 32 KiB to 4 KiB, so every TLS connection
/// would keep such a hole in memory.
pub struct Allocator;

// SAFETY: each block comes from `System`, and goes back there with the layout that it has.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that `System` needs.
        unsafe { System.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that `System` needs.
        unsafe { System.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller owns the block, which `System` has made with this layout.
        unsafe { System.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        if MOVED_BYTES_MAX < bytes || layout.size() < 2 * MOVED_BYTES_MAX {
            // SAFETY: the caller owns the block, which `System` has made with this layout.
            return unsafe { System.realloc(block, layout, bytes) };
        }
        let Ok(smaller) = Layout::from_size_align(bytes, layout.align()) else {
            return std::ptr::null_mut();
        };
        // SAFETY: the caller promises that `bytes` is not zero.
        let moved = unsafe { System.alloc(smaller) };
        if !moved.is_null() {
            // SAFETY: both blocks have at least `bytes`, and the new one is nobody else's yet.
            unsafe { moved.copy_from_nonoverlapping(block, bytes) };
            // SAFETY: the caller has given the old block up, now that the new one exists.
            unsafe { System.dealloc(block, layout) };
        }
        moved
    }
}
