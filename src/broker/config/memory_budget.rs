//! The server's memory budget, and the share of it that each large user of memory gets.
//!
//! A share only ever lowers a limit: with a large budget, or without one, each user keeps its own
//! default. `memory_settings` turns shares into the defaults of settings.

use std::fmt;

use super::remote_settings;
use crate::units::{ByteCount, u64_of, usize_of};

pub(super) const MIB: u64 = 1 << 20;

/// Shares are counted in so many parts of the budget.
const PARTS: u64 = 64;

/// The program's code, its threads and their stacks.
const PROCESS_BYTES: u64 = 12 * MIB;

/// A shard's journal buffers, io_uring queues and histograms.
const SHARD_BYTES: u64 = 4 * MIB;

/// Unless shards are asked for, the budget allows one for so many bytes.
const BUDGET_BYTES_PER_SHARD: u64 = 64 * MIB;

/// How much memory the server may use.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct MemoryBudget {
    /// `uringlog.memory.bytes.max`, or the cgroup's limit; `None` if nothing limits the memory.
    pub bytes: Option<ByteCount>,
    /// The lowest memory limit of the process's cgroup and its ancestors.
    pub cgroup_bytes: Option<ByteCount>,
    /// How many shards divide the shares that each shard has for itself.
    pub shards: usize,
}

/// A user of memory. Its share is in bytes, unless its description names another unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemoryUse {
    /// The write cache of all shards.
    WriteCache,
    /// The requests that a shard holds.
    Requests,
    /// The largest request. A shard receives one beyond its share for requests.
    LargestRequest,
    /// The records of one batch that a shard decompresses.
    Decompression,
    /// The cleaners' maps of keys.
    Cleaner,
    /// Bodies and records of all REST requests.
    Rest,
    /// Uploads to the bucket, and reads from it.
    Remote,
    /// Records that a shard has read into memory in order to send them.
    Responses,
    /// Records that shards have copied for one another's responses.
    Copies,
    /// A shard's socket buffers.
    Sockets,
    /// Pages of the page cache that a shard's spliced responses keep from being reclaimed.
    Splices,
    /// A shard's loaded indexes of sealed segments.
    SealedIndexes,
    /// The responses that a shard holds as a follower.
    Replication,
    /// A shard's dirty pages in page-cache mode.
    Unsynced,
    /// The indexes of a shard's active segments.
    ActiveIndexes,
    /// The number of partitions in a shard's fetch sessions.
    SessionPartitions,
    /// The number of partitions that a shard's Fetch requests read, and that they wait for.
    FetchPartitions,
    /// The number of array elements in a request.
    RequestElements,
    /// The number of partitions that all shards open or recover at a time.
    Openings,
    /// The number of connections.
    Connections,
    /// The number of connections to the REST port.
    RestConnections,
    /// The number of partitions.
    Partitions,
    /// The number of producers that a shard's partitions remember together.
    Producers,
    /// The number of consumer groups.
    Groups,
    /// The number of transactional ids.
    TransactionalIds,
    /// The number of partitions in all share sessions.
    ShareSessionPartitions,
    /// The number of share-partitions that a shard has loaded as their leader.
    SharePartitions,
    /// The number of offsets in flight in a shard's share-partitions.
    ShareLocks,
    /// The number of members in the share groups that a shard coordinates.
    ShareMembers,
    /// The number of share-partitions that all share coordinators store.
    ShareStates,
}

/// The size of a share.
struct Share {
    /// Parts of the budget, out of [`PARTS`].
    parts: u64,
    /// Whether the shards divide it.
    is_per_shard: bool,
    /// The memory that one unit takes.
    unit_bytes: u64,
    /// The number of units without which the user can't work.
    units_min: u64,
}

impl MemoryUse {
    /// Buffers can all be full at once, so their parts add up to at most the budget. State that
    /// grows with clients can only be limited by refusing them, so each kind may grow to a quarter.
    fn share(self) -> Share {
        let whole = |parts| Share { parts, is_per_shard: false, unit_bytes: 1, units_min: 1 };
        let per_shard = |parts| Share { is_per_shard: true, ..whole(parts) };
        match self {
            MemoryUse::WriteCache => whole(8),
            // A request has to hold a batch of the default size.
            MemoryUse::Requests | MemoryUse::LargestRequest => {
                Share { units_min: 2 * MIB, ..per_shard(4) }
            }
            MemoryUse::Decompression => Share { units_min: 4 * MIB, ..per_shard(8) },
            MemoryUse::Cleaner => Share { units_min: 2 * MIB, ..whole(6) },
            MemoryUse::Rest => Share { units_min: 6 * MIB, ..whole(9) },
            MemoryUse::Remote => {
                Share { units_min: remote_settings::MEMORY_BYTES_MIN.unsigned_abs(), ..whole(6) }
            }
            MemoryUse::Responses | MemoryUse::SealedIndexes => per_shard(2),
            MemoryUse::Copies => whole(1),
            MemoryUse::Sockets | MemoryUse::Replication => per_shard(4),
            MemoryUse::Splices => per_shard(3),
            MemoryUse::Unsynced => Share { units_min: 2 * MIB, ..per_shard(8) },
            MemoryUse::ActiveIndexes => per_shard(8),
            MemoryUse::SessionPartitions => Share { unit_bytes: 160, ..per_shard(1) },
            MemoryUse::FetchPartitions => {
                Share { unit_bytes: 640, units_min: 1024, ..per_shard(2) }
            }
            // The Metadata response for a name takes that much while it is being encoded.
            MemoryUse::RequestElements => {
                Share { unit_bytes: 700, units_min: 10_000, ..per_shard(8) }
            }
            MemoryUse::Openings => Share { unit_bytes: 4 * MIB, ..whole(8) },
            MemoryUse::Connections => Share { unit_bytes: 16 << 10, ..whole(16) },
            MemoryUse::RestConnections => Share { unit_bytes: 128 << 10, ..whole(16) },
            // Half of that is the kernel's memory for a partition's open files.
            MemoryUse::Partitions => Share { unit_bytes: 16 << 10, ..whole(16) },
            MemoryUse::Producers => Share { unit_bytes: 512, ..per_shard(16) },
            MemoryUse::ShareMembers => Share { unit_bytes: 2 << 10, ..per_shard(16) },
            MemoryUse::Groups => Share { unit_bytes: 2 << 10, ..whole(16) },
            MemoryUse::TransactionalIds | MemoryUse::ShareStates => {
                Share { unit_bytes: 1 << 10, ..whole(16) }
            }
            MemoryUse::ShareSessionPartitions => Share { unit_bytes: 24, ..whole(2) },
            MemoryUse::SharePartitions => Share { unit_bytes: 4 << 10, ..per_shard(6) },
            // One partition with the largest window must leave room for the others.
            MemoryUse::ShareLocks => Share { unit_bytes: 128, units_min: 20_000, ..per_shard(8) },
        }
    }
}

impl MemoryBudget {
    /// The share of one user; `None` without a budget.
    pub fn share(&self, user: MemoryUse) -> Option<u64> {
        let Share { parts, is_per_shard, unit_bytes, units_min } = user.share();
        let holders = if is_per_shard { self.shard_count() } else { 1 };
        Some((self.bytes?.0 / PARTS * parts / holders / unit_bytes).max(units_min))
    }

    /// A user's own limit, or its share if that is less.
    pub fn limit(&self, user: MemoryUse, own_max: usize) -> usize {
        self.share(user).map_or(own_max, |share| own_max.min(usize_of(share)))
    }

    /// The number of shards that the budget allows by default.
    pub fn shards_max(&self) -> usize {
        self.bytes.map_or(usize::MAX, |it| usize_of(it.0 / BUDGET_BYTES_PER_SHARD).max(1))
    }

    /// The memory that the process and its shards need apart from all shares.
    pub(super) fn fixed_bytes(&self) -> u64 {
        PROCESS_BYTES + SHARD_BYTES * self.shard_count()
    }

    /// The memory that a user of `units` takes in the whole server.
    pub(super) fn bytes_of(&self, user: MemoryUse, units: u64) -> u64 {
        let Share { is_per_shard, unit_bytes, .. } = user.share();
        units.saturating_mul(unit_bytes * if is_per_shard { self.shard_count() } else { 1 })
    }

    fn shard_count(&self) -> u64 {
        u64_of(self.shards.max(1))
    }
}

/// An amount of memory, for people.
pub struct Mebibytes(pub u64);

impl fmt::Display for Mebibytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 % MIB * 10 / MIB {
            0 => write!(f, "{} MiB", self.0 / MIB),
            tenths => write!(f, "{}.{tenths} MiB", self.0 / MIB),
        }
    }
}
