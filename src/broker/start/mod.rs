//! The process around the shards: start and stop, ports, the control thread.

pub mod ports;

pub mod cores;

pub mod progress;

mod shards;

pub mod background_tasks;

pub mod server;

pub mod recover;
