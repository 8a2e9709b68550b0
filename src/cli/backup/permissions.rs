//! Makes each file of a new backup no more readable than its original in the source is today.
//!
//! Without this step, a file that is reused from the previous backup would keep the owner and mode
//! of that time, and a new index would have those of this process.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::error::{BackupError, failed};
use super::files;
use crate::broker::files::store::is_store;
use crate::disk::lock::LOCK_FILE;
use crate::format::properties;
use crate::format::store_files::MARKER_NAME;

/// Adjusts the files at the root of `stage` and in its folders. A file without an original follows
/// the source's `meta.properties`, or the marker file of a store.
pub fn follow_source(stage: &Path, source: &Path) -> Result<(), BackupError> {
    let fallback_name = if is_store(source) { MARKER_NAME } else { properties::FILE_NAME };
    let fallback_path = source.join(fallback_name);
    let fallback = fallback_path.metadata().map_err(failed("read", &fallback_path))?;
    for name in files::names(stage)? {
        let copy = stage.join(&name);
        let original = source.join(&name);
        if copy.is_dir() {
            follow_folder(&copy, &original, &fallback)?;
        } else if name != LOCK_FILE {
            // The lock file is skipped, because closing a descriptor of it would release the lock.
            follow_file(&copy, &original, &fallback)?;
        }
    }
    Ok(())
}

/// A backup divides a log into segments at other offsets than its source does. A file whose name
/// the source's folder lacks follows the least readable segment in that folder.
fn follow_folder(copy: &Path, original: &Path, fallback: &Metadata) -> Result<(), BackupError> {
    // A running server may have deleted the partition meanwhile.
    let names = files::names(original).unwrap_or_default();
    let segment_names = names.iter().filter(|name| name.ends_with(".log"));
    let segments = segment_names.filter_map(|name| original.join(name).metadata().ok());
    let least_readable = segments.min_by_key(|segment| (segment.mode() & 0o044).count_ones());
    let fallback = least_readable.as_ref().unwrap_or(fallback);

    for name in files::names(copy)? {
        follow_file(&copy.join(&name), &original.join(&name), fallback)?;
    }
    Ok(())
}

/// Gives `copy` the owner of `original`, and takes away those rights of the group and of others
/// that `original` lacks. `fallback` stands in for an original that is absent.
fn follow_file(copy: &Path, original: &Path, fallback: &Metadata) -> Result<(), BackupError> {
    let original_metadata = original.metadata();
    let model = original_metadata.as_ref().unwrap_or(fallback);
    let current = copy.metadata().map_err(failed("read", copy))?;

    let mode = (current.mode() & model.mode() & 0o077) | 0o600;
    let has_mode = current.mode() & 0o777 == mode;
    let has_owner = current.uid() == model.uid() && current.gid() == model.gid();
    if !has_mode || !has_owner {
        let file = File::open(copy).map_err(failed("read", copy))?;
        files::set_access(&file, model, mode);
    }
    Ok(())
}
