//! Calls to the allocator and the processor, which need `unsafe`.

pub mod heap;
pub mod prefetch;
