//! How much free memory the C library's allocator keeps.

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
