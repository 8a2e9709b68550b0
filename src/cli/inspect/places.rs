//! Where a partition's log directory and its backup lie, however its folder was named.

use std::path::{Component, Path, PathBuf};

use crate::broker::files::store;
use crate::format::names::PartitionDirectory;
use crate::format::properties;

/// What follows the directory's name in that of the folder with copies of what is changed.
const BACKUP_SUFFIX: &str = ".before-repair";

/// The absolute path, which ends in a name. Links stay where they can: a link to a partition's
/// folder may lie in the log directory, and the folder on another disk.
pub fn named(path: &Path) -> PathBuf {
    let mut named = PathBuf::new();
    for part in std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).components() {
        named.push(part);
        if part == Component::ParentDir {
            named = named.canonicalize().unwrap_or(named);
        }
    }
    named
}

/// What the name of a folder says.
pub fn partition_of(path: &Path) -> Option<PartitionDirectory> {
    PartitionDirectory::parse(named(path).file_name()?.to_str()?).ok()
}

/// The folder that holds this one.
pub fn parent(path: &Path) -> PathBuf {
    named(path).parent().map_or_else(|| PathBuf::from("/"), Path::to_owned)
}

/// Whether a server or the library has made this directory its own.
pub fn is_root(directory: &Path) -> bool {
    directory.join(properties::FILE_NAME).exists() || store::has_marker(directory)
}

/// The log directory of a partition's folder, at either end of a link.
pub fn root_of(folder: &Path) -> PathBuf {
    let ends = [Some(parent(folder)), folder.canonicalize().ok().map(|it| parent(&it))];
    let root = ends.into_iter().flatten().find(|it| is_root(it));
    root.unwrap_or_else(|| parent(folder))
}

/// Where a partition is copied to before it is repaired in place: beside the log directory, since
/// Kafka refuses to start with a strange folder in it.
pub fn backup_of(folder: &Path) -> PathBuf {
    let root = parent(folder);
    let mut beside = root.file_name().unwrap_or_default().to_owned();
    beside.push(BACKUP_SUFFIX);
    parent(&root).join(beside).join(named(folder).file_name().unwrap_or_default())
}
