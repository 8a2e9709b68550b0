//! The files at the root that tie a data directory to its bucket. Each is a [`document`].
//!
//! A server keeps its objects under one *prefix* of the bucket, and changes them only while its
//! directory is the *owner* of that prefix.
//!
//! | file | content | in backups |
//! |---|---|---|
//! | `uringlog-remote.json` | the prefix that the directory last owned | yes |
//! | `uringlog-remote-owner.json` | the directory's inode and birth time, and its tokens | no |
//! | `uringlog-remote-deletions.json` | the tiered partitions, and when their records went | no |

mod binding;

pub(crate) mod ownership;

mod claim;

pub(crate) mod deletions;

mod recognition;

mod restored_copy;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use claim::{ClaimError, claim};
pub use deletions::is_start_inherited;
pub use recognition::{is_owner, may_write};
pub use restored_copy::{RestoredCopy, copied_backups};

use crate::broker::files::directory::{DirectoryError, replace, subdirectories};
use crate::bucket::{Bucket, Location};
use crate::disk::DiskError;
use crate::disk::reserve::{Need, Reserve};
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::format::properties;
use crate::format::remote::CATALOG_NAME;
use crate::format::root_files::REMOTE_LOCATION;
use crate::internals::fs;
use crate::tiered::document::{self, Unreadable};

/// A running server's state of these files. Both locks are held during I/O, so no shard takes them.
#[derive(Default)]
pub(crate) struct RemoteFiles {
    pub ownership: Mutex<ownership::Ownership>,
    /// `None` until the file has been read.
    pub deletions: Mutex<Option<deletions::DeletionFile>>,
}

/// The root of a data directory. All its methods block.
#[derive(Clone, Copy)]
pub(crate) struct Root<'a> {
    pub path: &'a Path,
    /// The space that a running server holds for a full disk.
    pub reserve: Option<&'a Arc<Reserve>>,
}

/// Why one of these files cannot be used. The causes are in an `Arc`, because the outcome of a
/// check of ownership is kept and cloned.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("cannot read {}: {error}", .path.display())]
    Read { path: PathBuf, error: Arc<io::Error> },
    #[error("{0}")]
    Directory(Arc<DirectoryError>),
}

/// The content of `uringlog-remote.json`.
#[derive(Serialize, Deserialize, PartialEq, Eq)]
struct LastOwned {
    url: String,
    /// The cluster id in the prefix. The founding of a cluster may give the directory another id.
    cluster_id: String,
    /// The URL of the copied backups that the directory was restored from, if the prefix at `url`
    /// was not copied with them. The field is cleared when the directory becomes an owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    copied_backups: Option<String>,
}

/// The prefix that the directory, or the one that it was copied or restored from, last owned.
pub fn location(root: &Path) -> Option<Location> {
    let last = Root { path: root, reserve: None }.last_owned()?;
    last.location()
}

/// The cluster id in the prefix that [`location`] names.
pub fn last_cluster_id(root: &Path) -> Option<String> {
    let last = Root { path: root, reserve: None }.last_owned()?;
    Some(last.cluster_id)
}

/// The prefix that these bytes of `uringlog-remote.json` name.
pub fn location_in(file: &[u8]) -> Option<Location> {
    document::decode::<LastOwned>(file).ok()?.location()
}

impl LastOwned {
    fn location(&self) -> Option<Location> {
        Location::of(Path::new(&self.url)).ok().flatten()
    }
}

impl FileError {
    fn read(path: &Path, error: io::Error) -> FileError {
        FileError::Read { path: path.to_owned(), error: Arc::new(error) }
    }

    fn directory(error: DirectoryError) -> FileError {
        FileError::Directory(Arc::new(error))
    }
}

impl Root<'_> {
    /// Keeps a claim and a running server from changing a file at the same time, until the result
    /// is dropped. The lock is on `meta.properties`, because the other files are replaced. Where no
    /// lock can be had, the change goes ahead without one.
    fn lock(self) -> Option<fs::File> {
        let file = fs::open(self.path.join(properties::FILE_NAME)).ok()?;
        file.lock().ok()?;
        Some(file)
    }

    /// The content of `uringlog-remote.json`, unless that file is missing or unreadable.
    fn last_owned(self) -> Option<LastOwned> {
        match self.read(REMOTE_LOCATION) {
            Ok(Some(Ok(last))) => Some(last),
            Ok(Some(Err(_)) | None) | Err(_) => None,
        }
    }

    /// Records in `uringlog-remote.json` that the directory owns the bucket's prefix.
    fn note_owned(self, bucket: &Bucket, cluster_id: &str) -> Result<(), FileError> {
        let owned = LastOwned {
            url: bucket.location().to_string(),
            cluster_id: cluster_id.into(),
            copied_backups: None,
        };
        if self.last_owned().as_ref() == Some(&owned) {
            return Ok(());
        }
        let _lock = self.lock();
        self.write(REMOTE_LOCATION, &document::encode(&owned))
    }

    /// Whether some partition in use has a catalog, which lists its segments in the bucket.
    fn has_catalogs(self) -> Result<bool, FileError> {
        let names = subdirectories(self.path).map_err(FileError::directory)?;
        Ok(names.iter().any(|name| {
            let folder = PartitionDirectory::parse(name);
            let is_live = folder.is_ok_and(|folder| folder.state == DirectoryState::Live);
            is_live && fs::exists(self.path.join(name).join(CATALOG_NAME))
        }))
    }

    /// Reads and decodes a file at the root. Returns `None` if the file does not exist, and an
    /// inner error if it can't be decoded.
    fn read<T: DeserializeOwned>(
        self,
        name: &str,
    ) -> Result<Option<Result<T, Unreadable>>, FileError> {
        let path = self.path.join(name);
        match fs::read(&path) {
            Ok(bytes) => Ok(Some(document::decode(&bytes))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(FileError::read(&path, error)),
        }
    }

    /// Replaces a file at the root. Uploads free a full disk, and these writes precede them, so a
    /// write that lacks space borrows from the reserve.
    fn write(self, name: &str, bytes: &[u8]) -> Result<(), FileError> {
        let path = self.path.join(name);
        let purpose = "the state of the bucket";
        let mut loan = self.reserve.map(|reserve| reserve.loan(Need::Freeing, purpose));
        while let Err(error) = replace(&path, bytes) {
            let lacks_space = error.disk_error() == Some(DiskError::NoSpace);
            let has_borrowed = match &mut loan {
                Some(loan) if lacks_space => loan.extend(),
                _ => false,
            };
            if !has_borrowed {
                return Err(FileError::directory(error));
            }
        }
        Ok(())
    }
}
