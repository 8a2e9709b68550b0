//! The files that a store of the library has in place of a server's metadata and checkpoints.

use std::path::Path;

use super::finding::Finding;
use super::partition::Partition;
use crate::broker::files::directory::subdirectories;
use crate::broker::files::store;
use crate::format::names::{DirectoryState, PartitionDirectory};

/// What is wrong with the marker and the logs' configs. Other directories have no such findings.
pub fn findings(root: &Path) -> Vec<Finding> {
    if !store::has_marker(root) {
        return Vec::new();
    }
    let mut errors = Vec::from_iter(store::check_marker(root).err());
    // A root that can't be listed is reported with the logs.
    for name in subdirectories(root).unwrap_or_default() {
        if PartitionDirectory::parse(&name).is_ok_and(|named| named.state == DirectoryState::Live) {
            errors.extend(store::config_in(&root.join(name)).err());
        }
    }
    errors.into_iter().map(|error| Finding::damage(&error.path, None, error.fault)).collect()
}

/// A store does not note how far the cleaner has come, so it may have been in all sealed segments.
pub fn cleaned_up_to(partition: &Partition) -> Option<i64> {
    let config = store::config_in(&partition.path).ok()??;
    let last = partition.segments.last()?;
    config.was_compacted.then_some(last.base)
}
