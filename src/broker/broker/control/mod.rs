//! How topics and settings change: the controller decides and writes, every shard follows.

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

pub mod apply;

pub mod metadata_log;

pub mod takeover;

pub mod controller;
