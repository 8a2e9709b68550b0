//! Tells a backup from a data directory. A backup has the layout of a data directory, so a server
//! or a store could open it, and its retention would then delete records that have no other copy.

use std::path::Path;

use crate::disk::fs;
use crate::format::root_files::{BACKUP_MANIFEST, BACKUP_RESTORED, BOOT_ID};
use crate::format::{durable_points, journal, journal_count};

/// Files that a server or a store creates when it opens a directory. No backup has them.
const RUN_FILES: [&str; 4] =
    [BOOT_ID, durable_points::FILE_NAME, journal_count::FILE_NAME, journal_count::KAFKA_GUARD_NAME];

/// Whether the directory is a backup. A restored directory has the backup's manifest too, and so
/// has a backup that an earlier release has made its data directory. Neither counts as a backup.
pub fn is_backup(root: &Path) -> bool {
    fs::exists(root.join(BACKUP_MANIFEST))
        && !fs::exists(root.join(BACKUP_RESTORED))
        && trace_of_run(root).is_none()
}

/// The name of a file which shows that a server or a store has run on the directory.
pub fn trace_of_run(root: &Path) -> Option<String> {
    let entries = fs::read_dir(root).ok()?.flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|name| RUN_FILES.contains(&name.as_str()) || journal::shard_of(name).is_some())
        .min()
}
