//! What lies in a partition's directory and is not the log's.

use super::repair::QUARANTINE_SUFFIX;
use super::report::OpenError;
use crate::disk::Listed;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::{loss_report, partition_metadata};
use crate::log::housekeeping::{EPOCHS_NAME, TEMPORARY_SUFFIX};
use crate::units::Offset;

const SMALL_FILES: [&str; 2] = [partition_metadata::FILE_NAME, EPOCHS_NAME];

/// Whether a directory has, or may have, more than the making of a partition leaves: then none may
/// be made in it.
pub fn has_records(listed: &[Listed]) -> bool {
    let first = SegmentFile::new(Offset(0), FileKind::Log).to_string();
    let is_new = |entry: &Listed| entry.name == first && entry.is_file && entry.length.0 == 0;
    listed.iter().any(|entry| entry.name.to_ascii_lowercase().contains(".log") && !is_new(entry))
}

/// The names that are none of the log's.
///
/// # Errors
/// [`OpenError::Unusable`] for one without which the log would seem to have fewer records.
pub(in crate::log) fn among(listed: &[Listed]) -> Result<Vec<String>, OpenError> {
    let mut strangers = Vec::new();
    for Listed { name, is_file, .. } in listed {
        let unusable = |why| Err(OpenError::Unusable { name: name.clone(), why });
        let suffix = SegmentFile::parse(name).map(|file| file.suffix);
        let is_needed = matches!(suffix, Some(Suffix::None | Suffix::Swap))
            || SMALL_FILES.contains(&name.as_str());
        if is_needed && !is_file {
            return unusable("is a link that leads nowhere, or no regular file");
        }
        if is_needed || suffix.is_some() || is_temporary(name) || is_known(name) {
            continue;
        }
        let lower = name.to_ascii_lowercase();
        let is_log = SegmentFile::parse(&lower).is_some_and(|file| file.kind == FileKind::Log);
        if is_log && listed.iter().all(|entry| entry.name != lower) {
            return unusable("has a segment's name in another case");
        }
        strangers.push(name.clone());
    }
    Ok(strangers)
}

/// Whether the log was writing it when it was cut short.
pub(super) fn is_temporary(name: &str) -> bool {
    name.strip_suffix(TEMPORARY_SUFFIX).is_some_and(|it| SMALL_FILES.contains(&it) || it == "room")
}

/// What recovery sets aside, and what Kafka keeps beside its metadata log.
fn is_known(name: &str) -> bool {
    name.ends_with(QUARANTINE_SUFFIX)
        || name.ends_with(".checkpoint")
        || ["quorum-state", loss_report::FILE_NAME].contains(&name)
}
