//! The event loop that runs the logs' plans on a disk.
//!
//! A shard is one thread, pinned to a core. Only that thread touches its partitions, so they have
//! no locks. The store and the broker each run several shards on one data directory. [`Engine`] and
//! [`Partition`] also work without such a host; the rest of this module is not a stable interface.

// The folders, lowest first. Each uses only those before it; the `tidy` test enforces that.

pub mod runtime;

pub(crate) mod directory;

pub(crate) mod partitions;

mod plans;

pub(crate) mod reading;

pub(crate) mod upkeep;

pub(crate) mod options;

pub(crate) mod core;

pub(crate) mod handles;

pub use self::directory::journal_preparation as journals;
pub use self::directory::{EngineError, JournalFile, JournalMode, JournalOptions, NoJournal};
#[doc(hidden)]
pub use self::handles::Watch;
pub use self::handles::{Engine, Follow, Partition, PartitionSpec};
pub use self::options::EngineOptions;
#[doc(hidden)]
pub use self::partitions::{Feed, ReaderEnd, Subscription};
pub use self::partitions::{HighWatermarkWait, RETENTION_TARGET, StoredWait};
pub use self::plans::write_behind;
pub use self::plans::{EngineKind, WriteBehind};
pub use self::reading::{FoundRecord, ReadError, ReadSlice, Remainder};
pub use self::runtime::channel::{CHANNEL_MESSAGES_MAX, Channel};
pub use self::runtime::clock::now;
pub use self::runtime::mailbox::{Inbox, MAILBOX_MESSAGES_MAX, Mailbox, ShardStopped};
pub use self::runtime::stats::{JournalStats, ShardStats, Stats};
pub use self::runtime::supervision::Poisoned;
pub use self::runtime::thread::ThreadOptions;
pub use self::runtime::watchdog::Watchdog;
pub use self::upkeep::{CleanerOptions, TruncateError};
