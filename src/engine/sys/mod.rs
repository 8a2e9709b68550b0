//! Calls to the allocator, the C library and the processor, and the limits of the cgroup.

#[cfg(any(target_env = "musl", test))]
mod block_cache;
pub mod cgroup;
pub mod clock;
pub(crate) mod cores;
pub mod heap;
pub mod prefetch;
pub mod process;
pub mod range_lock;
pub(crate) mod residency;
pub(crate) mod seccomp;
pub(crate) mod usage;
