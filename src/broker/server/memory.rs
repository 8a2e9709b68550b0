//! Fits a configuration, and the allocator, to the memory that the process has.

use super::cgroup::Cgroups;
use super::cores::default_shards;
use crate::config::ServerConfig;
use crate::internals::heap;
use crate::log::journal::REPLAY_PART_BYTES_MIN;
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

/// The memory for a journal's entries while it is replayed, when nothing else has taken its share.
/// Each further part of a replay would sync all partitions again.
pub(super) fn replay_part_bytes(config: &ServerConfig) -> usize {
    /// This holds a full journal of the default size.
    const REPLAY_PART_BYTES_MAX: usize = 128 << 20;
    let share = config.memory.bytes.map_or(usize::MAX, |it| usize_of(it.0 / 8));
    share.clamp(REPLAY_PART_BYTES_MIN, REPLAY_PART_BYTES_MAX)
}

/// Keeps freed memory from counting against the budget. This affects the whole process.
pub fn tune_allocator(config: &ServerConfig) {
    if let Some(budget) = config.memory.bytes.filter(|it| it.0 < UNTUNED_FROM_BYTES) {
        let mapped_from = (budget.0 / MAPPED_FROM_FRACTION).max(MAPPED_FROM_BYTES_MIN);
        heap::limit_free_heap(usize_of(mapped_from), usize_of(KEPT_MULTIPLE * mapped_from));
    }
}
