//! How topics and settings change: the controller decides and writes, every shard follows.

pub mod leftovers;

mod log_loader;

pub mod openings;

pub mod apply;

pub mod topics;

pub mod metadata_log;

pub mod controller;
