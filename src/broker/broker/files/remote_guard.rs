//! The folder that keeps Apache Kafka from starting while records are only in the bucket. Kafka
//! refuses a folder that is no partition, and prints its name, which tells the remedy.

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use crate::broker::files::catalog;
use crate::broker::files::directory::{DirectoryError, subdirectories, sync_directory};
use crate::broker::files::foreign_start::noted_start;
use crate::format::checkpoint::{self, LOG_STARTS, PartitionOffset};
use crate::format::names::{DirectoryState, PartitionDirectory};
use crate::format::remote::CATALOG_NAME;
use crate::format::root_files::REMOTE_GUARD;
use crate::internals::fs;

/// Whether the directory has the guard.
pub fn exists(root: &Path) -> bool {
    fs::exists(root.join(REMOTE_GUARD))
}

/// Creates the guard durably.
///
/// # Errors
/// The directory cannot be written.
pub fn create(root: &Path) -> Result<(), DirectoryError> {
    let path = root.join(REMOTE_GUARD);
    let made = fs::create_dir_all(&path).and_then(|()| fs::metadata(root));
    let owner = made.map_err(|error| DirectoryError::File { path: path.clone(), error })?;
    // Only root can give the folder away, and the guard works with any owner.
    let _ = fs::with_path(path, |it| lchown(it, Some(owner.uid()), Some(owner.gid())));
    sync_directory(root)
}

/// Creates or removes the guard of a directory in which no log is open.
///
/// # Errors
/// The directory cannot be listed or written.
pub fn update(root: &Path) -> Result<(), DirectoryError> {
    let is_needed = subdirectories(root)?.iter().any(|name| {
        PartitionDirectory::parse(name).is_ok_and(|it| it.state == DirectoryState::Live)
            && may_have_evicted(&root.join(name))
    });
    match (is_needed, exists(root)) {
        (true, false) => create(root),
        (false, true) if !lacks_a_catalog(root) => remove(root),
        _ => Ok(()),
    }
}

fn remove(root: &Path) -> Result<(), DirectoryError> {
    let path = root.join(REMOTE_GUARD);
    fs::remove_dir_all(&path).map_err(|error| DirectoryError::File { path, error })?;
    sync_directory(root)
}

fn may_have_evicted(folder: &Path) -> bool {
    match catalog::read(folder) {
        Ok(stored) => stored.is_some_and(|it| it.evicted().next().is_some()),
        Err(_) => true,
    }
}

/// Whether a log without a catalog starts before its first segment, by its checkpoint and, unless
/// they are lost too, its leader epochs.
fn lacks_a_catalog(root: &Path) -> bool {
    let bytes = fs::read(root.join(LOG_STARTS)).unwrap_or_default();
    let lines = checkpoint::parse_offsets(&bytes).unwrap_or_default();
    lines.iter().any(|PartitionOffset { topic, partition, offset }| {
        let folder = root.join(format!("{topic}-{partition}"));
        let first = catalog::first_base(&folder).ok().flatten().unwrap_or_default();
        *offset < first
            && noted_start(&folder).is_none_or(|noted| noted < first)
            && !fs::exists(folder.join(CATALOG_NAME))
    })
}
