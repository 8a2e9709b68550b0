//! Lists a partition's directory: removes leftovers, finishes interrupted swaps, and finds the
//! segments (Kafka's `LogLoader#load`, passes 1 to 4).
//!
//! A *swap* is the last phase of a compaction. The cleaner writes its output to `.cleaned` files,
//! renames them to `.swap` when they are complete, removes the old segments, and drops the suffix.

use std::collections::{BTreeMap, BTreeSet};

use super::files::Files;
use super::report::{OpenError, RecoveryReport};
use super::strangers::{copy_aliases, is_aliased_index, is_listed, is_temporary};
use super::walk::{Rebuilt, Walk, Window};
use crate::disk::Listed;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::segments::segment::IndexBytes;
use crate::units::{ByteCount, Offset, Position};

/// The *truncation sign*: the modification time that an `.index` gets before its `.log` is
/// truncated. After a kill, the sign warns the next start that the page cache may show a truncation
/// that has not reached the device.
pub(super) const TRUNCATION_MTIME_MS: i64 = 0;

/// The files of a segment, according to the directory listing. A length is `None` if the file does
/// not exist.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ListedSegment {
    pub log_bytes: ByteCount,
    /// The modification time of the `.log`.
    pub modified_ms: i64,
    pub index_bytes: Option<ByteCount>,
    pub time_index_bytes: Option<ByteCount>,
    pub has_snapshot: bool,
    /// Whether the modification time of the `.index` is [`TRUNCATION_MTIME_MS`].
    pub has_truncation_sign: bool,
    pub txn_index_bytes: Option<ByteCount>,
}

impl ListedSegment {
    /// Whether a sealed segment's `.log` is empty although its time index has entries.
    pub fn is_emptied(self) -> bool {
        self.log_bytes.0 == 0 && self.time_index_bytes.is_some_and(|length| length.0 > 0)
    }

    /// Returns the names of the segment's existing files, with the `.log` last.
    pub fn file_names(self, base: Offset) -> Vec<String> {
        let kinds = [
            (FileKind::Index, self.index_bytes.is_some()),
            (FileKind::TimeIndex, self.time_index_bytes.is_some()),
            (FileKind::TxnIndex, self.txn_index_bytes.is_some()),
            (FileKind::Snapshot, self.has_snapshot),
            (FileKind::Log, true),
        ];
        let mut names = Vec::new();
        for (kind, exists) in kinds {
            if exists {
                names.push(SegmentFile::new(base, kind).to_string());
            }
        }
        names
    }

    /// Returns the names of the existing files that appends write to: all except the snapshot.
    pub fn log_and_index_names(self, base: Offset) -> Vec<String> {
        ListedSegment { has_snapshot: false, ..self }.file_names(base)
    }
}

/// The contents of a partition's directory after leftovers were removed.
#[derive(Debug, Default)]
pub(super) struct Directory {
    /// The segments, by base offset.
    pub segments: BTreeMap<Offset, ListedSegment>,
    /// The lengths of the producer snapshots, by offset.
    pub snapshots: BTreeMap<Offset, ByteCount>,
    /// The lengths of the partition's other files, by name.
    pub other_files: BTreeMap<String, ByteCount>,
    /// The base offsets of the segments that had an `.index.swap`, which recovery has removed.
    pub swapped_indexes: BTreeSet<Offset>,
}

impl Directory {
    /// Returns the lengths of the `.txnindex` files, by base offset.
    pub fn txn_indexes(&self) -> BTreeMap<Offset, ByteCount> {
        let mut lengths = BTreeMap::new();
        for (base, segment) in &self.segments {
            if let Some(length) = segment.txn_index_bytes {
                lengths.insert(*base, length);
            }
        }
        lengths
    }

    /// Returns the base offsets of the segments that had no offset index before recovery.
    pub fn unindexed(&self) -> BTreeSet<Offset> {
        let mut bases = BTreeSet::new();
        for (base, segment) in &self.segments {
            if segment.index_bytes.is_none() && !self.swapped_indexes.contains(base) {
                bases.insert(*base);
            }
        }
        bases
    }

    /// Removes leftovers, finishes swaps, and returns the remaining files. Each step is idempotent.
    pub fn tidy(
        files: &mut Files<'_>,
        listing: &[Listed],
        report: &mut RecoveryReport,
    ) -> Result<Directory, OpenError> {
        // Avoid listing again if possible: a listing costs a system call for each file.
        if !listing.iter().any(needs_tidying) {
            let directory = Directory::from_listing(listing);
            remove_orphans(files, report, &directory, listing)?;
            return Ok(directory);
        }

        remove_leftovers(files, report, listing)?;
        if segment_files(listing).any(|(file, entry)| is_stray_swap(listing, file, entry)) {
            remove_stray_swaps(files, report)?;
        }
        let swapped_indexes = finish_swaps(files, report)?;

        let new_listing = files.list()?;
        let directory = Directory { swapped_indexes, ..Directory::from_listing(&new_listing) };
        remove_orphans(files, report, &directory, &new_listing)?;
        if new_listing.iter().any(is_aliased_index) {
            copy_aliases(files, report)?;
        }
        Ok(directory)
    }

    fn from_listing(listing: &[Listed]) -> Directory {
        let mut directory = Directory::default();
        // Only a `.log` makes a segment, so the first pass finds those files.
        for entry in listing.iter().filter(|entry| !entry.is_directory) {
            let Some(file) = SegmentFile::parse(&entry.name) else {
                directory.other_files.insert(entry.name.clone(), entry.length);
                continue;
            };
            if is_segment_log(file) {
                let segment = ListedSegment {
                    log_bytes: entry.length,
                    modified_ms: entry.modified_ms,
                    ..ListedSegment::default()
                };
                directory.segments.insert(file.base, segment);
            }
        }

        for (file, entry) in segment_files(listing) {
            if file.suffix != Suffix::None {
                continue;
            }
            if file.kind == FileKind::Snapshot {
                directory.snapshots.insert(file.base, entry.length);
            }
            let Some(segment) = directory.segments.get_mut(&file.base) else { continue };
            match file.kind {
                FileKind::Log => {}
                FileKind::Index => {
                    segment.index_bytes = Some(entry.length);
                    segment.has_truncation_sign = entry.modified_ms == TRUNCATION_MTIME_MS;
                }
                FileKind::TimeIndex => segment.time_index_bytes = Some(entry.length),
                FileKind::TxnIndex => segment.txn_index_bytes = Some(entry.length),
                FileKind::Snapshot => segment.has_snapshot = true,
            }
        }
        directory
    }
}

/// Returns the entries that are named like a file of a segment, each with its parsed name.
fn segment_files(listing: &[Listed]) -> impl Iterator<Item = (SegmentFile, &Listed)> {
    listing.iter().filter(|entry| !entry.is_directory).filter_map(|entry| {
        let file = SegmentFile::parse(&entry.name)?;
        Some((file, entry))
    })
}

/// Whether a file is a `.log` without a further suffix.
fn is_segment_log(file: SegmentFile) -> bool {
    file.kind == FileKind::Log && file.suffix == Suffix::None
}

/// Whether an entry is left from an interrupted operation, or is a link that a copy must replace.
fn needs_tidying(entry: &Listed) -> bool {
    let suffixes = [Suffix::Deleted, Suffix::Cleaned, Suffix::Swap];
    is_temporary(&entry.name)
        || suffixes.iter().any(|suffix| entry.name.ends_with(suffix.as_str()))
        || is_aliased_index(entry)
}

/// Removes deleted segments, the output of an unfinished compaction, and temporary files.
fn remove_leftovers(
    files: &mut Files<'_>,
    report: &mut RecoveryReport,
    listing: &[Listed],
) -> Result<(), OpenError> {
    let first_cleaned = segment_files(listing)
        .filter(|(file, _)| file.suffix == Suffix::Cleaned)
        .map(|(file, _)| file.base)
        .min();
    for (file, entry) in segment_files(listing) {
        let is_leftover = match file.suffix {
            Suffix::None => false,
            Suffix::Deleted | Suffix::Cleaned => true,
            // A `.cleaned` file at or before this file's base offset shows that the renaming was
            // not complete.
            Suffix::Swap => first_cleaned.is_some_and(|base| base <= file.base),
        };
        if is_leftover {
            remove_and_report(files, report, &entry.name)?;
        }
    }

    for entry in listing.iter().filter(|entry| is_temporary(&entry.name)) {
        remove_and_report(files, report, &entry.name)?;
    }
    Ok(())
}

/// Whether a file is an empty `.log.swap` that would replace or shorten a segment, but lacks the
/// indexes that compaction writes. Such a file is no proof that records are to be deleted.
fn is_stray_swap(listing: &[Listed], file: SegmentFile, entry: &Listed) -> bool {
    let is_log_swap = file.kind == FileKind::Log && file.suffix == Suffix::Swap;
    if !is_log_swap || entry.length.0 != 0 {
        return false;
    }

    let first_log = segment_files(listing).find(|(other, _)| is_segment_log(*other));
    let affects_a_segment = first_log.is_some_and(|(log, _)| log.base <= file.base);
    let has_swap = |kind| is_listed(listing, &swap_name(file.base, kind));
    affects_a_segment && !has_swap(FileKind::Index) && !has_swap(FileKind::TimeIndex)
}

fn swap_name(base: Offset, kind: FileKind) -> String {
    SegmentFile::new(base, kind).with(Suffix::Swap).to_string()
}

/// Removes the swaps that [`is_stray_swap`] finds. The `.log.swap` goes last: without it, the other
/// files would look like the rest of a half-finished swap.
fn remove_stray_swaps(files: &mut Files<'_>, report: &mut RecoveryReport) -> Result<(), OpenError> {
    let listing = files.list()?;
    for (file, entry) in segment_files(&listing) {
        if !is_stray_swap(&listing, file, entry) {
            continue;
        }
        for kind in [FileKind::TxnIndex, FileKind::Snapshot, FileKind::Log] {
            let name = swap_name(file.base, kind);
            if is_listed(&listing, &name) {
                remove_and_report(files, report, &name)?;
                files.sync_directory()?;
            }
        }
    }
    Ok(())
}

fn remove_and_report(
    files: &mut Files<'_>,
    report: &mut RecoveryReport,
    name: &str,
) -> Result<(), OpenError> {
    files.remove(name)?;
    report.removed.push(name.to_owned());
    Ok(())
}

/// Finishes a compaction that was interrupted after its output was complete: removes the replaced
/// segments and renames the output. Returns the base offsets of the new segments that had an
/// `.index.swap`. Those indexes are removed here, and rebuilt later.
fn finish_swaps(
    files: &mut Files<'_>,
    report: &mut RecoveryReport,
) -> Result<BTreeSet<Offset>, OpenError> {
    let listing = files.list()?;
    let swaps: Vec<_> =
        segment_files(&listing).filter(|(file, _)| file.suffix == Suffix::Swap).collect();

    // Each `.log.swap` replaces its own range of offsets. Kafka merges the ranges, and so deletes
    // the segments between two swaps.
    let mut replaced_ranges = Vec::new();
    for (file, entry) in &swaps {
        if file.kind == FileKind::Log {
            let end = end_offset_of_swap(files, file.base, entry)?;
            replaced_ranges.push(file.base..end);
        }
    }
    if replaced_ranges.is_empty() {
        finish_swaps_without_log(files, report, &listing, &swaps)?;
        return Ok(BTreeSet::new());
    }

    for (file, entry) in segment_files(&listing) {
        let is_replaced = replaced_ranges.iter().any(|range| range.contains(&file.base));
        if file.suffix == Suffix::None && is_replaced {
            remove_and_report(files, report, &entry.name)?;
        }
    }
    // Without this sync, a power cut could leave the old segments beside the new ones.
    files.sync_directory()?;

    // The indexes are removed and rebuilt. Kafka keeps them, even if one is incomplete.
    let mut swapped_indexes = BTreeSet::new();
    for (file, entry) in swaps {
        match file.kind {
            FileKind::Index => {
                remove_and_report(files, report, &entry.name)?;
                swapped_indexes.insert(file.base);
            }
            FileKind::TimeIndex => remove_and_report(files, report, &entry.name)?,
            FileKind::Log | FileKind::TxnIndex | FileKind::Snapshot => {
                files.rename(&entry.name, &file.with(Suffix::None).to_string())?;
            }
        }
    }
    files.sync_directory()?;
    Ok(swapped_indexes)
}

/// Gives `.swap` files their final names when no `.log.swap` is left among them.
fn finish_swaps_without_log(
    files: &mut Files<'_>,
    report: &mut RecoveryReport,
    listing: &[Listed],
    swaps: &[(SegmentFile, &Listed)],
) -> Result<(), OpenError> {
    for (file, entry) in swaps {
        let final_name = file.with(Suffix::None).to_string();
        // An empty swap must not replace a file. A real compaction would have removed the old file
        // by now.
        if entry.length.0 == 0 && is_listed(listing, &final_name) {
            remove_and_report(files, report, &entry.name)?;
        } else {
            files.rename(&entry.name, &final_name)?;
        }
    }
    Ok(())
}

/// Returns the offset after the last batch of a `.log.swap`.
fn end_offset_of_swap(
    files: &mut Files<'_>,
    base: Offset,
    entry: &Listed,
) -> Result<Offset, OpenError> {
    // Only the offsets matter, so the walk asks for no index entries and no checksums.
    let walk = Walk {
        base,
        index_interval: ByteCount(u64::MAX),
        checked_from: Position(u64::MAX),
        unsynced_from: Offset::MAX,
        limit: Offset::MAX,
        existing_index: &IndexBytes::default(),
        start_point: None,
    };
    let file = files.open(&entry.name)?;
    let mut window = Window::new(file, entry.length);
    let walked = walk.run(files, &mut window, &mut Rebuilt::default())?;
    files.close(file)?;

    if walked.end < window.length {
        let why = "is to replace segments, and has bytes that are no batch";
        return Err(OpenError::Unusable { name: entry.name.clone(), why });
    }
    Ok(walked.next)
}

/// Removes the index files that have no `.log`.
fn remove_orphans(
    files: &mut Files<'_>,
    report: &mut RecoveryReport,
    directory: &Directory,
    listing: &[Listed],
) -> Result<(), OpenError> {
    for (file, entry) in segment_files(listing) {
        let is_index =
            matches!(file.kind, FileKind::Index | FileKind::TimeIndex | FileKind::TxnIndex);
        if is_index && !directory.segments.contains_key(&file.base) {
            remove_and_report(files, report, &entry.name)?;
        }
    }
    Ok(())
}
