//! `machine.json`: on what it was measured, and with what.

use serde::{Deserialize, Serialize};

use crate::machine::FileSystem;

/// The record of a machine and a configuration.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MachineRecord {
    /// Name of the host.
    pub host: String,
    /// Release of the kernel.
    pub kernel: String,
    /// Model of the processor.
    pub processor: String,
    /// All of the machine's.
    pub cores: usize,
    /// Those that this process may use.
    pub cores_usable: usize,
    /// All of it.
    pub memory_bytes: u64,
    /// Those that were measured on.
    pub file_systems: Vec<FileSystem>,
    /// Whether io_uring can be had, and why not.
    pub io_uring: String,
    /// The version of the harness and of uringlog.
    pub version: String,
    /// As git knows it, or "unknown".
    pub revision: String,
    /// The compiler in the path, or "unknown".
    pub rustc: String,
    /// `release` or `debug`: figures of a debug build say little.
    pub build: String,
    /// Java's version line, "none", or "not asked" without Kafka's column.
    pub java: String,
    /// UTC.
    pub date: String,
    /// How it is run again.
    pub command: String,
    /// quick, normal or full.
    pub scale: String,
    /// How many there are.
    pub rounds: u32,
    /// The seed of all random choices.
    pub seed: u64,
    /// Load average of the minute before.
    pub load_before: String,
}
