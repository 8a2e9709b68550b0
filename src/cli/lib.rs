//! The command line of uringlog and its tools: inspection and repair, backups, input files, the
//! REST port and the forwarder.
//!
//! Programs use these modules through the crate `uringlog`, which says what is stable.

// The layers, lowest first. Each uses only those before it, which the `tidy` test enforces.

pub mod query;

pub mod inspect;

pub mod backup;

pub mod ingest;

pub mod rest;

pub mod forwarder;

pub mod cli;

// The layers of the crates below, under the paths that they have in `uringlog`.
use uringlog_broker::{broker, config, monitor, net, server, tiered};
use uringlog_coordinator::{coordinator, forward, replica};
use uringlog_engine::internals::{self, backoff, logger, sorting, tasks, threads};
use uringlog_engine::{disk, log, ring, shard, units};
use uringlog_metadata::format;
use uringlog_protocol::{bucket, client, security, wire};
