//! The process around the shards: start and stop, ports, the control thread.

pub mod ports;

pub mod cores;

pub mod progress;

mod shards;

pub mod chores;

pub mod server;

pub mod recover;
