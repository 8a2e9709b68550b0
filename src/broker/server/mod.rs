//! The process around the shards: start and stop, ports and cores.
//!
//! This module is not a stable interface.

mod engine_choice;

mod error;

pub mod ports;

pub mod cores;

pub mod memory;

mod directory_size;

pub mod mounts;

mod write_cache;

mod shard_stop;
mod shards;

mod ready_lines;

mod recorded_settings;

pub mod in_process;

pub mod lifecycle;

pub mod recover;

pub use lifecycle::{EngineChoice, Server, ServerOptions, StartError, StopError};
pub use ports::Listen;
pub use recorded_settings::{less_security_in, overrides_in};
pub use recover::{RecoverError, Recovery, recover};
