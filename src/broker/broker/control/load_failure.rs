//! Why a partition or replica could not be opened or made, and whether that is tried again.

use crate::broker::files::directory::DirectoryError;
use crate::disk::{DiskError, errors};
use crate::log::OpenError;
use crate::shard::EngineError;

/// Why it is not there.
pub enum LoadFailure {
    /// The broker is being stopped; the next start finds it as this one did.
    Stopped,
    /// Space or descriptors have run out, and it is tried again.
    Shortage(DiskError, String),
    /// It stays offline.
    Failed(String),
}

impl LoadFailure {
    /// The failure with this reason, given what the disk has said.
    pub fn new(error: Option<DiskError>, reason: String) -> LoadFailure {
        match error.filter(|it| it.is_shortage()) {
            Some(error) => LoadFailure::Shortage(error, reason),
            None => LoadFailure::Failed(reason),
        }
    }
}

impl From<EngineError> for LoadFailure {
    fn from(error: EngineError) -> LoadFailure {
        let of_disk = match &error {
            EngineError::Disk { error, .. } | EngineError::Open(OpenError::Disk { error, .. }) => {
                Some(*error)
            }
            EngineError::Directory { error, .. } => errors::of_io(error),
            _ => None,
        };
        LoadFailure::new(of_disk, error.to_string())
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
