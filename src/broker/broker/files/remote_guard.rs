//! The *guard*: a folder that keeps Apache Kafka from starting while some records are only in the
//! bucket. Kafka refuses a folder that is no partition, and prints the folder's name, which states
//! the remedy.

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
    let failed = |error| DirectoryError::File { path: path.clone(), error };
    fs::create_dir_all(&path).map_err(failed)?;

    // The guard gets the owner of the data directory if possible. Only the superuser can give a
    // folder away, and the guard works with any owner.
    let owner = fs::metadata(root).map_err(failed)?;
    let _ = fs::with_path(path, |path| lchown(path, Some(owner.uid()), Some(owner.gid())));
    sync_directory(root)
}

/// Creates or removes the guard of a directory in which no log is open.
///
/// # Errors
/// The directory cannot be listed or written.
pub fn update(root: &Path) -> Result<(), DirectoryError> {
    let is_needed = subdirectories(root)?.iter().any(|name| {
        PartitionDirectory::parse(name).is_ok_and(|folder| folder.state == DirectoryState::Live)
            && may_have_evicted(&root.join(name))
    });
    let has_guard = exists(root);
    if is_needed && !has_guard {
        return create(root);
    }
    if !is_needed && has_guard && !lacks_a_catalog(root) {
        return remove(root);
    }
    Ok(())
}

fn remove(root: &Path) -> Result<(), DirectoryError> {
    let path = root.join(REMOTE_GUARD);
    fs::remove_dir_all(&path).map_err(|error| DirectoryError::File { path, error })?;
    sync_directory(root)
}

/// Whether some of the partition's records may be only in the bucket.
fn may_have_evicted(folder: &Path) -> bool {
    match catalog::read(folder) {
        Ok(Some(stored)) => stored.evicted().next().is_some(),
        Ok(None) => false,
        Err(_) => true,
    }
}

/// Whether some log has lost its catalog. Such a log starts before its first local segment,
/// according to its checkpoint and also to its leader epochs, unless those are lost too.
fn lacks_a_catalog(root: &Path) -> bool {
    let bytes = fs::read(root.join(LOG_STARTS)).unwrap_or_default();
    let log_starts = checkpoint::parse_offsets(&bytes).unwrap_or_default();
    log_starts.iter().any(|PartitionOffset { topic, partition, offset: log_start }| {
        let folder = root.join(format!("{topic}-{partition}"));
        let Ok(Some(local_base)) = catalog::first_base(&folder) else { return false };
        *log_start < local_base
            && noted_start(&folder).is_none_or(|epochs_start| epochs_start < local_base)
            && !fs::exists(folder.join(CATALOG_NAME))
    })
}
