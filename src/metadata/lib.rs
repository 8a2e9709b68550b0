//! The records of Kafka's metadata log and of its internal topics: topics, partitions, brokers,
//! ACLs, users, groups and share state. A broker needs them, and the storage engine does not.
//!
//! Programs use these modules through the crate `uringlog`, which says what is stable.

pub mod format;

// The layers of the crates below, under the paths that they have in `uringlog`.
use uringlog_engine::internals::sorting;
use uringlog_engine::units;
