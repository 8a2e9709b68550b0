//! Recognizes the files in a partition's directory that do not belong to the log.

use std::collections::BTreeSet;

use super::files::Files;
use super::repair::QUARANTINE_SUFFIX;
use super::report::{OpenError, RecoveryReport};
use crate::disk::Listed;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::checksums::COPY_NAME;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::remote::{CATALOG_NAME, OLD_CATALOG_PREFIX};
use crate::format::store::CONFIG_NAME;
use crate::format::{loss_report, metadata_log, partition_metadata};
use crate::log::housekeeping::TEMPORARY_SUFFIX;
use crate::units::{Offset, Position};

/// The suffix of files that keep batches which Kafka has appended to the metadata log by mistake.
pub(in crate::log) const FOREIGN_SUFFIX: &str = ".foreign";

const SMALL_FILES: [&str; 3] = [partition_metadata::FILE_NAME, EPOCHS_NAME, CATALOG_NAME];
/// The file name extensions of compression programs.
const PACKED: [&str; 6] = ["gz", "zst", "xz", "bz2", "lz4", "zip"];
/// The largest linked index that is copied: about six times Kafka's default limit for an index.
const ALIAS_BYTES_MAX: u64 = 64 << 20;

/// Whether a directory has no file of a log, like a mount point whose disk is not mounted.
pub fn is_bare(listed: &[Listed]) -> bool {
    among(listed).is_ok_and(|strangers| strangers.len() == listed.len())
}

/// Whether a directory may hold more than a new, empty partition. If so, no partition may be
/// created in it.
pub fn has_records(listed: &[Listed]) -> bool {
    let first = SegmentFile::new(Offset(0), FileKind::Log).to_string();
    let is_new = |entry: &Listed| entry.name == first && entry.is_file && entry.length.0 == 0;
    listed.iter().any(|entry| entry.name.to_ascii_lowercase().contains(".log") && !is_new(entry))
        || listed.iter().any(|entry| entry.name == CATALOG_NAME)
}

/// Returns the names in a listing that do not belong to the log.
///
/// # Errors
/// [`OpenError::Unusable`] for a file that cannot be ignored, because records would seem lost.
pub(in crate::log) fn among(listed: &[Listed]) -> Result<Vec<String>, OpenError> {
    let mut strangers = Vec::new();
    for Listed { name, is_file, is_alias, .. } in listed {
        let unusable = |why| Err(OpenError::Unusable { name: name.clone(), why });
        let suffix = SegmentFile::parse(name).map(|file| file.suffix);
        let is_needed = matches!(suffix, Some(Suffix::None | Suffix::Swap))
            || SMALL_FILES.contains(&name.as_str());
        if is_needed && !is_file {
            return unusable("is a link that leads nowhere, or no regular file");
        }
        if suffix == Some(Suffix::Swap) && *is_alias {
            return unusable("is to replace a file, and is a link to another name");
        }
        if is_needed || suffix.is_some() || is_temporary(name) || is_known(name) {
            continue;
        }
        let lower = name.to_ascii_lowercase();
        let is_log = SegmentFile::parse(&lower).is_some_and(|file| file.kind == FileKind::Log);
        if is_log && !has(listed, &lower) {
            return unusable("has a segment's name in another case");
        }
        strangers.push(name.clone());
    }
    if !strangers.is_empty()
        && let Some(name) = packed_segments(listed).pop_first()
    {
        return Err(OpenError::Unusable { name, why: "is a compressed segment" });
    }
    Ok(strangers)
}

/// Returns the compressed files that have replaced a segment. A compressed copy of a deleted
/// segment does not count; it is recognized by having no index and by later segments.
pub fn packed_segments(listed: &[Listed]) -> BTreeSet<String> {
    let log = |name: &str| SegmentFile::parse(name).filter(|it| it.kind == FileKind::Log);
    let is_there = |file: SegmentFile| has(listed, &file.to_string());
    let newest = listed.iter().rev().find_map(|entry| log(&entry.name)).map(|it| it.base);
    let is_packed = |name: &&String| {
        let name = name.to_ascii_lowercase();
        let stem = name.rsplit_once('.').filter(|(_, ending)| PACKED.contains(ending));
        let Some(file) = stem.and_then(|(stem, _)| log(stem)) else { return false };
        let has_index = is_there(SegmentFile::new(file.base, FileKind::Index));
        let forms = [Suffix::None, Suffix::Deleted, Suffix::Swap].map(|it| file.with(it));
        (has_index || newest < Some(file.base)) && !forms.into_iter().any(is_there)
    };
    listed.iter().map(|entry| &entry.name).filter(is_packed).cloned().collect()
}

/// Replaces each index that is a link to a file of another name with a copy. Indexes are rebuilt in
/// place, which could otherwise overwrite an unrelated file.
pub(super) fn copy_aliases(
    files: &mut Files<'_>,
    report: &mut RecoveryReport,
) -> Result<(), OpenError> {
    for entry in files.list()?.into_iter().filter(is_aliased_index) {
        if ALIAS_BYTES_MAX < entry.length.0 {
            let why = "is a link to a file of another kind or name, of more than 64 MiB";
            return Err(OpenError::Unusable { name: entry.name, why });
        }
        let copy = format!("{}{}", entry.name, Suffix::Cleaned.as_str());
        let source = files.open(&entry.name)?;
        files.copy(source, Position(0), Position(entry.length.0), &copy)?;
        files.close(source)?;
        // The modification time may be the cut sign (`CUT_SIGN_MS`).
        files.date(&copy, entry.modified_ms)?;
        files.rename(&copy, &entry.name)?;
        report.removed.push(format!("the link {}", entry.name));
    }
    files.sync_directory()
}

/// Whether an entry is a linked index or snapshot, which [`copy_aliases`] replaces.
pub(super) fn is_aliased_index(entry: &Listed) -> bool {
    let is_index = |file: SegmentFile| file.kind != FileKind::Log;
    entry.is_alias && entry.is_file && SegmentFile::parse(&entry.name).is_some_and(is_index)
}

/// Whether a listing, which is sorted, contains a name.
pub(super) fn has(listed: &[Listed], name: &str) -> bool {
    listed.binary_search_by(|entry| entry.name.as_str().cmp(name)).is_ok()
}

/// Whether a name is that of a temporary file left by an interrupted write of the log.
pub(super) fn is_temporary(name: &str) -> bool {
    let is_index = |it: SegmentFile| {
        matches!(it.kind, FileKind::Index | FileKind::TimeIndex | FileKind::Snapshot)
    };
    name.strip_suffix(TEMPORARY_SUFFIX).is_some_and(|it| {
        SMALL_FILES.contains(&it)
            || ["room", COPY_NAME, CONFIG_NAME].contains(&it)
            || SegmentFile::parse(it).is_some_and(is_index)
    })
}

/// Whether a name is that of a known side file, such as a quarantine file or a KRaft snapshot.
fn is_known(name: &str) -> bool {
    name.ends_with(QUARANTINE_SUFFIX)
        || name.ends_with(FOREIGN_SUFFIX)
        || name.ends_with(metadata_log::SUFFIX)
        || name.ends_with(metadata_log::PART_SUFFIX)
        || name.starts_with(OLD_CATALOG_PREFIX)
        || name == loss_report::REMOTE_FILE_NAME
        || ["quorum-state", COPY_NAME, CONFIG_NAME, loss_report::FILE_NAME].contains(&name)
}
