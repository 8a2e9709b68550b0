//! Calls to the allocator, the C library and the processor, which need `unsafe`.

pub mod heap;
pub mod prefetch;
pub mod process;
pub mod range_lock;
