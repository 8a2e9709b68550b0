//! Logs that lose records on purpose: by truncation, restart, retention and compaction.
//!
//! Each log has one caller, and the store keeps the order of the calls. So after a crash a log must
//! be the result of all calls that have returned, and of a prefix of those in flight.

pub mod judge;
mod model;
mod records;
pub mod workload;
