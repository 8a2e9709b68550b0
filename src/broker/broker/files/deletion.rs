//! Discards a folder of a deleted topic that has not been renamed to `-delete` yet, and moves
//! folders aside. overlayfs refuses to rename a folder of a lower layer, with `EXDEV`.

use std::ffi::OsStr;
use std::io;
use std::path::Path;

use rustix::io::Errno;

use crate::broker::files::directory::{PartitionKey, deleted_name, folder_in, is_of_topic};
use crate::disk::{DiskError, errors};
use crate::format::partition_metadata;
use crate::internals::fs;
use crate::sorting::DynSort;
use crate::units::TopicId;

/// Gives the partition's folder its `-delete` name, if the folder belongs to this topic. The folder
/// is removed at once if the rename's error [calls for that](needs_removal). Blocks.
///
/// # Errors
/// The folder can't be renamed or removed.
pub fn discard(root: &Path, key: &PartitionKey, topic: TopicId) -> io::Result<()> {
    let folder = folder_in(root, key);
    if !is_of_topic(&folder, topic) {
        return Ok(());
    }
    match fs::rename(&folder, root.join(deleted_name(key))) {
        Err(error) if errors::of_io(&error).is_some_and(needs_removal) => remove(&folder),
        result => result,
    }
}

/// Whether a folder whose rename has failed with this error can still be removed. On a full disk,
/// the longer name may need a new block.
pub fn needs_removal(error: DiskError) -> bool {
    error == DiskError::NoSpace || error == DiskError::Io(Errno::XDEV.raw_os_error())
}

/// Renames a folder to an unused name, or else moves its entries one by one. Blocks.
///
/// # Errors
/// An entry can't be moved. Each entry is then in one of the two folders.
pub fn move_aside(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices && fs::is_dir(from) => {}
        result => return result,
    }
    let mut names = Vec::new();
    for entry in fs::read_dir(from)? {
        names.push(entry?.file_name());
    }
    // The topic id goes last, for the same reason as in a removal.
    names.dyn_sort_by(|left, right| is_topic_id(left).cmp(&is_topic_id(right)));

    fs::create_dir_all(to)?;
    for name in names {
        move_aside(&from.join(&name), &to.join(&name))?;
    }
    fs::sync_directory(to)?;
    fs::remove_dir(from)
}

fn is_topic_id(name: &OsStr) -> bool {
    name == partition_metadata::FILE_NAME
}

/// Removes a partition's folder. The file with the topic id goes last, because a new topic of the
/// same name would adopt records that have no id.
fn remove(folder: &Path) -> io::Result<()> {
    // If the folder is a symbolic link, only the link is removed, as after the usual delay.
    if !fs::is_symlink(folder) {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if !is_topic_id(&entry.file_name()) && !entry.file_type()?.is_dir() {
                fs::remove_file(folder.join(entry.file_name()))?;
            }
        }
        fs::open(folder)?.sync_all()?;
    }
    fs::remove_dir_all(folder)
}
