//! The content of `machine.json`: the machine, the build and the options of a run.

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
    /// The number of cores that the machine has.
    pub cores: usize,
    /// The number of cores that this process may use.
    pub cores_usable: usize,
    /// The machine's total memory.
    pub memory_bytes: u64,
    /// The file systems under test.
    pub file_systems: Vec<FileSystem>,
    /// "yes" if io_uring is available, or else the reason why it is not.
    pub io_uring: String,
    /// The version of the harness and of uringlog.
    pub version: String,
    /// The git revision, or "unknown".
    pub revision: String,
    /// The compiler in the path, or "unknown".
    pub rustc: String,
    /// `release` or `debug`: figures of a debug build say little.
    pub build: String,
    /// Java's version line, "none", or "not asked" without Kafka's column.
    pub java: String,
    /// The start time in UTC.
    pub date: String,
    /// The command line that repeats the run.
    pub command: String,
    /// The size of the run: quick, normal or full.
    pub scale: String,
    /// The number of rounds.
    pub rounds: u32,
    /// The seed of all random choices.
    pub seed: u64,
    /// Load average of the minute before.
    pub load_before: String,
}
