//! A hint to the processor's cache.

/// Asks the processor to load `bytes` bytes from `start` on into its cache, while the caller does
/// something else.
#[inline]
pub(crate) fn prefetch<T>(start: *const T, bytes: usize) {
    #[cfg(target_arch = "x86_64")]
    for line_start in (0..bytes).step_by(64) {
        use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};
        // One instruction loads one cache line of 64 bytes.
        let address = start.cast::<i8>().wrapping_add(line_start);
        // SAFETY: a prefetch reads nothing and never faults, and every x86-64 processor has SSE.
        unsafe { _mm_prefetch::<_MM_HINT_T1>(address) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (start, bytes);
}
