//! *Internal.*
//! The loop that joins logs and disk.
//!
//! A shard is one thread, pinned to a core. It owns its partitions outright: no lock, nothing
//! shared. Its runtime comes from [`edge`]; its storage from a ring of its own or from plain files
//! (`storage`). [`Engine`] and [`Partition`] are the library's face.

mod chores;
mod cleaner;
mod create;
pub mod edge;
mod embed;
mod engine;
mod error;
mod follow;
mod journal;
pub mod journals;
mod lent;
pub(crate) mod losses;
mod mailbox;
#[cfg(feature = "server")]
mod opening;
mod partition;
mod post;
mod pulse;
mod reader;
mod sealed;

mod slice;
mod stats;
mod storage;
mod thread;
mod turn;
mod waiting;

pub use cleaner::CleanerOptions;
pub use engine::{Engine, EngineOptions, PartitionSpec, now};
pub use error::EngineError;
pub use follow::Follow;
pub use journal::JournalStats;
pub use journals::{JournalFile, JournalMode, JournalOptions, NoJournal};
pub use mailbox::{Inbox, MAILBOX_MESSAGES_MAX, Mailbox, ShardStopped};
#[cfg(feature = "server")]
pub(crate) use opening::{Interruptible, OPENINGS_MAX};
pub use partition::{Partition, Reached};
pub use post::{LETTERS_MAX, Post};
pub use pulse::Pulse;
pub use reader::{FoundRecord, ReadError};
pub(crate) use slice::LentSlice;
pub use slice::ReadSlice;
pub(crate) use stats::Traffic;
pub use stats::{ShardStats, Stats};
pub use storage::EngineKind;
pub use thread::{ThreadOptions, start_thread};
