//! The process around the shards: start and stop, ports and cores.

pub mod ports;

pub mod cores;

mod shards;

pub mod server;

pub mod recover;
