//! Compaction, which keeps only the newest record of each key (Kafka's `LogCleaner` and `Cleaner`).
//! Most files here make the decisions and build the bytes. `jobs` and `swap` plan the I/O.
//!
//! One run of compaction over a log is a *round*, and has two passes:
//!
//! 1. The first pass reads the *dirty* part of the log, which no round has cleaned yet. It records
//!    the offset of each key's newest record in an [`OffsetMap`], as far as memory allows.
//! 2. The second pass reads the log from its start to the offset that the first pass has reached.
//!    It rewrites each group of segments ([`groups`]) as one segment, with only the records that
//!    the [`Filter`] keeps.

mod choose;
mod filter;
mod first_timestamps;
mod group;
pub(in crate::log) mod jobs;
mod map;
mod output;
mod round;
mod swap;
mod transactions;

pub use choose::{Cleanable, cleanable};
pub use filter::{Filter, FilterCounts, FilterError, Kept, LastOfProducers, LastWrite};
pub use group::{SegmentSizes, groups};
pub use map::{OffsetMap, SLOT_BYTES};
pub use round::{CleanError, RoundEnd, RoundOptions, RoundReport};
pub use transactions::{CleanedTransactions, MarkerStatus};
