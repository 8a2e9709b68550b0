//! What uringlog says on the network: Kafka's wire protocol, TLS and logins, an S3 client and a
//! Kafka client.
//!
//! Programs use these modules through the crate `uringlog`, which says what is stable.

// The layers, lowest first. Each uses only those before it, which the `tidy` test enforces.

pub mod wire;

pub mod security;

pub mod bucket;

pub mod client;

// The layers of the crates below, under the paths that they have in `uringlog`.
use uringlog_engine::internals::{backoff, sorting, tasks, threads};
use uringlog_engine::{log, units};
use uringlog_metadata::format;
