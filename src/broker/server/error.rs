//! The errors of a start and of a stop.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::broker::cluster::fault::ClusterFault;
use crate::broker::control::controller::ControllerError;
use crate::broker::control::takeover::TakeoverError;
use crate::broker::files::directory::DirectoryError;
use crate::broker::metadata::placement::SHARDS_MAX;
use crate::bucket::BucketError;
use crate::config::{ConfigError, ConfigFault, Mebibytes};
use crate::log::JournalError;

/// The reason for which the broker doesn't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The number of shards is zero or too high.
    #[error("{shards} shards: use 1 to {SHARDS_MAX}")]
    Shards {
        /// The requested number.
        shards: usize,
    },
    /// The data directory can't be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The data directory is a store of the library, and can't be taken over.
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
    /// The data directory would not fit the cgroup's memory.
    #[error(
        "the data directory has {partitions} partitions, {segments} segments and {} of metadata, \
         and needs a memory budget of {}. Nothing is lost. Give the server that much memory",
        Mebibytes(*.metadata_bytes),
        Mebibytes(*.needed_bytes)
    )]
    Memory {
        /// The number of partitions' directories.
        partitions: u64,
        /// The number of their segments.
        segments: u64,
        /// The size of a standalone server's snapshot of its metadata.
        metadata_bytes: u64,
        /// The budget in which the server can work with them.
        needed_bytes: u64,
    },
    /// The directory is a backup, which no server may change.
    #[error("{} is a backup: copy it with `uringlog restore`, and serve the copy", .0.display())]
    Backup(PathBuf),
    /// The start would let in more clients than the settings that the directory has recorded.
    #[error(
        "this start has less security than the data directory has recorded: {}. Check the \
         configuration, and put back what it lacks. To accept it as it is, start once with \
         --allow-less-security, or with the variable URINGLOG_ALLOW_LESS_SECURITY=true",
        .0.join("; ")
    )]
    LessSecurity(Vec<String>),
    /// A listener's certificates, users or limits can't be loaded.
    #[error(transparent)]
    Listener(#[from] Box<ConfigFault>),
    /// A declared topic breaks a limit, or can't be created.
    #[error(transparent)]
    Declared(ConfigError),
    /// The bucket's endpoint or credentials are malformed or missing.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// A port can't be bound.
    #[error("cannot listen on {address}: {error}{}", port_remedy(.error))]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        error: io::Error,
    },
    /// The thread that accepts connections can't be started.
    #[error("cannot accept connections: {0}")]
    Accept(io::Error),
    /// Another thread that the server needs can't be started.
    #[error(transparent)]
    Thread(io::Error),
    /// `--engine uring` was given, but the host refuses io_uring.
    #[error("{reason}. --engine auto falls back to plain files")]
    Refused {
        /// The probe's finding, and the remedy.
        reason: String,
    },
    /// A shard's thread, runtime or ring has failed.
    #[error("shard {shard}: {reason}")]
    Shard {
        /// The shard's number.
        shard: usize,
        /// The description of the failure.
        reason: String,
    },
    /// A journal of the last run can't be replayed.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The controller can't start.
    #[error(transparent)]
    Controller(#[from] ControllerError),
    /// The cluster can't be joined.
    #[error(transparent)]
    Cluster(#[from] ClusterFault),
}

fn port_remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "; another process uses the port: stop it, or choose another with --listen"
        }
        io::ErrorKind::PermissionDenied => "; ports below 1024 need a privilege: choose another",
        io::ErrorKind::AddrNotAvailable => "; this host has no such address",
        _ => "",
    }
}

/// The reason for which a stop was not clean. The next start then recovers.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// A file at the root of the data directory can't be written.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The marker which says that there are journals can't be removed.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// Some partitions could not be closed, or some shards failed.
    #[error("not everything could be closed: {}", .0.join("; "))]
    Unclosed(Vec<String>),
    /// The stop came during a recovery, with this many partitions left. Nothing is wrong.
    #[error("{0} partitions have not been recovered yet")]
    Unrecovered(usize),
    /// Batches that were not acknowledged have been dropped, and the partitions were left open.
    #[error("the disk was too slow to close the partitions; the next start recovers them")]
    SlowDisk,
    /// The node had to leave its cluster. Its logs may have been closed in order all the same.
    #[error(transparent)]
    Cluster(ClusterFault),
}
