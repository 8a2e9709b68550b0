//! Changes of topics and settings. The controller decides on a change and writes it to the metadata
//! log, and every shard then follows the new *image*, which is the state of the metadata.

mod folders;

pub mod leftovers;

mod log_loader;

mod load_failure;

mod standalone_loader;

mod tiered_losses;

pub mod opener;

mod strays;

mod replica_loader;

pub(crate) mod roles;

pub(crate) mod replicas;

mod retries;

mod retention_warnings;

pub mod apply;

pub mod clock_sync;

pub mod metadata_log;

pub mod takeover;

pub mod controller;
