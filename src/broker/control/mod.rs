//! How topics and settings change: the controller decides and writes, every shard follows.

pub mod leftovers;

mod log_loader;

mod load_failure;

pub mod opener;

mod strays;

mod replica_loader;

pub(crate) mod roles;

pub(crate) mod replicas;

mod retries;

pub mod apply;

pub mod metadata_log;

pub mod controller;
