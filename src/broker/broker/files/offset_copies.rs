//! `uringlog-offsets`: each partition's own copy of its log start and its first dirty offset.
//!
//! Both offsets remove records, and the checkpoint files have them by name only. The copy has a
//! checksum and the topic id, and travels with the folder into a backup and back. It is durable
//! before the checkpoints are written. So where we wrote those last, a line that the folder doesn't
//! confirm is about other files. Where Kafka or an earlier release wrote them, the lines count
//! unless the folder speaks against them, and are copied into the folders.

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

/// Copies that are written at a time. Each takes two syncs, and one request may move many starts.
const WRITERS_MAX: usize = 8;

/// Folders share so many locks. An opening waits for the write of a copy with the same lock.
const FOLDER_LOCKS: usize = 64;

type Written = HashMap<PartitionKey, Option<OffsetCopy>>;

/// The copies of a data directory. Everything here blocks.
#[derive(Debug)]
pub struct OffsetCopies {
    root: PathBuf,
    /// Whether the last run ended in order.
    was_clean: bool,
    /// What folders are known to have; `None` after a failed write. An open partition that is not
    /// in here has no copy. Never held across a sync.
    written: Mutex<Written>,
    /// One is held while a folder's copy is compared and written. It is taken before `written`.
    folder_locks: [Mutex<()>; FOLDER_LOCKS],
}

/// The offsets that a partition is opened with.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Confirmed {
    /// First offset still readable.
    pub log_start: Option<Offset>,
    /// First offset that the cleaner has not gone over.
    pub first_dirty: Option<Offset>,
    /// What disagreed.
    pub mismatches: Vec<Mismatch>,
}

/// The segments in a folder.
struct Segments {
    /// Also of those that a compaction is about to put in place.
    bases: BTreeSet<Offset>,
    lengths: BTreeMap<Offset, ByteCount>,
}

impl OffsetCopies {
    pub(super) fn new(root: &Path, was_clean: bool) -> OffsetCopies {
        let folder_locks = std::array::from_fn(|_| Mutex::default());
        OffsetCopies { root: root.to_owned(), was_clean, written: Mutex::default(), folder_locks }
    }

    /// Compares the lines of a partition that is about to be opened with its folder, and brings the
    /// copy up to date if there is one. A first copy comes with the next checkpoints, many at a
    /// time: after Kafka or an upgrade each partition would wait here for the syncs of all others.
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
        let has_copy = read(&folder)?.is_some();
        if lines.is_empty() && !has_copy {
            return Ok(Confirmed::default());
        }
        // The checkpoints' writer, if it comes in between, makes the same copy of the same lines.
        let _alone = has_copy.then(|| self.lock_folder(key));
        let (confirmed, copy, has_changed) = compare(&folder, topic, lines, self.was_clean)?;
        if has_copy && has_changed {
            self.store(key, copy);
        } else if has_copy {
            self.written().insert(key.clone(), Some(copy));
        }
        Ok(confirmed)
    }

    /// A folder begins anew, or is taken over: no earlier offset is about its records.
    pub fn forget(&self, key: &PartitionKey, topic: TopicId) {
        let _alone = self.lock_folder(key);
        self.store(key, OffsetCopy::none(topic));
    }

    /// Makes the copies durable that have changed. Returns the partitions that lack theirs.
    pub(super) fn write_all(&self, reports: &[PartitionReport]) -> Vec<PartitionKey> {
        let mut written = self.written();
        let keys: HashSet<&PartitionKey> = reports.iter().map(|it| &it.key).collect();
        // A partition that is being opened may be in no report yet.
        written.retain(|key, _| keys.contains(key) || fs::exists(self.folder(key).join(COPY_NAME)));
        let due = Vec::from_iter(reports.iter().filter(|it| is_due(&written, it)));
        drop(written);
        let lacking = parallel::map(due.into_iter(), WRITERS_MAX, |report| {
            (!self.update(report)).then(|| report.key.clone())
        });
        lacking.into_iter().flatten().collect()
    }

    /// Whether the last write of some copy has failed.
    pub fn has_failed_write(&self) -> bool {
        self.written().values().any(Option::is_none)
    }

    /// Whether the folder has its copy afterwards.
    fn update(&self, report: &PartitionReport) -> bool {
        let key = &report.key;
        let _alone = self.lock_folder(key);
        // The partition may have been opened meanwhile.
        if !is_due(&self.written(), report) {
            return true;
        }
        let copy = match report.folder {
            Folder::Open(copy) => Some(copy),
            Folder::Unopened(topic, lines) => self.copy_of(key, topic, lines),
            Folder::Tiered(_) => None,
        };
        copy.is_some_and(|it| self.store(key, it))
    }

    /// What the folder of a partition that is not open should have, if it can be told.
    fn copy_of(&self, key: &PartitionKey, topic: TopicId, lines: Lines) -> Option<OffsetCopy> {
        let folder = Some(self.folder(key)).filter(|it| is_of_topic(it, topic))?;
        compare(&folder, topic, lines, self.was_clean).ok().map(|(_, copy, _)| copy)
    }

    /// Writes a copy, keeps the result, and logs the first of a row of failures. The caller has
    /// locked the folder.
    fn store(&self, key: &PartitionKey, copy: OffsetCopy) -> bool {
        let result = write(&self.folder(key), copy);
        let before = self.written().insert(key.clone(), result.is_ok().then_some(copy));
        if let Err(error) = &result
            && before != Some(None)
        {
            logger::warn!("{error}; until it can be written the checkpoints count without it");
        }
        result.is_ok()
    }

    fn lock_folder(&self, key: &PartitionKey) -> MutexGuard<'_, ()> {
        let hash = self.written().hasher().hash_one(key);
        let lock = &self.folder_locks[usize_of(hash % u64_of(FOLDER_LOCKS))];
        lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn folder(&self, (topic, partition): &PartitionKey) -> PathBuf {
        self.root.join(format!("{topic}-{partition}"))
    }

    fn written(&self) -> MutexGuard<'_, Written> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The lines of a checkpoint file, by the copies in all folders.
pub(super) fn lines(root: &Path, offset: fn(&OffsetCopy) -> Offset) -> Vec<PartitionOffset> {
    let line = |name: OsString| {
        let named = PartitionDirectory::parse(name.to_str()?).ok()?;
        let copy = OffsetCopy::parse(&read(&root.join(name)).ok()??)?;
        let PartitionDirectory { topic, partition, state } = named;
        let offset = Some(offset(&copy)).filter(|it| Offset(0) < *it)?;
        (state == DirectoryState::Live).then_some(PartitionOffset { topic, partition, offset })
    };
    fs::read_dir(root)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|it| line(it.file_name()))
        .collect()
}

/// The offsets that a start would open a folder with. Changes nothing.
pub fn confirmed(
    folder: &Path,
    topic: TopicId,
    lines: Lines,
    was_clean: bool,
) -> Result<Confirmed, DirectoryError> {
    Ok(compare(folder, topic, lines, was_clean)?.0)
}

/// The copy for a folder that no checkpoint names yet. With `is_cleaned`, the cleaner counts as
/// having gone over all sealed segments.
pub fn first_copy(
    folder: &Path,
    topic: TopicId,
    log_start: Offset,
    is_cleaned: bool,
) -> Result<OffsetCopy, DirectoryError> {
    let segments = Segments::list(folder)?;
    let log_start = Some(log_start).filter(|start| segments.first() < *start);
    let first_dirty = segments.bases.last().copied().filter(|_| is_cleaned);
    Ok(OffsetCopy::new(topic, log_start, first_dirty, segments.first(), segments.lengths()))
}

/// The base offset of the folder's first segment; 0 if it has none.
pub(super) fn first_segment(folder: &Path) -> Result<Offset, DirectoryError> {
    Ok(Segments::list(folder)?.first())
}

/// Whether the folder may have another copy than the report calls for.
fn is_due(written: &Written, report: &PartitionReport) -> bool {
    match (report.folder, written.get(&report.key)) {
        (Folder::Open(copy), None) => !copy.is_none(),
        (Folder::Open(copy), Some(known)) => Some(copy) != *known,
        (Folder::Unopened(..), Some(Some(_))) => false,
        (Folder::Unopened(_, lines) | Folder::Tiered(lines), _) => lines.has_unconfirmed(),
    }
}

/// The offsets that hold, their copy, and whether that has to be written.
fn compare(
    folder: &Path,
    topic: TopicId,
    lines: Lines,
    was_clean: bool,
) -> Result<(Confirmed, OffsetCopy, bool), DirectoryError> {
    let segments = Segments::list(folder)?;
    let none = OffsetCopy::none(topic);
    let found = read(folder)?.map_or(Some(none), |bytes| OffsetCopy::parse(&bytes));
    let own = found.map(|it| if it.topic == topic { it } else { none });
    let copied = own.filter(|it| segments.fit(it)).map(|it| it.log_start);
    let unconfirmed = lines.log_start.filter(|it| !lines.is_start_confirmed && copied < Some(*it));
    let refuted = unconfirmed.and_then(|start| {
        let claim = Claim { start, recovery_point: lines.recovery_point, was_clean };
        foreign_start::refute(folder, &segments.bases, claim)
    });
    let confirmed = decide(lines, refuted, own, &segments);
    let Confirmed { log_start, first_dirty, .. } = confirmed;
    let copy = OffsetCopy::new(topic, log_start, first_dirty, segments.first(), segments.lengths());
    let says_the_same = |it: &OffsetCopy| {
        (it.topic, it.log_start, it.first_dirty) == (topic, copy.log_start, copy.first_dirty)
            && !segments.are_restored(it)
    };
    let kept = found.filter(says_the_same);
    Ok((confirmed, kept.unwrap_or(copy), kept.is_none()))
}

/// `copy` is `None` when it is damaged: the lines are all there is then. `refuted` is the log start
/// that the folder has in place of an unconfirmed line.
fn decide(
    lines: Lines,
    refuted: Option<Offset>,
    copy: Option<OffsetCopy>,
    segments: &Segments,
) -> Confirmed {
    const RESTORED: &str = "which the folder does not confirm, as after a restore";
    let mut mismatches = Vec::new();
    let mut tell =
        |file: &str, finding| mismatches.push(Mismatch { file: file.to_owned(), finding });
    let mut log_start = lines.log_start;
    let mut first_dirty = lines.first_dirty;
    if let Some(own) = refuted {
        log_start = Some(own).filter(|it| segments.first() < *it);
    }
    if let Some(copy) = copy {
        let copied = Some(copy.log_start).filter(|it| segments.fit(&copy) && Offset(0) < *it);
        log_start = if lines.is_start_confirmed { copied } else { copied.max(log_start) };
        let start = log_start.unwrap_or_default().max(segments.first());
        let clean = if segments.are_restored(&copy) { start } else { copy.first_dirty.max(start) };
        if let Some(line) = first_dirty.filter(|it| lines.is_dirty_confirmed && clean < *it) {
            tell(FIRST_DIRTY, format!("has {line}, {RESTORED}; cleaning goes on at {clean}"));
            first_dirty = Some(clean);
        }
    } else {
        tell(COPY_NAME, "is damaged, and is written anew from the checkpoints".to_owned());
    }
    let start = log_start.unwrap_or_default().max(segments.first());
    if let Some(line) = lines.log_start.filter(|it| start < *it) {
        tell(LOG_STARTS, format!("has {line}, {RESTORED}; the log starts at {start}"));
    }
    // The cleaner never enters the last segment.
    let limit = segments.bases.last().copied().max(log_start);
    Confirmed { log_start, first_dirty: first_dirty.filter(|it| Some(*it) <= limit), mismatches }
}

impl Segments {
    fn list(folder: &Path) -> Result<Segments, DirectoryError> {
        let listed = list_directory(folder).map_err(|error| DirectoryError::File {
            path: folder.to_owned(),
            error: io::Error::other(error),
        })?;
        let mut segments = Segments { bases: BTreeSet::new(), lengths: BTreeMap::new() };
        for entry in listed {
            if let Some(SegmentFile { base, kind: FileKind::Log, suffix }) =
                SegmentFile::parse(&entry.name)
            {
                segments
                    .bases
                    .extend(matches!(suffix, Suffix::None | Suffix::Swap).then_some(base));
                segments.lengths.extend((suffix == Suffix::None).then_some((base, entry.length)));
            }
        }
        Ok(segments)
    }

    fn first(&self) -> Offset {
        self.bases.first().copied().unwrap_or_default()
    }

    fn lengths(&self) -> impl Iterator<Item = (Offset, ByteCount)> + '_ {
        self.lengths.iter().map(|(base, length)| (*base, *length))
    }

    /// Whether the copy's log start is about these segments: none lies before its first.
    fn fit(&self, copy: &OffsetCopy) -> bool {
        self.bases.first().is_none_or(|it| copy.first_segment <= *it)
    }

    /// Whether records that were gone are there again: a backup was copied over the folder.
    fn are_restored(&self, copy: &OffsetCopy) -> bool {
        self.bases.first().is_some_and(|it| *it < copy.first_segment)
            || copy.clean_bytes < copy.clean_bytes_of(self.lengths())
    }
}

/// A copy that the device can't read counts as damaged. After another error, such as a restore with
/// the wrong owner, it may be sound and say less than the lines.
fn read(folder: &Path) -> Result<Option<Vec<u8>>, DirectoryError> {
    let path = folder.join(COPY_NAME);
    match read_small(&path) {
        Err(error) if error.raw_os_error() == Some(libc::EIO) => Ok(Some(Vec::new())),
        read => read.map_err(|error| DirectoryError::File { path, error }),
    }
}

/// Succeeds if it is durable, or its folder is gone with its topic.
fn write(folder: &Path, copy: OffsetCopy) -> Result<(), DirectoryError> {
    let path = folder.join(COPY_NAME);
    let written = match copy.is_none() {
        true => fs::remove_file(&path)
            .map_err(|error| DirectoryError::File { path, error })
            .and_then(|()| sync_directory(folder)),
        false => replace(&path, copy.print().as_bytes()),
    };
    written.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
}
