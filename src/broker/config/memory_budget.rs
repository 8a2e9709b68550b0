//! The server's memory budget, and the portion of it that each large user of memory gets.
//!
//! A portion only ever lowers a limit: with a large budget, or without one, each user keeps its own
//! default. `memory_settings` turns portions into the defaults of settings.
//!
//! A user of memory is either a buffer, or state that clients create, such as groups. A quarter of
//! the budget is set aside for state. State can only be limited by refusing clients, so each kind
//! of state may grow to that whole quarter. Buffers can all be full at once, so they divide the
//! memory that is left after that quarter and the process's fixed needs.

use std::fmt;

use super::remote_settings;
use crate::units::{ByteCount, u64_of, usize_of};

pub(super) const MIB: u64 = 1 << 20;

/// The budget is divided into this many parts, and each portion is a number of parts. The parts of
/// buffers shrink until all buffers fit; see [`MemoryBudget::divided_among`].
const PARTS: u64 = 64;

/// The parts that buffers leave for the state that clients create.
const STATE_PARTS: u64 = 16;

/// A buffer's part is at least the budget divided by this number. With smaller buffers a server
/// would be too slow to use, so the start warns instead.
const BUFFER_PARTS_MAX: u64 = 4 * PARTS;

/// A buffer's part is a multiple of this, so that the sizes that people see are round.
const BUFFER_PART_STEP_BYTES: u64 = 64 << 10;

/// The memory for the program's code, its threads and their stacks.
const PROCESS_BYTES: u64 = 12 * MIB;

/// The memory for a shard's journal buffers, io_uring queues and histograms.
const SHARD_BYTES: u64 = 4 * MIB;

/// Unless `uringlog.shards` is given, each shard needs this much of the budget.
const BUDGET_BYTES_PER_SHARD: u64 = 64 * MIB;

/// The minimums of the buffers may exceed a smaller budget than this. Such a budget therefore
/// refuses no client for the process's size, unless a cgroup would have the server killed.
const ENFORCED_BYTES_MIN: ByteCount = ByteCount(128 * MIB);

/// The amount of memory that the server may use.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct MemoryBudget {
    /// `uringlog.memory.bytes.max`, or the cgroup's limit; `None` if nothing limits the memory.
    pub bytes: Option<ByteCount>,
    /// The lowest memory limit of the process's cgroup and its ancestors.
    pub cgroup_bytes: Option<ByteCount>,
    /// The number of shards. They divide the portions that are counted per shard.
    pub shards: usize,
    /// The size of one part of a buffer's portion, which [`MemoryBudget::divided_among`] sets.
    pub(super) buffer_part_bytes: u64,
}

/// A user of memory. Its portion is in bytes, unless its description names another unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemoryUse {
    /// The write cache of all shards.
    WriteCache,
    /// A shard's buffers for loads of old records.
    ReadBuffers,
    /// The pages that a shard has loaded for its readers, and has yet to send.
    LoadedPages,
    /// The requests that a shard holds.
    Requests,
    /// The largest request. A shard receives one beyond its portion for requests.
    LargestRequest,
    /// The records of one batch that a shard decompresses.
    Decompression,
    /// The cleaners' maps of keys.
    Cleaner,
    /// Bodies and records of all REST requests.
    Rest,
    /// Uploads to the bucket, and reads from it.
    Remote,
    /// The records that the forwarder has read, and its batches for the hub.
    Forward,
    /// Records that a shard has read into memory in order to send them.
    Responses,
    /// A shard's responses that were built in memory, and that their clients have not read.
    UnreadResponses,
    /// The TLS records that a shard is receiving.
    TlsRecords,
    /// The number of large TLS handshakes on a listener.
    Handshakes,
    /// A shard's large requests of clients that have not logged in.
    Logins,
    /// Records that shards have copied for one another's responses.
    Copies,
    /// A shard's socket buffers.
    Sockets,
    /// Pages of the page cache that a shard's spliced responses keep from being reclaimed.
    Splices,
    /// A shard's cached pages of the indexes of sealed segments.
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
    /// The number of local segments of a shard's partitions.
    Segments,
    /// The state of all coordinators of one kind: groups, transactions or share state.
    CoordinatorState,
    /// The records of all group coordinators that wait for the disk or for followers.
    CoordinatorWrites,
    /// Configs, ACLs, quotas and SCRAM credentials.
    Metadata,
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

/// The size of a portion.
struct Portion {
    /// Parts of the budget, out of [`PARTS`].
    parts: u64,
    /// Whether each shard gets its own fraction of the portion.
    is_per_shard: bool,
    /// The memory that one unit takes.
    unit_bytes: u64,
    /// The smallest number of units with which the user can work.
    units_min: u64,
}

impl MemoryUse {
    /// The buffers that every server has.
    pub(super) const COMMON_BUFFERS: [MemoryUse; 18] = [
        MemoryUse::WriteCache,
        MemoryUse::ReadBuffers,
        MemoryUse::Requests,
        MemoryUse::LargestRequest,
        MemoryUse::Decompression,
        MemoryUse::Responses,
        MemoryUse::UnreadResponses,
        MemoryUse::TlsRecords,
        MemoryUse::Handshakes,
        MemoryUse::Logins,
        MemoryUse::CoordinatorWrites,
        MemoryUse::Copies,
        MemoryUse::Sockets,
        MemoryUse::Splices,
        MemoryUse::SealedIndexes,
        MemoryUse::ActiveIndexes,
        MemoryUse::SessionPartitions,
        MemoryUse::FetchPartitions,
    ];

    /// The memory that one unit of the portion takes.
    pub(crate) fn unit_bytes(self) -> usize {
        usize_of(self.portion().unit_bytes)
    }

    fn is_buffer(self) -> bool {
        let optional = [
            MemoryUse::Cleaner,
            MemoryUse::Rest,
            MemoryUse::Remote,
            MemoryUse::Forward,
            MemoryUse::Replication,
        ];
        MemoryUse::COMMON_BUFFERS.contains(&self) || optional.contains(&self)
    }

    fn portion(self) -> Portion {
        let whole = |parts| Portion { parts, is_per_shard: false, unit_bytes: 1, units_min: 1 };
        let per_shard = |parts| Portion { is_per_shard: true, ..whole(parts) };
        match self {
            MemoryUse::WriteCache => whole(8),
            MemoryUse::ReadBuffers => Portion { units_min: 2 * MIB, ..per_shard(4) },
            // The kernel can reclaim these pages, so they take nothing from the buffers.
            MemoryUse::LoadedPages => per_shard(16),
            // A request has to hold a batch of the default size.
            MemoryUse::Requests | MemoryUse::LargestRequest => {
                Portion { units_min: 2 * MIB, ..per_shard(4) }
            }
            MemoryUse::Decompression => Portion { units_min: 4 * MIB, ..per_shard(8) },
            MemoryUse::Cleaner => Portion { units_min: 2 * MIB, ..whole(6) },
            MemoryUse::Rest => Portion { units_min: 6 * MIB, ..whole(9) },
            MemoryUse::Remote => {
                Portion { units_min: remote_settings::MEMORY_BYTES_MIN.unsigned_abs(), ..whole(6) }
            }
            MemoryUse::Forward => Portion { units_min: 8 * MIB, ..whole(6) },
            MemoryUse::UnreadResponses | MemoryUse::TlsRecords | MemoryUse::Splices => per_shard(2),
            MemoryUse::Handshakes => Portion { unit_bytes: 128 << 10, ..whole(1) },
            MemoryUse::Logins | MemoryUse::Responses | MemoryUse::SealedIndexes => per_shard(1),
            MemoryUse::Copies => whole(1),
            MemoryUse::Sockets => per_shard(3),
            MemoryUse::Replication => per_shard(4),
            MemoryUse::Unsynced => Portion { units_min: 2 * MIB, ..per_shard(8) },
            MemoryUse::ActiveIndexes => per_shard(8),
            MemoryUse::SessionPartitions => Portion { unit_bytes: 300, ..per_shard(1) },
            MemoryUse::FetchPartitions => {
                Portion { unit_bytes: 640, units_min: 1024, ..per_shard(2) }
            }
            // The unit is the memory for encoding the Metadata response for one name.
            MemoryUse::RequestElements => {
                Portion { unit_bytes: 700, units_min: 10_000, ..per_shard(8) }
            }
            MemoryUse::Openings => Portion { unit_bytes: 4 * MIB, ..whole(8) },
            MemoryUse::Connections => Portion { unit_bytes: 16 << 10, ..whole(16) },
            MemoryUse::RestConnections => Portion { unit_bytes: 128 << 10, ..whole(16) },
            // Half of the unit is the kernel's memory for a partition's open files.
            MemoryUse::Partitions => Portion { unit_bytes: 16 << 10, ..whole(16) },
            MemoryUse::Producers | MemoryUse::Segments => {
                Portion { unit_bytes: 512, ..per_shard(16) }
            }
            MemoryUse::CoordinatorState => whole(STATE_PARTS),
            // Each byte counts twice, because the decoded request waits with the records.
            MemoryUse::CoordinatorWrites => {
                Portion { unit_bytes: 2, units_min: 2 * MIB, ..whole(4) }
            }
            MemoryUse::Metadata => whole(8),
            MemoryUse::ShareMembers => Portion { unit_bytes: 2 << 10, ..per_shard(16) },
            MemoryUse::Groups => Portion { unit_bytes: 2 << 10, ..whole(16) },
            MemoryUse::TransactionalIds | MemoryUse::ShareStates => {
                Portion { unit_bytes: 1 << 10, ..whole(16) }
            }
            MemoryUse::ShareSessionPartitions => Portion { unit_bytes: 24, ..whole(2) },
            MemoryUse::SharePartitions => Portion { unit_bytes: 4 << 10, ..per_shard(6) },
            // One partition with the largest window must leave room for the others.
            MemoryUse::ShareLocks => Portion { unit_bytes: 128, units_min: 20_000, ..per_shard(8) },
        }
    }
}

impl MemoryBudget {
    /// The portion of one user; `None` without a budget.
    pub fn portion(&self, user: MemoryUse) -> Option<u64> {
        let Portion { parts, is_per_shard, unit_bytes, units_min } = user.portion();
        let holders = if is_per_shard { self.shard_count() } else { 1 };
        let ByteCount(budget) = self.bytes?;
        let part_bytes = if user.is_buffer() { self.buffer_part_bytes } else { budget / PARTS };
        let units = part_bytes * parts / holders / unit_bytes;
        Some(units.max(units_min))
    }

    /// The budget with the largest portions that fit it, for a server that has these buffers.
    pub(super) fn divided_among(self, buffers: &[MemoryUse]) -> MemoryBudget {
        let Some(ByteCount(budget)) = self.bytes else { return self };
        let state_bytes = budget / PARTS * STATE_PARTS;
        let room = (budget - state_bytes).saturating_sub(self.fixed_bytes());
        let with_steps =
            |steps| MemoryBudget { buffer_part_bytes: steps * BUFFER_PART_STEP_BYTES, ..self };

        // A binary search finds the largest part that fits. No formula gives it, because buffers at
        // their minimum take more than their parts.
        let mut low = (budget / BUFFER_PARTS_MAX / BUFFER_PART_STEP_BYTES).max(1);
        let mut high = budget / PARTS / BUFFER_PART_STEP_BYTES;
        while low < high {
            let middle = (low + high).div_ceil(2);
            if with_steps(middle).bytes_of_portions(buffers) <= room {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        with_steps(low)
    }

    /// The memory that these users take in the whole server when their portions are full.
    pub(super) fn bytes_of_portions(&self, users: &[MemoryUse]) -> u64 {
        let mut total = 0_u64;
        for &user in users {
            let units = self.portion(user).unwrap_or(0);
            total = total.saturating_add(self.bytes_of(user, units));
        }
        total
    }

    /// The memory use of the process, with the kernel's share, at which new state is refused even
    /// if it is below its portion. `None` without a budget.
    pub fn growth_ends_at_bytes(&self) -> Option<u64> {
        let least = ENFORCED_BYTES_MIN.min(self.cgroup_bytes.unwrap_or(ENFORCED_BYTES_MIN));
        let ByteCount(limit) = self.bytes?.max(least);
        Some(limit / PARTS * (PARTS - STATE_PARTS))
    }

    /// The limit on all kinds of state together. One kind can fill its quarter of the budget, and
    /// leave an eighth to the others.
    pub(crate) fn state_bytes_max(&self) -> Option<u64> {
        Some(self.growth_ends_at_bytes()? / 2)
    }

    /// A user's own limit, or its portion if that is less.
    pub fn limit(&self, user: MemoryUse, own_max: usize) -> usize {
        self.portion(user).map_or(own_max, |portion| own_max.min(usize_of(portion)))
    }

    /// The number of shards that the budget allows by default.
    pub fn shards_max(&self) -> usize {
        let Some(ByteCount(budget)) = self.bytes else { return usize::MAX };
        usize_of(budget / BUDGET_BYTES_PER_SHARD).max(1)
    }

    /// The memory that the process and its shards need apart from all portions.
    pub fn fixed_bytes(&self) -> u64 {
        PROCESS_BYTES + SHARD_BYTES * self.shard_count()
    }

    /// The memory that a user takes in the whole server, if each of its holders has this many
    /// `units`. The holders are the shards, or the server as a whole.
    pub(super) fn bytes_of(&self, user: MemoryUse, units: u64) -> u64 {
        let Portion { is_per_shard, unit_bytes, .. } = user.portion();
        let holders = if is_per_shard { self.shard_count() } else { 1 };
        units.saturating_mul(unit_bytes * holders)
    }

    fn shard_count(&self) -> u64 {
        u64_of(self.shards.max(1))
    }
}

/// A number of bytes that is displayed in MiB, with at most one decimal.
pub struct Mebibytes(pub u64);

impl fmt::Display for Mebibytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Mebibytes(bytes) = *self;
        let whole = bytes / MIB;
        let tenths = bytes % MIB * 10 / MIB;
        if tenths == 0 { write!(f, "{whole} MiB") } else { write!(f, "{whole}.{tenths} MiB") }
    }
}
