//! The reasons why expired objects stay in the bucket.

use crate::broker::files::directory::DirectoryError;
use crate::broker::files::remote::FileError;
use crate::broker::files::remote::ownership::OwnershipError;
use crate::bucket::BucketError;
use crate::tiered::objects::ObjectError;
use crate::tiered::pins::PinError;

/// Why a deletion has failed. The message has the cause and the remedy.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeletionError {
    /// The check that this server owns the prefix has failed.
    #[error("{0}")]
    NotOwner(OwnershipError),
    #[error(transparent)]
    Store(#[from] BucketError),
    #[error(transparent)]
    Pin(#[from] PinError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The checkpoint has failed, with this message from the controller.
    #[error("the log starts cannot be saved: {0}")]
    Checkpoint(String),
    #[error("{0}, so the segment's end is unknown; delete that object by hand")]
    DamagedManifest(ObjectError),
}
