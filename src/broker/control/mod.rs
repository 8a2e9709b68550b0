//! How topics and settings change: the controller decides and writes, every shard follows.

pub mod leftovers;

mod log_loader;

pub mod opener;

mod retries;

pub mod apply;

pub mod metadata_log;

pub mod controller;
