//! The errors of an engine.

use std::path::PathBuf;

use crate::disk::DiskError;
use crate::disk::lock::LockError;
use crate::format::partition_metadata::PartitionMetadataError;
use crate::format::properties::MetaPropertiesError;
use crate::log::{JournalError, OpenError};
use crate::ring::RingError;

/// A failure to start an engine, or to create, open or delete one of its partitions.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// [`Engine::close`](crate::Engine::close) was called.
    #[error("the engine is stopped")]
    Stopped,
    /// The io_uring instance for files can't be set up.
    #[error(transparent)]
    Ring(#[from] RingError),
    /// The shard's runtime, or a descriptor that it watches, can't be set up.
    #[error("cannot set up the shard's event loop: {0}")]
    Runtime(std::io::Error),
    /// A step on the partition's files failed.
    #[error("{directory}: {error}")]
    Disk {
        /// The partition's directory.
        directory: PathBuf,
        /// The error of the step.
        error: DiskError,
    },
    /// An existing log can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The journal of the last run can't be replayed, or the new journal can't be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// Another process works on the data directory.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The data directory, or a directory or metadata file in it, can't be used.
    #[error("{}: {error}", .path.display())]
    Directory {
        /// The directory or file.
        path: PathBuf,
        /// The operating system's error.
        error: std::io::Error,
    },
    /// The data directory's `meta.properties` is invalid.
    #[error("{}: {error}", .path.display())]
    Properties {
        /// The file.
        path: PathBuf,
        /// The fault in the file.
        error: MetaPropertiesError,
    },
    /// A partition's directory has no valid `partition.metadata`.
    #[error("{}: {error}", .path.display())]
    Metadata {
        /// The path of `partition.metadata`.
        path: PathBuf,
        /// The fault in the file.
        error: PartitionMetadataError,
    },
}
