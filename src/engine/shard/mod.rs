//! The event loop that runs the logs' plans on a disk.
//!
//! A shard is one thread, pinned to a core. Only that thread touches its partitions, so they have
//! no locks. Its async runtime comes from [`runtime`], and its disk is a ring of its own or plain
//! files (`storage`). The store and the broker each run several shards on one data directory
//! (`data_directory`, `hosting`). [`Engine`] and [`Partition`] also work without such a host; the
//! rest of this module is not a stable interface.

mod background_tasks;
mod backlog;
mod blocking_read;
mod channel;
mod cleaner;
pub(crate) mod coordinator_log;
mod create;
pub(crate) mod damage;
pub(crate) mod data_directory;
mod disk_space;
pub(crate) mod durable_points;
mod embed;
pub(crate) mod engine;
mod error;
mod follow;
mod full_disk;
mod healing;
pub(crate) mod hosting;
mod journal;
pub mod journals;
mod leading;
pub(crate) mod losses;
mod mailbox;
mod maintenance;
pub(crate) mod opening;
pub(crate) mod partition;
mod pending_writes;
mod producer_limit;
mod read_ahead;
pub(crate) mod reader;
pub(crate) mod recovery;
mod remote;
mod replica;
mod rest;
mod retention_hold;
mod retention_log;
pub mod runtime;
mod scheduling;

mod alarm;

mod records;

mod sealed;
mod shared_logs;
pub(crate) mod slice;
pub(crate) mod state_limits;
pub(crate) mod stats;
mod storage;
mod subscriptions;
pub(crate) mod supervision;
pub(crate) mod thread;
mod tidying;
pub(crate) mod truncation;
mod turn;
mod txn_indexes;
mod waiting;
mod watch;
mod watchdog;
pub mod write_behind;
pub(crate) mod writeback_errors;

pub use channel::{CHANNEL_MESSAGES_MAX, Channel};
pub use cleaner::CleanerOptions;
pub use engine::{Engine, EngineOptions, PartitionSpec, now};
pub use error::EngineError;
pub use follow::Follow;
pub use journal::JournalStats;
pub use journals::{JournalFile, JournalMode, JournalOptions, NoJournal};
pub use mailbox::{Inbox, MAILBOX_MESSAGES_MAX, Mailbox, ShardStopped};
pub use partition::{HighWatermarkWait, Partition};
pub use reader::Remainder;
pub use reader::{FoundRecord, ReadError};
pub use replica::StoredWait;
pub use retention_log::RETENTION_TARGET;
pub use slice::ReadSlice;
pub use stats::{ShardStats, Stats};
pub use storage::EngineKind;
#[doc(hidden)]
pub use subscriptions::{Feed, Subscription};
pub use supervision::Poisoned;
pub use thread::{ThreadOptions, start_thread};
pub use truncation::TruncateError;
#[doc(hidden)]
pub use watch::{ReaderEnd, Watch};
pub use watchdog::Watchdog;
pub use write_behind::WriteBehind;
