//! The event loop that runs the logs' plans on a disk.
//!
//! A shard is one thread, pinned to a core. Only that thread touches its partitions, so they have
//! no locks. Its async runtime comes from [`runtime`], and its disk is a ring of its own or plain
//! files (`storage`). The store and the broker each run several shards on one data directory
//! (`data_directory`, `hosting`). [`Engine`] and [`Partition`] also work without such a host; the
//! rest of this module is not a stable interface.

#[path = "upkeep/tick.rs"]
mod background_tasks;
#[path = "handles/forced_stop.rs"]
mod backlog;
#[path = "plans/blocking_read.rs"]
mod blocking_read;
#[path = "runtime/channel.rs"]
mod channel;
#[path = "upkeep/cleaner.rs"]
mod cleaner;
#[path = "directory/coordinator_log.rs"]
pub(crate) mod coordinator_log;
#[path = "handles/create.rs"]
mod create;
#[path = "reading/damage.rs"]
pub(crate) mod damage;
#[path = "directory/data_directory.rs"]
pub(crate) mod data_directory;
#[path = "directory/space_claims.rs"]
mod disk_space;
#[path = "directory/durable_points.rs"]
pub(crate) mod durable_points;
#[path = "handles/embed.rs"]
mod embed;
#[path = "handles/engine.rs"]
pub(crate) mod engine;
#[path = "directory/error.rs"]
mod error;
#[path = "handles/batch_stream.rs"]
mod follow;
#[path = "upkeep/full_disk.rs"]
mod full_disk;
#[path = "handles/healing.rs"]
mod healing;
#[path = "directory/host.rs"]
pub(crate) mod hosting;
#[path = "plans/running_journal.rs"]
mod journal;
#[path = "directory/journal_preparation.rs"]
pub mod journals;
#[path = "handles/leading.rs"]
mod leading;
#[path = "directory/losses.rs"]
pub(crate) mod losses;
#[path = "runtime/mailbox.rs"]
mod mailbox;
#[path = "upkeep/background_syncs.rs"]
mod maintenance;
#[path = "handles/opening.rs"]
pub(crate) mod opening;
#[path = "handles/partition.rs"]
pub(crate) mod partition;
#[path = "plans/pending_writes.rs"]
mod pending_writes;
#[path = "upkeep/producer_limit.rs"]
mod producer_limit;
#[path = "reading/read_ahead.rs"]
mod read_ahead;
#[path = "reading/locate.rs"]
pub(crate) mod reader;
#[path = "directory/recovery.rs"]
pub(crate) mod recovery;
#[path = "handles/remote.rs"]
mod remote;
#[path = "handles/replica.rs"]
mod replica;
#[path = "upkeep/idle_timers.rs"]
mod rest;
#[path = "upkeep/retention_hold.rs"]
mod retention_hold;
#[path = "partitions/retention_log.rs"]
mod retention_log;
pub mod runtime;
#[path = "upkeep/held_plans.rs"]
mod scheduling;

#[path = "runtime/alarm.rs"]
mod alarm;

#[path = "plans/record_pacing.rs"]
mod records;

#[path = "plans/sealed_files.rs"]
mod sealed;
#[path = "partitions/shared_logs.rs"]
mod shared_logs;
#[path = "reading/slice.rs"]
pub(crate) mod slice;
#[path = "upkeep/state_limits.rs"]
pub(crate) mod state_limits;
#[path = "runtime/stats.rs"]
pub(crate) mod stats;
#[path = "plans/storage.rs"]
mod storage;
#[path = "partitions/change_feed.rs"]
mod subscriptions;
#[path = "runtime/supervision.rs"]
pub(crate) mod supervision;
#[path = "runtime/thread.rs"]
pub(crate) mod thread;
#[path = "upkeep/awaited_cleanup.rs"]
mod tidying;
#[path = "upkeep/truncation.rs"]
pub(crate) mod truncation;
#[path = "plans/turn.rs"]
mod turn;
#[path = "reading/txn_indexes.rs"]
mod txn_indexes;
#[path = "partitions/wait_queues.rs"]
mod waiting;
#[path = "handles/wait_for_any.rs"]
mod watch;
#[path = "runtime/watchdog.rs"]
mod watchdog;
#[path = "plans/write_behind.rs"]
pub mod write_behind;
#[path = "directory/writeback_errors.rs"]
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
