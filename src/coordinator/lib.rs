//! A broker's decisions as state machines without I/O: groups, share groups, transactions,
//! replication and forwarding.
//!
//! Programs use these modules through the crate `uringlog`, which says what is stable.

// The layers, lowest first. Each uses only those before it, which the `tidy` test enforces.

pub mod coordinator;

pub mod replica;

pub mod forward;

// The layers of the crates below, under the paths that they have in `uringlog`.
use uringlog_engine::internals::{self, backoff, logger, sorting};
use uringlog_engine::{log, units};
use uringlog_metadata::format;
