//! The Kafka broker on top of the storage engine: connections, settings, Kafka's APIs, tiered
//! topics and monitoring.
//!
//! Programs use these modules through the crate `uringlog`, which says what is stable.

// The layers, lowest first. Each uses only those before it, which the `tidy` test enforces.

pub mod tiered;

pub mod net;

pub mod config;

pub mod broker;

pub mod monitor;

pub mod server;

// The layers of the crates below, under the paths that they have in `uringlog`.
use uringlog_coordinator::{coordinator, forward, replica};
use uringlog_engine::internals::{self, backoff, logger, sorting, tasks, threads};
use uringlog_engine::{disk, log, ring, shard, units};
use uringlog_metadata::format;
use uringlog_protocol::{bucket, client, security, wire};
