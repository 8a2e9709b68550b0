//! Checks the files of a *store*, which is a directory that a program uses through the library. A
//! store has a marker and a config file for each log, in place of a server's metadata and
//! checkpoints.

use std::path::Path;

use super::finding::Finding;
use super::partition::Partition;
use crate::broker::files::directory::subdirectories;
use crate::broker::files::store;
use crate::format::names::{DirectoryState, PartitionDirectory};

/// Checks the marker and the logs' configs. Returns no findings if `root` is not a store.
pub fn findings(root: &Path) -> Vec<Finding> {
    if !store::has_marker(root) {
        return Vec::new();
    }

    let mut errors = Vec::new();
    if let Err(error) = store::check_marker(root) {
        errors.push(error);
    }
    // If the root can't be listed, the search for the logs reports that.
    for name in subdirectories(root).unwrap_or_default() {
        let is_live = PartitionDirectory::parse(&name)
            .is_ok_and(|folder| folder.state == DirectoryState::Live);
        if is_live && let Err(error) = store::config_in(&root.join(name)) {
            errors.push(error);
        }
    }
    errors.into_iter().map(|error| Finding::damage(&error.path, None, error.fault)).collect()
}

/// Returns the offset up to which the cleaner may have compacted a log. A store does not record the
/// cleaner's progress, so this covers all sealed segments of a log that was ever compacted.
pub fn cleaned_up_to(partition: &Partition) -> Option<i64> {
    let Ok(Some(config)) = store::config_in(&partition.path) else { return None };
    let active_segment = partition.segments.last()?;
    config.was_compacted.then_some(active_segment.base)
}
