//! The data directory and its files outside the logs: the lock, the replay, recovery, reports of
//! losses, and the stop.
//!
//! Most code here blocks, and so runs on a worker or on a thread of the *host*, which is the store
//! or the broker. [`Host`] is one shard's share of it.

pub(crate) mod coordinator_log;
mod data_directory;
mod durable_points;
mod error;
mod host;
pub mod journal_preparation;
pub(crate) mod losses;
mod recovery;
mod space_claims;
pub(crate) mod writeback_errors;

pub use self::data_directory::{CloseError, DataDirectory, DirectoryOptions, Stop};
pub use self::durable_points::DurablePoints;
pub use self::error::EngineError;
pub use self::host::{Hooks, Host, OPENINGS_MAX, RaiseEpoch, RecordCut};
pub(crate) use self::host::{Hosting, RecordedCut};
pub use self::journal_preparation::{
    JournalFile, JournalMode, JournalOptions, NoJournal, ReplayLimits, nonce,
};
pub(crate) use self::losses::Unsynced;
pub use self::losses::{LossReport, Tally, is_whole, read_index};
pub use self::recovery::{LastStop, Recovered};
pub use self::writeback_errors::recovery_disk;
