//! Discards a folder of a deleted topic that has not been renamed to `-delete` yet.

use std::io;
use std::path::Path;

use crate::broker::files::directory::{PartitionKey, deleted_name, folder_in, is_of_topic};
use crate::disk::{DiskError, errors};
use crate::format::partition_metadata;
use crate::internals::fs;
use crate::units::TopicId;

/// Gives the partition's folder its `-delete` name, if the folder belongs to this topic. The longer
/// name may need a new block, so on a full disk the folder is removed at once. Blocks.
///
/// # Errors
/// The folder can't be renamed or removed.
pub fn discard(root: &Path, key: &PartitionKey, topic: TopicId) -> io::Result<()> {
    let folder = folder_in(root, key);
    if !is_of_topic(&folder, topic) {
        return Ok(());
    }
    match fs::rename(&folder, root.join(deleted_name(key))) {
        Err(error) if errors::of_io(&error) == Some(DiskError::NoSpace) => remove(&folder),
        result => result,
    }
}

/// Removes a partition's folder. The file with the topic id goes last, because a new topic of the
/// same name would adopt records that have no id.
fn remove(folder: &Path) -> io::Result<()> {
    // If the folder is a symbolic link, only the link is removed, as after the usual delay.
    if !fs::is_symlink(folder) {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_name() != partition_metadata::FILE_NAME && !entry.file_type()?.is_dir() {
                fs::remove_file(folder.join(entry.file_name()))?;
            }
        }
        fs::open(folder)?.sync_all()?;
    }
    fs::remove_dir_all(folder)
}
