//! Fits a configuration, and the allocator, to the memory that the process has.

use super::cgroup::Cgroups;
use super::cores::default_shards;
use crate::config::ServerConfig;
use crate::disk::mmap;
use crate::units::{ByteCount, usize_of};

/// Allocations from this fraction of the budget on go back to the kernel when they are freed.
const MAPPED_FROM_FRACTION: u64 = 1024;
const MAPPED_FROM_BYTES_MIN: u64 = 128 << 10;
/// The allocator keeps free memory up to this multiple of that size for each thread.
const KEPT_MULTIPLE: u64 = 8;
/// Budgets from here on can afford what the allocator keeps by default.
const UNTUNED_FROM_BYTES: u64 = 8 << 30;

/// The lowest memory limit of the process's cgroup and its ancestors.
pub fn cgroup_limit() -> Option<ByteCount> {
    Cgroups::of_process().memory_bytes().map(ByteCount)
}

/// Fits the defaults to this process's memory, and returns the number of shards.
pub fn fit(config: &mut ServerConfig) -> usize {
    let shards = config.shards.unwrap_or_else(|| default_shards().min(config.memory.shards_max()));
    config.fit_memory(cgroup_limit(), shards);
    shards
}

/// Keeps freed memory from counting against the budget. This affects the whole process.
pub fn tune_allocator(config: &ServerConfig) {
    if let Some(budget) = config.memory.bytes.filter(|it| it.0 < UNTUNED_FROM_BYTES) {
        let mapped_from = (budget.0 / MAPPED_FROM_FRACTION).max(MAPPED_FROM_BYTES_MIN);
        mmap::limit_free_heap(usize_of(mapped_from), usize_of(KEPT_MULTIPLE * mapped_from));
    }
}
