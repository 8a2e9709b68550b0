//! The partition log, as a state machine without I/O.
//!
//! An append *stages* a batch: the batch gets its offsets and waits in memory. A *plan* lists the
//! file operations that store the staged batches, and the completion of that plan moves the log's
//! offsets. The caller runs the plans and passes the time as an argument, so the crash simulation
//! drives the same code as the server.
//!
//! [`PartitionLog`] is defined in [`partition`], and most other modules add methods to it. To
//! follow one batch, read [`append`], `planning` and [`complete`] in that order. [`Logs`] drives
//! all logs of one thread.
//!
//! This module is not a stable interface, except for what the crate root re-exports.

pub mod config;

pub mod error;

pub mod cursors;

mod boundaries;

pub mod validate;

pub mod producers;

pub mod epochs;

pub mod retention;

pub mod clean;

mod cache;

mod segment;

mod roll;

mod route;

mod journaled;

pub mod journal;

pub mod partition;

pub mod append;

pub mod follow;

mod planning;

mod finishing;

mod write_out;

mod block_sync;

pub mod complete;

pub mod replication;

mod leading;

pub mod locate;

pub mod index_page;

pub mod corrupt_ranges;

pub(crate) mod checker;

mod stored;

mod hold;

mod mismatches;

pub(crate) mod index_check;

mod txn_indexes;

pub mod search;

pub mod housekeeping;

pub(crate) mod retention_hold;

mod remote;

mod remote_age;

pub mod cleaning;

pub mod checkpoints;

mod lifecycle;

mod room;

pub mod truncation;

pub mod recovery;

pub mod log_manager;

pub use append::Appended;
pub use cache::{CacheLimits, CachedSuffix, WeakSuffix};
pub use complete::Completed;
pub use config::{CleanupPolicy, Durability, LogConfig, TimestampType};
pub use cursors::Cursors;
pub use error::AppendError;
pub use follow::ReplicateError;
pub use housekeeping::{AdvanceError, Retained};
pub use index_check::IndexComparison;
pub(crate) use index_check::PendingEntries;
pub use journal::{Journal, JournalError, JournalReplay};
pub use locate::{Located, ReadError, ReadLimit, Slice};
pub use log_manager::{CacheStats, DroppedSummary, Logs, Summary, SyncPolicy};
pub use mismatches::Mismatch;
pub use partition::{Cause, FileName, LogSpec, LogState, PartitionLog};
pub use producers::AppendOrigin;
pub use recovery::{OpenError, OpenOptions, Opening, RecoveryReport, ReplicaOpening};
pub use remote::{LocalRetention, RemoteStart, RemoteUse};
pub use retention::SegmentInfo;
pub use search::{Scan as TimestampScan, TimestampSearch};
pub use truncation::Truncation;
