//! `uringlog-offsets`: each partition's own copy of its log start and its first dirty offset.
//!
//! A wrong value of either offset removes records, and the *lines* of the checkpoint files identify
//! a partition only by name. The *copy* has a checksum and the topic id, and travels with the
//! folder into a backup and back. It is durable before the checkpoint files are written.
//!
//! So if this server wrote the checkpoint files last, a line that the folder doesn't confirm
//! describes other segments than the folder has. If Kafka or an earlier release wrote them, a line
//! counts unless the folder contradicts it, and is then copied into the folder.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ffi::OsString;
use std::hash::BuildHasher;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::broker::files::checkpoints::{Folder, Lines, PartitionKey, PartitionReport};
use crate::broker::files::checksums::read_small;
use crate::broker::files::directory::{DirectoryError, is_of_topic, replace, sync_directory};
use crate::broker::files::foreign_start::{self, Claim};
use crate::disk::plain::list_directory;
use crate::format::checkpoint::{FIRST_DIRTY, LOG_STARTS, PartitionOffset};
use crate::format::checksums::{COPY_NAME, OffsetCopy};
use crate::format::names::{DirectoryState, FileKind, PartitionDirectory, SegmentFile, Suffix};
use crate::internals::{fs, parallel};
use crate::log::Mismatch;
use crate::logger;
use crate::units::{ByteCount, Offset, TopicId, u64_of, usize_of};

/// The most copies that are written at a time. Each takes two syncs, and one request may move many
/// log starts.
const WRITERS_MAX: usize = 8;

/// The number of locks that all folders share. The opening of a partition waits while a copy with
/// the same lock is being written.
const FOLDER_LOCKS: usize = 64;

/// The state of a folder's copy, as far as this run knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CopyState {
    Durable(OffsetCopy),
    WriteFailed,
}

type CopyStates = HashMap<PartitionKey, CopyState>;

/// The copies of a data directory. All methods block.
#[derive(Debug)]
pub struct OffsetCopies {
    root: PathBuf,
    /// Whether the last run ended with a clean shutdown.
    was_clean: bool,
    /// An open partition without an entry has no copy. This lock is never held across a sync.
    states: Mutex<CopyStates>,
    /// A folder's lock is held while its copy is compared and written. It is taken before `states`.
    folder_locks: [Mutex<()>; FOLDER_LOCKS],
}

/// The offsets that a partition is opened with.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Confirmed {
    /// The first offset that is still readable.
    pub log_start: Option<Offset>,
    /// The first offset that the cleaner has not processed.
    pub first_dirty: Option<Offset>,
    /// The files that were damaged or disagreed with the folder.
    pub mismatches: Vec<Mismatch>,
}

/// The result of comparing a partition's lines with its folder.
struct Comparison {
    confirmed: Confirmed,
    /// The copy that the folder should have.
    copy: OffsetCopy,
    /// Whether the folder has a different copy now.
    needs_write: bool,
}

/// The segments in a folder.
struct Segments {
    /// The base offsets, including those of `.swap` files that a compaction is about to rename.
    bases: BTreeSet<Offset>,
    /// The lengths of the `.log` files, by base offset.
    lengths: BTreeMap<Offset, ByteCount>,
}

impl OffsetCopies {
    pub(super) fn new(root: &Path, was_clean: bool) -> OffsetCopies {
        let folder_locks = std::array::from_fn(|_| Mutex::default());
        OffsetCopies { root: root.to_owned(), was_clean, states: Mutex::default(), folder_locks }
    }

    /// Compares the lines of a partition that is about to be opened with its folder, and updates
    /// the copy if the folder has one.
    ///
    /// A folder gets its first copy later, with the next checkpoint files and in parallel with
    /// other folders. Otherwise, after Kafka or an upgrade, each partition would wait here for the
    /// syncs of all others.
    ///
    /// # Errors
    /// The folder or the copy can't be read.
    pub fn confirm(
        &self,
        key: &PartitionKey,
        topic: TopicId,
        lines: Lines,
    ) -> Result<Confirmed, DirectoryError> {
        let folder = self.folder(key);
        let has_copy = read_copy(&folder)?.is_some();
        if !has_copy {
            if lines.is_empty() {
                return Ok(Confirmed::default());
            }
            // No lock is needed. If the writer of the checkpoint files comes in between, it derives
            // the same offsets from the same lines.
            return confirmed(&folder, topic, lines, self.was_clean);
        }

        let _folder_lock = self.lock_folder(key);
        let comparison = compare(&folder, topic, lines, self.was_clean)?;
        if comparison.needs_write {
            self.store(key, comparison.copy);
        } else {
            self.states().insert(key.clone(), CopyState::Durable(comparison.copy));
        }
        Ok(comparison.confirmed)
    }

    /// Removes the copy of a folder that begins anew or is taken over, because no earlier offset
    /// applies to its records.
    pub fn forget(&self, key: &PartitionKey, topic: TopicId) {
        let _folder_lock = self.lock_folder(key);
        self.store(key, OffsetCopy::none(topic));
    }

    /// Makes the changed copies durable. Returns the partitions that lack their copies afterwards.
    pub(super) fn write_all(&self, reports: &[PartitionReport]) -> Vec<PartitionKey> {
        let mut states = self.states();
        let reported: HashSet<&PartitionKey> = reports.iter().map(|report| &report.key).collect();
        // A partition that is being opened may be in no report yet, so its file counts too.
        let has_copy = |key: &PartitionKey| fs::exists(self.folder(key).join(COPY_NAME));
        states.retain(|key, _| reported.contains(key) || has_copy(key));
        let due: Vec<_> = reports.iter().filter(|report| is_due(&states, report)).collect();
        drop(states);

        let lacking = parallel::map(due.into_iter(), WRITERS_MAX, |report| {
            let is_up_to_date = self.update(report);
            if is_up_to_date { None } else { Some(report.key.clone()) }
        });
        lacking.into_iter().flatten().collect()
    }

    /// Whether the last write of some copy has failed.
    pub fn has_failed_write(&self) -> bool {
        self.states().values().any(|state| *state == CopyState::WriteFailed)
    }

    /// Writes the copy that a report calls for. Returns whether the folder has it afterwards.
    fn update(&self, report: &PartitionReport) -> bool {
        let key = &report.key;
        let _folder_lock = self.lock_folder(key);
        // The partition may have been opened meanwhile.
        if !is_due(&self.states(), report) {
            return true;
        }
        let copy = match report.folder {
            Folder::Open(copy) => Some(copy),
            Folder::Unopened(topic, lines) => self.copy_of_unopened(key, topic, lines),
            Folder::Tiered(_) => None,
        };
        let Some(copy) = copy else { return false };
        self.store(key, copy)
    }

    /// The copy that an unopened partition should have. Returns `None` if its folder is unreadable
    /// or does not belong to the topic.
    fn copy_of_unopened(
        &self,
        key: &PartitionKey,
        topic: TopicId,
        lines: Lines,
    ) -> Option<OffsetCopy> {
        let folder = self.folder(key);
        if !is_of_topic(&folder, topic) {
            return None;
        }
        let comparison = compare(&folder, topic, lines, self.was_clean).ok()?;
        Some(comparison.copy)
    }

    /// Writes a copy, and returns whether that has succeeded. Only the first of consecutive
    /// failures is logged. The caller has locked the folder.
    fn store(&self, key: &PartitionKey, copy: OffsetCopy) -> bool {
        match write_copy(&self.folder(key), copy) {
            Ok(()) => {
                self.states().insert(key.clone(), CopyState::Durable(copy));
                true
            }
            Err(error) => {
                let previous = self.states().insert(key.clone(), CopyState::WriteFailed);
                if previous != Some(CopyState::WriteFailed) {
                    logger::warn!(
                        "{error}; until it can be written the checkpoints count without it"
                    );
                }
                false
            }
        }
    }

    fn lock_folder(&self, key: &PartitionKey) -> MutexGuard<'_, ()> {
        let hash = self.states().hasher().hash_one(key);
        let lock = &self.folder_locks[usize_of(hash % u64_of(FOLDER_LOCKS))];
        lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn folder(&self, (topic, partition): &PartitionKey) -> PathBuf {
        self.root.join(format!("{topic}-{partition}"))
    }

    fn states(&self) -> MutexGuard<'_, CopyStates> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Rebuilds the lines of a checkpoint file from the copies in all folders. `offset_of` picks the
/// offset that the file holds.
pub(super) fn lines(root: &Path, offset_of: fn(&OffsetCopy) -> Offset) -> Vec<PartitionOffset> {
    let line_of = |name: OsString| {
        let directory = PartitionDirectory::parse(name.to_str()?).ok()?;
        let Ok(Some(bytes)) = read_copy(&root.join(name)) else { return None };
        let offset = offset_of(&OffsetCopy::parse(&bytes)?);
        if offset == Offset(0) || directory.state != DirectoryState::Live {
            return None;
        }
        Some(PartitionOffset { topic: directory.topic, partition: directory.partition, offset })
    };
    let Ok(entries) = fs::read_dir(root) else { return Vec::new() };
    entries.flatten().filter_map(|entry| line_of(entry.file_name())).collect()
}

/// The offsets that a starting server would open a folder with. Changes nothing.
pub fn confirmed(
    folder: &Path,
    topic: TopicId,
    lines: Lines,
    was_clean: bool,
) -> Result<Confirmed, DirectoryError> {
    Ok(compare(folder, topic, lines, was_clean)?.confirmed)
}

/// The copy for a folder that no checkpoint file names yet. With `is_cleaned`, all sealed segments
/// count as processed by the cleaner.
pub fn first_copy(
    folder: &Path,
    topic: TopicId,
    log_start: Offset,
    is_cleaned: bool,
) -> Result<OffsetCopy, DirectoryError> {
    let segments = Segments::list(folder)?;
    let first_base = segments.first_base();
    let log_start = (first_base < log_start).then_some(log_start);
    let first_dirty = if is_cleaned { segments.last_base() } else { None };
    Ok(OffsetCopy::new(topic, log_start, first_dirty, first_base, segments.lengths()))
}

/// The base offset of the folder's first segment, or 0 if it has none.
pub(super) fn first_segment(folder: &Path) -> Result<Offset, DirectoryError> {
    Ok(Segments::list(folder)?.first_base())
}

/// Whether the folder may have another copy than the report calls for.
fn is_due(states: &CopyStates, report: &PartitionReport) -> bool {
    match (report.folder, states.get(&report.key)) {
        (Folder::Open(copy), None) => !copy.is_none(),
        (Folder::Open(copy), Some(state)) => *state != CopyState::Durable(copy),
        (Folder::Unopened(..), Some(CopyState::Durable(_))) => false,
        (Folder::Unopened(_, lines) | Folder::Tiered(lines), _) => lines.has_unconfirmed(),
    }
}

/// Compares a partition's lines with the copy and the segments in its folder. Changes nothing.
fn compare(
    folder: &Path,
    topic: TopicId,
    lines: Lines,
    was_clean: bool,
) -> Result<Comparison, DirectoryError> {
    let segments = Segments::list(folder)?;

    // Both of these copies are `None` if the file is damaged. A missing file, or one of another
    // topic, counts as a copy without offsets.
    let empty_copy = OffsetCopy::none(topic);
    let stored_copy = match read_copy(folder)? {
        Some(bytes) => OffsetCopy::parse(&bytes),
        None => Some(empty_copy),
    };
    let topic_copy = stored_copy.map(|copy| if copy.topic == topic { copy } else { empty_copy });

    let is_backed_by_copy = |start: Offset| {
        topic_copy.is_some_and(|copy| segments.fit(&copy) && start <= copy.log_start)
    };
    let corrected_start = match lines.log_start {
        Some(start) if !lines.is_start_confirmed && !is_backed_by_copy(start) => {
            let claim = Claim { start, recovery_point: lines.recovery_point, was_clean };
            foreign_start::refute(folder, &segments.bases, claim)
        }
        _ => None,
    };
    let confirmed = decide(lines, corrected_start, topic_copy, &segments);

    let new_copy = OffsetCopy::new(
        topic,
        confirmed.log_start,
        confirmed.first_dirty,
        segments.first_base(),
        segments.lengths(),
    );
    if let Some(stored_copy) = stored_copy
        && stored_copy.topic == topic
        && stored_copy.log_start == new_copy.log_start
        && stored_copy.first_dirty == new_copy.first_dirty
        && !segments.are_restored(&stored_copy)
    {
        return Ok(Comparison { confirmed, copy: stored_copy, needs_write: false });
    }
    Ok(Comparison { confirmed, copy: new_copy, needs_write: true })
}

/// Chooses the offsets that a partition is opened with.
///
/// `corrected_start` is the folder's own log start, if the folder has refuted an unconfirmed line.
/// `copy` is `None` if the copy is damaged, which leaves only the lines to go by.
fn decide(
    lines: Lines,
    corrected_start: Option<Offset>,
    copy: Option<OffsetCopy>,
    segments: &Segments,
) -> Confirmed {
    const RESTORED: &str = "which the folder does not confirm, as after a restore";
    let mut mismatches = Vec::new();
    let first_base = segments.first_base();

    let mut log_start = match corrected_start {
        Some(start) => (first_base < start).then_some(start),
        None => lines.log_start,
    };
    if let Some(copy) = copy {
        let has_usable_start = segments.fit(&copy) && Offset(0) < copy.log_start;
        let copied_start = has_usable_start.then_some(copy.log_start);
        log_start =
            if lines.is_start_confirmed { copied_start } else { copied_start.max(log_start) };
    } else {
        let finding = "is damaged, and is written anew from the checkpoints".to_owned();
        mismatches.push(Mismatch { file: COPY_NAME.to_owned(), finding });
    }
    let start = log_start.unwrap_or_default().max(first_base);

    let mut first_dirty = lines.first_dirty;
    if let Some(copy) = copy {
        let clean_end =
            if segments.are_restored(&copy) { start } else { copy.first_dirty.max(start) };
        if let Some(line) = lines.first_dirty
            && lines.is_dirty_confirmed
            && clean_end < line
        {
            let finding = format!("has {line}, {RESTORED}; cleaning goes on at {clean_end}");
            mismatches.push(Mismatch { file: FIRST_DIRTY.to_owned(), finding });
            first_dirty = Some(clean_end);
        }
    }

    if let Some(line) = lines.log_start
        && start < line
    {
        let finding = format!("has {line}, {RESTORED}; the log starts at {start}");
        mismatches.push(Mismatch { file: LOG_STARTS.to_owned(), finding });
    }

    // The cleaner never enters the last segment, so a greater first dirty offset is wrong.
    let first_dirty_max = segments.last_base().max(log_start);
    if first_dirty_max < first_dirty {
        first_dirty = None;
    }
    Confirmed { log_start, first_dirty, mismatches }
}

impl Segments {
    fn list(folder: &Path) -> Result<Segments, DirectoryError> {
        let entries = list_directory(folder).map_err(|error| DirectoryError::File {
            path: folder.to_owned(),
            error: io::Error::other(error),
        })?;
        let mut segments = Segments { bases: BTreeSet::new(), lengths: BTreeMap::new() };
        for entry in entries {
            let Some(file) = SegmentFile::parse(&entry.name) else { continue };
            if file.kind != FileKind::Log {
                continue;
            }
            if matches!(file.suffix, Suffix::None | Suffix::Swap) {
                segments.bases.insert(file.base);
            }
            if file.suffix == Suffix::None {
                segments.lengths.insert(file.base, entry.length);
            }
        }
        Ok(segments)
    }

    fn first_base(&self) -> Offset {
        self.bases.first().copied().unwrap_or_default()
    }

    fn last_base(&self) -> Option<Offset> {
        self.bases.last().copied()
    }

    fn lengths(&self) -> impl Iterator<Item = (Offset, ByteCount)> + '_ {
        self.lengths.iter().map(|(base, length)| (*base, *length))
    }

    /// Whether the copy's log start applies to these segments, which it does unless one of them
    /// lies before the copy's first segment.
    fn fit(&self, copy: &OffsetCopy) -> bool {
        self.bases.first().is_none_or(|&first_base| copy.first_segment <= first_base)
    }

    /// Whether records that were gone are back, because a backup was copied over the folder.
    fn are_restored(&self, copy: &OffsetCopy) -> bool {
        !self.fit(copy) || copy.clean_bytes < copy.clean_bytes_of(self.lengths())
    }
}

/// Reads the bytes of a folder's copy, if it has one.
///
/// A copy that the device can't read counts as damaged, and yields no bytes. Any other error, such
/// as the wrong owner after a restore, is returned: the copy may then be intact, and have lower
/// offsets than the lines.
fn read_copy(folder: &Path) -> Result<Option<Vec<u8>>, DirectoryError> {
    let path = folder.join(COPY_NAME);
    match read_small(&path) {
        Ok(bytes) => Ok(bytes),
        Err(error) if error.raw_os_error() == Some(libc::EIO) => Ok(Some(Vec::new())),
        Err(error) => Err(DirectoryError::File { path, error }),
    }
}

/// Makes a copy durable. A copy without offsets has no file. It is no error if the folder has been
/// deleted with its topic.
fn write_copy(folder: &Path, copy: OffsetCopy) -> Result<(), DirectoryError> {
    let path = folder.join(COPY_NAME);
    let result = if copy.is_none() {
        match fs::remove_file(&path) {
            Ok(()) => sync_directory(folder),
            Err(error) => Err(DirectoryError::File { path, error }),
        }
    } else {
        replace(&path, copy.print().as_bytes())
    };
    match result {
        Err(error) if error.is_not_found() => Ok(()),
        result => result,
    }
}
