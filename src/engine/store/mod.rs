//! The embedded API: a [`Store`] of named [`Log`]s, with the engine's threads inside.
//!
//! ```text
//! Store --- jobs --------> control thread: the lock, the catalog of logs, their options
//!                             | calls
//! Log ----- writes, reads --> queue -> shard thread: an Engine and its Partitions
//! ```
//!
//! Every call hands its work to one of these threads at once, and returns a [`Pending`] result. So
//! appends are stored in the order of their calls, regardless of when their results are polled.

mod append;
mod backlog;
mod catalog;
mod control;
pub(crate) mod cut;
mod decode;
mod directory;
mod error;
mod handle;
mod kept_journals;
mod ledger;
mod liveness;
mod log_handle;
mod log_options;
mod open_log;
mod opening;
mod options;
mod pending;
mod polling;
mod queue;
mod read;
mod record;
mod resumption;
mod sequence;
mod shard;
mod size;
mod tail;
mod unseen;
mod waiters;
mod write;

pub use error::Error;
pub use handle::Store;
pub use log_handle::Log;
pub use log_options::LogOptions;
pub use options::StoreOptions;
pub use pending::Pending;
pub use record::{Record, StoredRecord};
pub use tail::Tail;
