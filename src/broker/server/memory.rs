//! Fits a configuration, and the allocator, to the memory that the process has.

use super::cores::default_shards;
use crate::config::ServerConfig;
use crate::internals::Cgroups;
use crate::internals::heap;
use crate::log::manager::journal::REPLAY_PART_BYTES_MIN;
use crate::units::{ByteCount, usize_of};

/// An allocation of at least the budget divided by this number is mapped on its own, so it goes
/// back to the kernel when it is freed.
const MAPPED_FROM_FRACTION: u64 = 1024;
const MAPPED_FROM_BYTES_MIN: u64 = 128 << 10;
/// For each thread, the allocator keeps free memory up to this multiple of the size from which
/// allocations are mapped.
const KEPT_MULTIPLE: u64 = 8;
/// A budget of this size or more can afford the free memory that the allocator keeps by default.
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

/// The memory for a journal's entries during its replay, when the other users of the budget have
/// not yet taken their shares. A larger journal is replayed in parts, and each further part syncs
/// all partitions again.
pub(super) fn replay_part_bytes(config: &ServerConfig) -> usize {
    /// This holds a full journal of the default size.
    const REPLAY_PART_BYTES_MAX: usize = 128 << 20;
    let share = config.memory.bytes.map_or(usize::MAX, |budget| usize_of(budget.0 / 8));
    share.clamp(REPLAY_PART_BYTES_MIN, REPLAY_PART_BYTES_MAX)
}

/// Keeps freed memory from counting against the budget. This affects the whole process.
pub fn tune_allocator(config: &ServerConfig) {
    if let Some(budget) = config.memory.bytes
        && budget.0 < UNTUNED_FROM_BYTES
    {
        let mapped_from = (budget.0 / MAPPED_FROM_FRACTION).max(MAPPED_FROM_BYTES_MIN);
        heap::limit_free_heap(usize_of(mapped_from), usize_of(KEPT_MULTIPLE * mapped_from));
    }
}
