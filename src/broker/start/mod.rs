//! The process around the shards: start and stop, ports and cores.

mod error;

pub mod ports;

mod cgroup;

pub mod cores;

pub mod memory;

mod write_cache;

mod shards;

mod ready_lines;

mod restored;

pub mod in_process;

pub mod server;

pub mod recover;
