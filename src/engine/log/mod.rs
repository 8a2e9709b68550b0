//! The partition log, as a state machine that does no I/O of its own.
//!
//! An append *stages* a batch: the batch gets its offsets and waits in memory. A *plan* lists the
//! file operations that store the staged batches, and the completion of that plan moves the log's
//! offsets. The caller runs the plans and passes the time as an argument, so the crash simulation
//! drives the same code as the server. Recovery and the journal's replay must read before they can
//! decide, so they run their plans at once, on a `Disk` that the caller lends them.
//!
//! [`PartitionLog`] is defined in `partition`, and the folders add its methods. To follow one
//! batch, read `appends/as_leader`, `plans/append_plan` and `plans/completion` in that order.
//! [`Logs`] drives all logs of one thread.
//!
//! This module is not a stable interface, except for what the crate root re-exports.

// The files and folders, lowest first. Each uses only those before it, and `partition`; the `tidy`
// test enforces that.

pub mod config;

pub mod error;

mod spec;

mod state;

pub mod producers;

pub mod segments;

pub mod replication;

pub mod appends;

pub mod cleanup;

pub mod reads;

mod plans;

pub mod recovery;

pub mod manager;

mod partition;

pub use appends::as_follower::ReplicateError;
pub use appends::staging::Appended;
pub use cleanup::log_start::AdvanceError;
pub use cleanup::retention::pass::Retained;
pub use cleanup::tiering::{LocalRetention, RemoteStart, RemoteUse};
pub use config::{CleanupPolicy, Durability, LogConfig, TimestampType};
pub use error::AppendError;
pub use manager::journal::{Journal, JournalError, JournalReplay};
pub use manager::{DroppedSummary, Logs, Summary, SyncPolicy};
pub use partition::PartitionLog;
pub use plans::completion::Completed;
pub use producers::AppendOrigin;
pub use reads::locate::{Located, ReadError, ReadLimit, Slice};
pub use reads::time_search::{Scan as TimestampScan, TimestampSearch};
pub use recovery::truncation::Truncation;
pub use recovery::{OpenError, OpenOptions, Opening, RecoveryReport, ReplicaOpening};
pub use segments::cache::{CacheLimits, CachedSuffix, WeakSuffix};
pub use segments::cursors::Cursors;
pub use segments::index_check::IndexComparison;
pub use segments::list::SegmentInfo;
pub use segments::mismatches::Mismatch;
pub use spec::LogSpec;
pub use state::{Cause, FileName, LogState};
