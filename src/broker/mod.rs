//! The Kafka broker: topics, partitions and the protocol's APIs on top of the shards.
//!
//! Every shard has a [`broker_shard`]: its partitions and the image that clients are shown. Shard 0
//! has the [`control::controller`] besides, through which all changes go. [`start`] starts and
//! stops all of it. The modules stand in the order in which they build on each other.
//!
//! This module is not a stable interface.

pub mod config;

pub mod metadata;

pub mod files;

pub mod clients;

pub mod listeners;

pub mod commands;

pub mod peers;

pub mod broker_shard;

pub mod routing;

mod throttle;

pub mod authorization;

pub mod control;

pub mod coordinators;

pub mod api;

mod login;

pub mod service;

pub mod monitor;

mod scrubber;

pub mod start;

pub use start::cores::default_shards;
pub use start::ports::Listen;
pub use start::recover::{RecoverError, Recovery, recover};
pub use start::server::{EngineChoice, Monitor, Server, ServerOptions, StartError, StopError};

// The paths that release 0.1.0 has.
#[doc(hidden)]
pub use clients::{quota, sessions};
#[doc(hidden)]
pub use control::{apply, controller, leftovers, metadata_log, topics};
#[doc(hidden)]
pub use files::{capacity, checkpoints, directory, sweep};
#[doc(hidden)]
pub use metadata::{alterations, errors, image, log_levels, placement, settings};
#[doc(hidden)]
pub use monitor::{http, metrics};
#[doc(hidden)]
pub use start::{background_tasks as chores, recover, server};
