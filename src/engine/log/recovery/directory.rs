//! Lists a partition's directory: removes leftovers, finishes interrupted swaps of compacted
//! segments, and finds the segments (`LogLoader#load`, passes 1 to 4).

use std::collections::{BTreeMap, BTreeSet};

use super::files::Files;
use super::report::{OpenError, RecoveryReport};
use super::strangers::{copy_aliases, has, is_aliased_index, is_temporary};
use super::walk::{Rebuilt, Walk, Window};
use crate::disk::Listed;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::log::segment::IndexBytes;
use crate::units::{ByteCount, Offset, Position};

/// The *cut sign*: the modification time that an `.index` gets before its `.log` is truncated. It
/// tells a start after a kill that the page cache may show a truncation that the device lacks.
pub(super) const CUT_SIGN_MS: i64 = 0;

/// The files of a segment, according to the directory listing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seen {
    pub log_bytes: ByteCount,
    pub modified_ms: i64,
    pub index_bytes: Option<ByteCount>,
    pub time_index_bytes: Option<ByteCount>,
    pub has_snapshot: bool,
    pub has_cut_sign: bool,
    pub txn_index_bytes: Option<ByteCount>,
}

impl Seen {
    /// Whether a sealed segment's `.log` is empty although its time index has entries.
    pub fn is_emptied(self) -> bool {
        self.log_bytes.0 == 0 && Some(ByteCount(0)) < self.time_index_bytes
    }
}

/// The contents of a partition's directory after leftovers were removed.
#[derive(Debug, Default)]
pub(super) struct Directory {
    pub segments: BTreeMap<Offset, Seen>,
    /// Lengths of producer snapshots, by offset.
    pub snapshots: BTreeMap<Offset, ByteCount>,
    /// Lengths of the partition's other files, by name.
    pub others: BTreeMap<String, ByteCount>,
    /// Bases of the offset indexes that a finished swap brought.
    pub swapped: BTreeSet<Offset>,
}

impl Directory {
    /// Lengths of the `.txnindex` files, by base.
    pub fn txn_indexes(&self) -> BTreeMap<Offset, ByteCount> {
        let segments = self.segments.iter();
        segments.filter_map(|(base, seen)| Some((*base, seen.txn_index_bytes?))).collect()
    }

    /// Returns the base offsets of the segments that had no offset index before recovery.
    pub fn unindexed(&self) -> BTreeSet<Offset> {
        let segments = self.segments.iter().filter(|(_, seen)| seen.index_bytes.is_none());
        segments.map(|(base, _)| *base).filter(|base| !self.swapped.contains(base)).collect()
    }

    /// Removes leftovers, finishes swaps, and returns the remaining files. Each step is idempotent.
    pub fn tidy(
        files: &mut Files<'_>,
        listed: &[Listed],
        report: &mut RecoveryReport,
    ) -> Result<Directory, OpenError> {
        let is_left_over = |name: &str| {
            let suffixes = [Suffix::Deleted, Suffix::Cleaned, Suffix::Swap];
            is_temporary(name) || suffixes.iter().any(|it| name.ends_with(it.as_str()))
        };
        // Avoid listing again if possible: a listing costs a system call for each file.
        if !listed.iter().any(|entry| is_left_over(&entry.name) || is_aliased_index(entry)) {
            let directory = Directory::of(listed);
            return remove_orphans(files, report, &directory, listed).map(|()| directory);
        }
        let cleaned_min = segment_files(listed)
            .filter(|(file, _)| file.suffix == Suffix::Cleaned)
            .map(|(file, _)| file.base)
            .min();
        for (file, entry) in segment_files(listed) {
            let is_leftover = match file.suffix {
                Suffix::None => false,
                Suffix::Deleted | Suffix::Cleaned => true,
                Suffix::Swap => cleaned_min.is_some_and(|min| min <= file.base),
            };
            if is_leftover {
                remove(files, report, &entry.name)?;
            }
        }
        for entry in listed.iter().filter(|entry| is_temporary(&entry.name)) {
            remove(files, report, &entry.name)?;
        }
        if segment_files(listed).any(|(file, entry)| is_stray_swap(listed, file, entry)) {
            remove_stray_swaps(files, report)?;
        }
        let swapped = finish_swaps(files, report)?;
        let listed = files.list()?;
        let directory = Directory { swapped, ..Directory::of(&listed) };
        remove_orphans(files, report, &directory, &listed)?;
        if listed.iter().any(is_aliased_index) {
            copy_aliases(files, report)?;
        }
        Ok(directory)
    }

    fn of(listed: &[Listed]) -> Directory {
        let mut directory = Directory::default();
        for entry in listed.iter().filter(|entry| !entry.is_directory) {
            let Some(file) = SegmentFile::parse(&entry.name) else {
                directory.others.insert(entry.name.clone(), entry.length);
                continue;
            };
            if file.suffix == Suffix::None && file.kind == FileKind::Log {
                let log_bytes = entry.length;
                let modified_ms = entry.modified_ms;
                let seen = Seen { log_bytes, modified_ms, ..Seen::default() };
                directory.segments.insert(file.base, seen);
            }
        }
        for (file, entry) in segment_files(listed) {
            if (file.kind, file.suffix) == (FileKind::Snapshot, Suffix::None) {
                directory.snapshots.insert(file.base, entry.length);
            }
            let seen = directory.segments.get_mut(&file.base);
            let Some(seen) = seen.filter(|_| file.suffix == Suffix::None) else { continue };
            match file.kind {
                FileKind::Log => {}
                FileKind::Index => {
                    seen.index_bytes = Some(entry.length);
                    seen.has_cut_sign = entry.modified_ms == CUT_SIGN_MS;
                }
                FileKind::TimeIndex => seen.time_index_bytes = Some(entry.length),
                FileKind::TxnIndex => seen.txn_index_bytes = Some(entry.length),
                FileKind::Snapshot => seen.has_snapshot = true,
            }
        }
        directory
    }
}

fn segment_files(listed: &[Listed]) -> impl Iterator<Item = (SegmentFile, &Listed)> {
    let files = listed.iter().filter(|entry| !entry.is_directory);
    files.filter_map(|entry| Some((SegmentFile::parse(&entry.name)?, entry)))
}

/// Whether a file is an empty `.log.swap` that would replace or shorten a segment, but lacks the
/// indexes that compaction writes. Such a file is no proof that records are to be deleted.
fn is_stray_swap(listed: &[Listed], file: SegmentFile, entry: &Listed) -> bool {
    let has =
        |kind, suffix| has(listed, &SegmentFile::new(file.base, kind).with(suffix).to_string());
    let is_segment = |it: &SegmentFile| (it.kind, it.suffix) == (FileKind::Log, Suffix::None);
    let first = || segment_files(listed).map(|(it, _)| it).find(is_segment);
    (file.kind, file.suffix, entry.length.0) == (FileKind::Log, Suffix::Swap, 0)
        && first().is_some_and(|it| it.base <= file.base)
        && !has(FileKind::Index, Suffix::Swap)
        && !has(FileKind::TimeIndex, Suffix::Swap)
}

/// Removes the swaps that [`is_stray_swap`] finds. The `.log.swap` goes last: without it, the other
/// files would look like the rest of a half-finished swap.
fn remove_stray_swaps(files: &mut Files<'_>, report: &mut RecoveryReport) -> Result<(), OpenError> {
    let listed = files.list()?;
    for (log, _) in segment_files(&listed).filter(|(file, it)| is_stray_swap(&listed, *file, it)) {
        for kind in [FileKind::TxnIndex, FileKind::Snapshot, FileKind::Log] {
            let name = SegmentFile::new(log.base, kind).with(Suffix::Swap).to_string();
            if has(&listed, &name) {
                remove(files, report, &name)?;
                files.sync_directory()?;
            }
        }
    }
    Ok(())
}

fn remove(files: &mut Files<'_>, report: &mut RecoveryReport, name: &str) -> Result<(), OpenError> {
    files.remove(name)?;
    report.removed.push(name.to_owned());
    Ok(())
}

/// Finishes a compaction that was interrupted after its output was complete: removes the replaced
/// segments and renames the output. Returns the base offsets of the output's offset indexes, which
/// are rebuilt.
fn finish_swaps(
    files: &mut Files<'_>,
    report: &mut RecoveryReport,
) -> Result<BTreeSet<Offset>, OpenError> {
    let listed = files.list()?;
    let swaps: Vec<_> =
        segment_files(&listed).filter(|(file, _)| file.suffix == Suffix::Swap).collect();
    let logs = swaps.iter().filter(|(file, _)| file.kind == FileKind::Log);
    // Each swap has its own range. Kafka merges them, and so deletes the segments between two
    // swaps.
    let mut ranges = Vec::new();
    for (file, entry) in logs {
        ranges.push(file.base..next_of(files, file.base, entry)?);
    }
    if ranges.is_empty() {
        for (file, entry) in swaps {
            let name = file.with(Suffix::None).to_string();
            // A real compaction would have removed the old file by now.
            if entry.length.0 == 0 && has(&listed, &name) {
                remove(files, report, &entry.name)?;
            } else {
                files.rename(&entry.name, &name)?;
            }
        }
        return Ok(BTreeSet::new());
    }
    for (file, entry) in segment_files(&listed) {
        if file.suffix == Suffix::None && ranges.iter().any(|it| it.contains(&file.base)) {
            remove(files, report, &entry.name)?;
        }
    }
    // Without this sync, a power cut could leave the old segments beside the new ones.
    files.sync_directory()?;
    let indexes = swaps.iter().filter(|(file, _)| file.kind == FileKind::Index);
    let indexed = indexes.map(|(file, _)| file.base).collect();
    // The indexes are removed and rebuilt. Kafka keeps them, even if one is incomplete.
    for (file, entry) in swaps {
        match file.kind {
            FileKind::Index | FileKind::TimeIndex => remove(files, report, &entry.name)?,
            FileKind::Log | FileKind::TxnIndex | FileKind::Snapshot => {
                files.rename(&entry.name, &file.with(Suffix::None).to_string())?;
            }
        }
    }
    files.sync_directory()?;
    Ok(indexed)
}

/// The offset after the last batch of a `.log`.
fn next_of(files: &mut Files<'_>, base: Offset, entry: &Listed) -> Result<Offset, OpenError> {
    let file = files.open(&entry.name)?;
    let walk = Walk {
        base,
        interval: ByteCount(u64::MAX),
        checked_from: Position(u64::MAX),
        unsynced_from: Offset::MAX,
        limit: Offset::MAX,
        existing: &IndexBytes::default(),
        from: None,
    };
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
    listed: &[Listed],
) -> Result<(), OpenError> {
    for (file, entry) in segment_files(listed) {
        let is_index =
            matches!(file.kind, FileKind::Index | FileKind::TimeIndex | FileKind::TxnIndex);
        if is_index && !directory.segments.contains_key(&file.base) {
            remove(files, report, &entry.name)?;
        }
    }
    Ok(())
}
