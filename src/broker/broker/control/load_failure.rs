//! Why a partition or replica could not be opened or made, and whether that is tried again.

use crate::broker::files::directory::DirectoryError;
use crate::disk::{DiskError, errors};
use crate::log::OpenError;
use crate::shard::EngineError;

/// The reason why a partition is not open.
pub enum LoadFailure {
    /// The broker is being stopped. The next start finds the partition as this start did.
    Stopped,
    /// Space or file descriptors have run out. The partition is tried again.
    Shortage(DiskError, String),
    /// The partition stays offline.
    Failed(String),
}

impl LoadFailure {
    /// Classifies a failure by the disk's error, if there is one.
    pub fn new(error: Option<DiskError>, reason: String) -> LoadFailure {
        match error {
            Some(error) if error.is_shortage() => LoadFailure::Shortage(error, reason),
            Some(_) | None => LoadFailure::Failed(reason),
        }
    }
}

impl From<EngineError> for LoadFailure {
    fn from(error: EngineError) -> LoadFailure {
        let disk_error = match &error {
            EngineError::Disk { error, .. } | EngineError::Open(OpenError::Disk { error, .. }) => {
                Some(*error)
            }
            EngineError::Directory { error, .. } => errors::of_io(error),
            _ => None,
        };
        LoadFailure::new(disk_error, error.to_string())
    }
}

impl From<DirectoryError> for LoadFailure {
    fn from(error: DirectoryError) -> LoadFailure {
        LoadFailure::new(error.disk_error(), error.to_string())
    }
}

impl From<String> for LoadFailure {
    fn from(reason: String) -> LoadFailure {
        LoadFailure::Failed(reason)
    }
}
