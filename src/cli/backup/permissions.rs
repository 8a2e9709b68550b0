//! Makes each file of a new backup no more readable than its source is today. A file that is reused
//! from the previous backup has the owner and mode of that time, and an index has those of the
//! process.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::error::{BackupError, failed};
use super::files;
use crate::broker::files::store::is_store;
use crate::disk::lock::LOCK_FILE;
use crate::format::properties;
use crate::format::store::MARKER_NAME;

/// Adjusts the files at the root of `stage` and in its folders.
pub fn follow_source(stage: &Path, source: &Path) -> Result<(), BackupError> {
    let name = if is_store(source) { MARKER_NAME } else { properties::FILE_NAME };
    let identity = source.join(name);
    let identity = identity.metadata().map_err(failed("read", &identity))?;
    for name in files::names(stage)? {
        let copy = stage.join(&name);
        let original = source.join(&name);
        if copy.is_dir() {
            follow_folder(&copy, &original, &identity)?;
        } else if name != LOCK_FILE {
            // Closing a descriptor of the lock file would release this process's lock.
            follow(&copy, original.metadata().as_ref().unwrap_or(&identity))?;
        }
    }
    Ok(())
}

/// A backup cuts segments at other offsets than its source. A file whose name the source lacks
/// follows the least readable segment there.
fn follow_folder(copy: &Path, original: &Path, fallback: &Metadata) -> Result<(), BackupError> {
    // A running server may have deleted the partition meanwhile.
    let names = files::names(original).unwrap_or_default();
    let logs = names.iter().filter(|name| name.ends_with(".log"));
    let segments = logs.filter_map(|name| original.join(name).metadata().ok());
    let strictest = segments.min_by_key(|segment| (segment.mode() & 0o044).count_ones());
    let fallback = strictest.as_ref().unwrap_or(fallback);
    for name in files::names(copy)? {
        follow(&copy.join(&name), original.join(&name).metadata().as_ref().unwrap_or(fallback))?;
    }
    Ok(())
}

fn follow(copy: &Path, original: &Metadata) -> Result<(), BackupError> {
    let found = copy.metadata().map_err(failed("read", copy))?;
    let mode = (found.mode() & original.mode() & 0o077) | 0o600;
    let has_owner = found.uid() == original.uid() && found.gid() == original.gid();
    if mode != found.mode() & 0o777 || !has_owner {
        files::set_access(&File::open(copy).map_err(failed("read", copy))?, original, mode);
    }
    Ok(())
}
