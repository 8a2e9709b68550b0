//! What the crates of the uringlog server need of the engine's private parts.
//!
//! Nothing here is for other programs: it changes in any release. This module is the only way to
//! these items from outside, so it shows how far the broker reaches into the engine.

mod engine;
mod partition;

pub use self::engine::EngineInternals;
pub use self::partition::PartitionInternals;
pub use crate::log::segments::index_check::PendingEntries;
pub use crate::ring::Outgoing;
pub use crate::ring::descriptor::{peer_of, set_unsent_max};
pub use crate::ring::socket_set::{SocketGuard, SocketSet};
pub use crate::shard::core::Core;
pub use crate::shard::directory::{
    CloseError, DataDirectory, DirectoryOptions, DurablePoints, Hooks, LastStop, OPENINGS_MAX,
    RecordCut, Recovered, Stop,
};
pub use crate::shard::handles::{Interruptible, ShardSetup};
pub use crate::shard::partitions::PartitionCell;
pub use crate::shard::reading::{FirstPass, InMemory, LentSlice, Pipe, ReadPolicy, find_record};
pub use crate::shard::runtime::clock::Clocks;
pub use crate::shard::runtime::stats::Traffic;
pub use crate::shard::runtime::supervision::on;
pub use crate::shard::runtime::thread::start_shard_thread;
pub use crate::shard::upkeep::StateLimits;
pub use crate::store::cut::complete_cut;
pub use crate::sys::cgroup::Cgroups;

// Private modules cannot be re-exported, but their public items can.

pub mod backoff {
    pub use crate::backoff::*;
}

pub mod sorting {
    pub use crate::sorting::*;
}

pub mod tasks {
    pub use crate::disk::blocking::{finish_blocking, spawn_blocking};
    pub use crate::tasks::*;
}

pub mod threads {
    pub use crate::threads::*;
}

pub mod logger {
    pub use crate::logger::*;
}

pub mod clock {
    pub use crate::sys::clock::*;
}

pub mod heap {
    pub use crate::sys::heap::*;
}

pub mod shell {
    pub use crate::format::shell::*;
}

pub mod text {
    pub use crate::format::text::*;
}

pub mod dirfd {
    pub use crate::disk::dirfd::*;
}

pub mod fs {
    pub use crate::disk::fs::*;
}

pub mod backup {
    pub use crate::disk::backup::*;
}

pub mod parallel {
    pub use crate::disk::parallel::*;
}

pub mod scheduler {
    pub use crate::disk::scheduler::*;
}

pub mod sparse {
    pub use crate::disk::sparse::*;
}

pub mod memlock {
    pub use crate::ring::memlock::*;
}

pub mod coordinator_log {
    pub use crate::shard::directory::coordinator_log::*;
}

pub mod damage {
    pub use crate::shard::directory::RaiseEpoch;
    pub use crate::shard::reading::damage::*;
}

pub mod losses {
    pub use crate::shard::directory::losses::*;
}

pub mod writeback_errors {
    pub use crate::shard::directory::writeback_errors::*;
}
