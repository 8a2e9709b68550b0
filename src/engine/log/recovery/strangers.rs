//! Recognizes the *strangers* in a partition's directory: the files that do not belong to the log.
//!
//! The module also replaces indexes that are *aliases*: links to a file of another name.

use std::collections::BTreeSet;

use super::files::Files;
use super::repair::QUARANTINE_SUFFIX;
use super::report::{OpenError, RecoveryReport};
use crate::disk::Listed;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::checksums::COPY_NAME;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::remote::{CATALOG_NAME, OLD_CATALOG_PREFIX};
use crate::format::store_files::CONFIG_NAME;
use crate::format::{loss_report, metadata_log, partition_metadata};
use crate::log::segments::file_steps::TEMPORARY_SUFFIX;
use crate::units::{Offset, Position};

/// The suffix of files that keep batches which Kafka has appended to the metadata log by mistake.
pub(in crate::log) const FOREIGN_SUFFIX: &str = ".foreign";

/// The files of a log that belong to no segment.
const SMALL_FILES: [&str; 3] = [partition_metadata::FILE_NAME, EPOCHS_NAME, CATALOG_NAME];
/// The file name extensions of compression programs.
const COMPRESSION_EXTENSIONS: [&str; 6] = ["gz", "zst", "xz", "bz2", "lz4", "zip"];
/// The largest linked index that is copied: about six times Kafka's default limit for an index.
const ALIAS_BYTES_MAX: u64 = 64 << 20;

/// Whether a directory has no file of a log, like a mount point whose disk is not mounted.
pub fn is_bare(listing: &[Listed]) -> bool {
    among(listing).is_ok_and(|strangers| strangers.len() == listing.len())
}

/// Whether a directory may hold more than a new, empty partition. No partition may be created in
/// such a directory.
pub fn has_records(listing: &[Listed]) -> bool {
    let first_log_name = SegmentFile::new(Offset(0), FileKind::Log).to_string();
    listing.iter().any(|entry| {
        let looks_like_log = entry.name.to_ascii_lowercase().contains(".log");
        let is_new_log = entry.name == first_log_name && entry.is_file && entry.length.0 == 0;
        (looks_like_log && !is_new_log) || entry.name == CATALOG_NAME
    })
}

/// Whether an ordinary log or its recovery creates a file of this name in its directory.
pub(crate) fn is_log_file(name: &str) -> bool {
    SegmentFile::parse(name).is_some()
        || SMALL_FILES.contains(&name)
        || is_temporary(name)
        // A store may be writing this one while its log is recovered, so it is no leftover.
        || name.strip_suffix(TEMPORARY_SUFFIX) == Some(CONFIG_NAME)
        || name.ends_with(QUARANTINE_SUFFIX)
        || [COPY_NAME, CONFIG_NAME, loss_report::FILE_NAME].contains(&name)
}

/// Returns the names in a listing that do not belong to the log.
///
/// # Errors
/// [`OpenError::Unusable`] for a file that cannot be ignored, because records would seem lost.
pub(in crate::log) fn among(listing: &[Listed]) -> Result<Vec<String>, OpenError> {
    let mut strangers = Vec::new();
    for entry in listing {
        let name = &entry.name;
        let unusable = |why| OpenError::Unusable { name: name.clone(), why };
        let segment_file = SegmentFile::parse(name);
        let suffix = segment_file.map(|file| file.suffix);
        let is_needed = matches!(suffix, Some(Suffix::None | Suffix::Swap))
            || SMALL_FILES.contains(&name.as_str());
        if is_needed && !entry.is_file {
            return Err(unusable("is a link that leads nowhere, or no regular file"));
        }
        if suffix == Some(Suffix::Swap) && entry.is_alias {
            return Err(unusable("is to replace a file, and is a link to another name"));
        }
        if is_log_file(name) || is_side_file(name) {
            continue;
        }

        let lowercase_name = name.to_ascii_lowercase();
        if parse_log_name(&lowercase_name).is_some() && !is_listed(listing, &lowercase_name) {
            return Err(unusable("has a segment's name in another case"));
        }
        strangers.push(name.clone());
    }

    if !strangers.is_empty()
        && let Some(name) = packed_segments(listing).pop_first()
    {
        return Err(OpenError::Unusable { name, why: "is a compressed segment" });
    }
    Ok(strangers)
}

/// Returns the compressed files that have replaced a segment. A compressed copy of a deleted
/// segment does not count. Such a copy has no index, and later segments follow it.
pub fn packed_segments(listing: &[Listed]) -> BTreeSet<String> {
    let exists = |file: SegmentFile| is_listed(listing, &file.to_string());
    let newest_log = listing.iter().rev().find_map(|entry| parse_log_name(&entry.name));

    let mut names = BTreeSet::new();
    for entry in listing {
        let Some(log) = parse_compressed_log_name(&entry.name) else { continue };
        let has_index = exists(SegmentFile::new(log.base, FileKind::Index));
        let would_be_newest = newest_log.is_none_or(|newest| newest.base < log.base);
        let suffixes = [Suffix::None, Suffix::Deleted, Suffix::Swap];
        let has_original = suffixes.into_iter().any(|suffix| exists(log.with(suffix)));
        if (has_index || would_be_newest) && !has_original {
            names.insert(entry.name.clone());
        }
    }
    names
}

/// Parses the name of a `.log`, which may have a further suffix such as `.swap`.
fn parse_log_name(name: &str) -> Option<SegmentFile> {
    SegmentFile::parse(name).filter(|file| file.kind == FileKind::Log)
}

/// Parses a name such as `00000000000000000000.log.gz`, in upper or lower case.
fn parse_compressed_log_name(name: &str) -> Option<SegmentFile> {
    let lowercase_name = name.to_ascii_lowercase();
    let (stem, extension) = lowercase_name.rsplit_once('.')?;
    if !COMPRESSION_EXTENSIONS.contains(&extension) {
        return None;
    }
    parse_log_name(stem)
}

/// Replaces each index that is a link to a file of another name with a copy. Indexes are rebuilt in
/// place, which could otherwise overwrite an unrelated file.
pub(super) fn copy_aliases(
    files: &mut Files<'_>,
    report: &mut RecoveryReport,
) -> Result<(), OpenError> {
    for entry in files.list()?.into_iter().filter(is_aliased_index) {
        if entry.length.0 > ALIAS_BYTES_MAX {
            let why = "is a link to a file of another kind or name, of more than 64 MiB";
            return Err(OpenError::Unusable { name: entry.name, why });
        }

        let copy_name = format!("{}{}", entry.name, Suffix::Cleaned.as_str());
        let source = files.open(&entry.name)?;
        files.copy(source, Position(0), Position(entry.length.0), &copy_name)?;
        files.close(source)?;
        // The copy keeps the modification time, because the time `TRUNCATION_MTIME_MS` announces a
        // truncation to the next start.
        files.set_modified(&copy_name, entry.modified_ms)?;
        files.rename(&copy_name, &entry.name)?;
        report.removed.push(format!("the link {}", entry.name));
    }
    files.sync_directory()
}

/// Whether an entry is a linked index or snapshot, which [`copy_aliases`] replaces.
pub(super) fn is_aliased_index(entry: &Listed) -> bool {
    entry.is_alias
        && entry.is_file
        && SegmentFile::parse(&entry.name).is_some_and(|file| file.kind != FileKind::Log)
}

/// Whether a listing contains a name. The listing must be sorted.
pub(super) fn is_listed(listing: &[Listed], name: &str) -> bool {
    listing.binary_search_by(|entry| entry.name.as_str().cmp(name)).is_ok()
}

/// Whether a name is that of a temporary file that an interrupted write of the log has left.
pub(super) fn is_temporary(name: &str) -> bool {
    let Some(final_name) = name.strip_suffix(TEMPORARY_SUFFIX) else { return false };
    let is_index_or_snapshot = SegmentFile::parse(final_name).is_some_and(|file| {
        matches!(file.kind, FileKind::Index | FileKind::TimeIndex | FileKind::Snapshot)
    });
    // The file "room" is the probe with which a read-only log tests for free space.
    is_index_or_snapshot
        || SMALL_FILES.contains(&final_name)
        || ["room", COPY_NAME].contains(&final_name)
}

/// Whether a name is that of a file that only the metadata log or a tiered log has.
fn is_side_file(name: &str) -> bool {
    name.ends_with(FOREIGN_SUFFIX)
        || name.ends_with(metadata_log::SUFFIX)
        || name.ends_with(metadata_log::PART_SUFFIX)
        || name.starts_with(OLD_CATALOG_PREFIX)
        || name == loss_report::REMOTE_FILE_NAME
        || name == "quorum-state"
}
