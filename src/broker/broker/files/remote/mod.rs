//! The files at the root that tie a data directory to its bucket. Each is a [`document`].
//!
//! | file | content | in backups |
//! |---|---|---|
//! | `uringlog-remote.json` | the prefix that the directory last owned | yes |
//! | `uringlog-remote-owner.json` | the directory's inode and birth time, and its tokens | no |
//! | `uringlog-remote-deletions.json` | the tiered partitions, and when their records went | no |

mod binding;

pub(crate) mod ownership;

mod claim;

mod permission;

pub(crate) mod deletions;

mod recognition;

use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use claim::claim;
pub use permission::may_write;
pub use recognition::is_owner;

use crate::broker::files::directory::{replace, subdirectories};
use crate::bucket::{Bucket, Location};
use crate::disk::DiskError;
use crate::disk::reserve::{Need, Reserve};
use crate::format::names::{DirectoryState, PartitionDirectory};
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

/// The root of a data directory. Everything here blocks, and an error is one line for the user.
#[derive(Clone, Copy)]
pub(crate) struct Root<'a> {
    pub path: &'a Path,
    /// The space that a running server holds for a full disk.
    pub reserve: Option<&'a Arc<Reserve>>,
}

/// The content of `uringlog-remote.json`.
#[derive(Serialize, Deserialize, PartialEq, Eq)]
struct LastOwned {
    url: String,
    /// The cluster id in the prefix. The founding of a cluster may give the directory another.
    cluster_id: String,
}

/// The prefix that the directory, or the one that it was copied or restored from, last owned.
pub fn location(root: &Path) -> Option<Location> {
    Location::of(Path::new(&Root { path: root, reserve: None }.last_owned()?.url)).ok()?
}

/// The cluster id in the prefix that [`location`] names.
pub fn last_cluster_id(root: &Path) -> Option<String> {
    Root { path: root, reserve: None }.last_owned().map(|it| it.cluster_id)
}

impl Root<'_> {
    fn last_owned(self) -> Option<LastOwned> {
        self.read(REMOTE_LOCATION).ok()??.ok()
    }

    fn note_owned(self, bucket: &Bucket, cluster_id: &str) -> Result<(), String> {
        let owned = LastOwned { url: bucket.location().to_string(), cluster_id: cluster_id.into() };
        match self.last_owned().as_ref() == Some(&owned) {
            true => Ok(()),
            false => self.write(REMOTE_LOCATION, &document::encode(&owned)),
        }
    }

    fn has_catalogs(self) -> Result<bool, String> {
        let names = subdirectories(self.path).map_err(|it| it.to_string())?;
        Ok(names.iter().any(|name| {
            PartitionDirectory::parse(name).is_ok_and(|it| it.state == DirectoryState::Live)
                && fs::exists(self.path.join(name).join(CATALOG_NAME))
        }))
    }

    fn read<T: DeserializeOwned>(
        self,
        name: &str,
    ) -> Result<Option<Result<T, Unreadable>>, String> {
        let path = self.path.join(name);
        match fs::read(&path) {
            Ok(bytes) => Ok(Some(document::decode(&bytes))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        }
    }

    /// Uploads free a full disk, so the writes that precede them borrow from the reserve.
    fn write(self, name: &str, bytes: &[u8]) -> Result<(), String> {
        let path = self.path.join(name);
        let mut loan = self.reserve.map(|it| it.loan(Need::Freeing, "the state of the bucket"));
        while let Err(error) = replace(&path, bytes) {
            let lacks_space = error.disk_error() == Some(DiskError::NoSpace);
            if !(lacks_space && loan.as_mut().is_some_and(|it| it.extend())) {
                return Err(error.to_string());
            }
        }
        Ok(())
    }
}
