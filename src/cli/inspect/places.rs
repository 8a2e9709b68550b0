//! Finds the log directory and the backup of a partition, however the user has spelled the path of
//! the partition's folder.

use std::path::{Component, Path, PathBuf};

use crate::broker::files::store;
use crate::format::names::PartitionDirectory;
use crate::format::properties;

/// `repair` saves copies of the files that it changes in a folder beside the log directory. That
/// folder has the directory's name with this suffix.
const BACKUP_SUFFIX: &str = ".before-repair";

/// Makes a path absolute, so that it ends in a name and not in `.` or `..`.
///
/// Symbolic links are resolved only where a `..` requires it. The log directory may hold a link to
/// a partition's folder, while the folder itself is on another disk.
pub fn named(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let mut resolved = PathBuf::new();
    for component in absolute.components() {
        resolved.push(component);
        if component == Component::ParentDir {
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    resolved
}

/// Parses the name of a partition's folder.
pub fn partition_of(path: &Path) -> Option<PartitionDirectory> {
    PartitionDirectory::parse(named(path).file_name()?.to_str()?).ok()
}

/// Returns the absolute path of the folder that contains `path`.
pub fn parent(path: &Path) -> PathBuf {
    named(path).parent().map_or_else(|| PathBuf::from("/"), Path::to_owned)
}

/// Whether a server or the library has marked this directory as a log directory.
pub fn is_root(directory: &Path) -> bool {
    directory.join(properties::FILE_NAME).exists() || store::has_marker(directory)
}

/// Returns the log directory of a partition's folder.
///
/// If the folder is a link, the log directory may contain either the link or the link's target.
pub fn root_of(folder: &Path) -> PathBuf {
    let link_parent = parent(folder);
    if !is_root(&link_parent)
        && let Ok(target) = folder.canonicalize()
    {
        let target_parent = parent(&target);
        if is_root(&target_parent) {
            return target_parent;
        }
    }
    link_parent
}

/// Returns the path to which a partition is copied before it is repaired in place.
///
/// The path is beside the log directory, since Kafka refuses to start on a log directory that has
/// an unknown folder.
pub fn backup_of(folder: &Path) -> PathBuf {
    let root = parent(folder);
    let mut backups_name = root.file_name().unwrap_or_default().to_owned();
    backups_name.push(BACKUP_SUFFIX);
    let backups = parent(&root).join(backups_name);
    backups.join(named(folder).file_name().unwrap_or_default())
}
