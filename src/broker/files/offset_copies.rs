//! `uringlog-offsets`: each partition's own copy of its log start and its first dirty offset.
//!
//! Both offsets remove records, and the checkpoint files have them by name only. The copy has a
//! checksum and the topic id, and travels with the folder into a backup and back. It is durable
//! before the checkpoints are written. So where we wrote those last, a line that the folder doesn't
//! confirm is about other files. Where Kafka or an earlier release wrote them, the lines count, and
//! are copied into the folders.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io, thread};

use crate::broker::files::checkpoints::{Folder, Lines, PartitionKey, PartitionReport};
use crate::broker::files::checksums::read_small;
use crate::broker::files::directory::{DirectoryError, is_of_topic, replace, sync_directory};
use crate::disk::plain::list_directory;
use crate::format::checkpoint::{FIRST_DIRTY, LOG_STARTS, PartitionOffset};
use crate::format::checksums::{COPY_NAME, OffsetCopy};
use crate::format::names::{DirectoryState, FileKind, PartitionDirectory, SegmentFile, Suffix};
use crate::log::Mismatch;
use crate::units::{ByteCount, Offset, TopicId};

/// Copies that are written at a time. Each takes two syncs, and one request may move many starts.
const WRITERS_MAX: usize = 8;

/// The copies of a data directory. Everything here blocks.
#[derive(Debug)]
pub struct OffsetCopies {
    root: PathBuf,
    /// What folders are known to have; `None` after a failed write. An open partition that is not
    /// in here has no copy. Held while copies are written.
    written: Mutex<HashMap<PartitionKey, Option<OffsetCopy>>>,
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
    pub(super) fn new(root: &Path) -> OffsetCopies {
        OffsetCopies { root: root.to_owned(), written: Mutex::default() }
    }

    /// Compares the lines of a partition that is about to be opened with its folder, and brings the
    /// copy up to date if there is one. A first copy comes with the next checkpoints, many at a
    /// time: after Kafka or an upgrade each partition would wait here for the syncs of all others.
    ///
    /// # Errors
    /// The folder or the copy can't be read.
    pub fn confirm(
        &self,
        (key, topic): (&PartitionKey, TopicId),
        lines: Lines,
    ) -> Result<Confirmed, DirectoryError> {
        let folder = self.folder(key);
        let has_copy = read(&folder)?.is_some();
        if lines.is_empty() && !has_copy {
            return Ok(Confirmed::default());
        }
        // The checkpoints' writer, if it comes in between, makes the same copy of the same lines.
        let (confirmed, copy, is_due) = compare(&folder, topic, lines)?;
        if has_copy {
            let mut written = self.written();
            let result = if is_due { write(&folder, copy) } else { Ok(()) };
            note(&mut written, (key, copy), result);
        }
        Ok(confirmed)
    }

    /// A folder begins anew, or is taken over: no earlier offset is about its records.
    pub fn forget(&self, key: &PartitionKey, topic: TopicId) {
        let (none, mut written) = (OffsetCopy::none(topic), self.written());
        note(&mut written, (key, none), write(&self.folder(key), none));
    }

    /// Makes the copies durable that have changed. Returns the partitions that lack theirs.
    pub(super) fn write_all(&self, reports: &[PartitionReport]) -> Vec<PartitionKey> {
        let mut written = self.written();
        let keys: HashSet<&PartitionKey> = reports.iter().map(|it| &it.key).collect();
        // A partition that is being opened may be in no report yet.
        written.retain(|key, _| keys.contains(key) || self.folder(key).join(COPY_NAME).exists());
        let (mut due, mut lacking) = (Vec::new(), Vec::new());
        for PartitionReport { key, folder, .. } in reports {
            match (*folder, written.get(key)) {
                (Folder::Open(copy), None) if copy.is_none() => {}
                (Folder::Open(copy), Some(Some(known))) if copy == *known => {}
                (Folder::Open(copy), _) => due.push((key, copy)),
                (Folder::Unopened(..), Some(Some(_))) => {}
                (Folder::Unopened(_, lines), _) if !lines.has_unconfirmed() => {}
                (Folder::Unopened(topic, lines), _) => match self.copy_of(key, topic, lines) {
                    Some(copy) => due.push((key, copy)),
                    None => lacking.push(key.clone()),
                },
            }
        }
        for (&(key, copy), result) in due.iter().zip(self.write_in_parallel(&due)) {
            lacking.extend(result.is_err().then(|| key.clone()));
            note(&mut written, (key, copy), result);
        }
        lacking
    }

    /// Whether the last write of some copy has failed.
    pub fn has_failed_write(&self) -> bool {
        self.written().values().any(Option::is_none)
    }

    /// What the folder of a partition that is not open should have, if it can be told.
    fn copy_of(&self, key: &PartitionKey, topic: TopicId, lines: Lines) -> Option<OffsetCopy> {
        let folder = Some(self.folder(key)).filter(|it| is_of_topic(it, topic))?;
        compare(&folder, topic, lines).ok().map(|(_, copy, _)| copy)
    }

    fn write_in_parallel(
        &self,
        due: &[(&PartitionKey, OffsetCopy)],
    ) -> Vec<Result<(), DirectoryError>> {
        let write_share = |share: &[(&PartitionKey, OffsetCopy)]| {
            Vec::from_iter(share.iter().map(|(key, copy)| write(&self.folder(key), *copy)))
        };
        if due.len() <= 1 {
            return write_share(due);
        }
        thread::scope(|scope| {
            let begun = Vec::from_iter(due.chunks(due.len().div_ceil(WRITERS_MAX)).map(|share| {
                (share, thread::Builder::new().spawn_scoped(scope, move || write_share(share)))
            }));
            let ended = begun.into_iter().flat_map(|(share, writer)| match writer {
                Ok(writer) => writer.join().expect("it doesn't panic"),
                Err(_) => write_share(share),
            });
            ended.collect()
        })
    }

    fn folder(&self, (topic, partition): &PartitionKey) -> PathBuf {
        self.root.join(format!("{topic}-{partition}"))
    }

    fn written(&self) -> MutexGuard<'_, HashMap<PartitionKey, Option<OffsetCopy>>> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The lines of a checkpoint file, by the copies in all folders.
pub(super) fn lines(root: &Path, offset: fn(&OffsetCopy) -> Offset) -> Vec<PartitionOffset> {
    let line = |entry: fs::DirEntry| {
        let named = PartitionDirectory::parse(entry.file_name().to_str()?).ok()?;
        let copy = OffsetCopy::parse(&read(&entry.path()).ok()??)?;
        let PartitionDirectory { topic, partition, state } = named;
        let offset = Some(offset(&copy)).filter(|it| Offset(0) < *it)?;
        (state == DirectoryState::Live).then_some(PartitionOffset { topic, partition, offset })
    };
    fs::read_dir(root).into_iter().flatten().flatten().filter_map(line).collect()
}

/// The offsets that hold, their copy, and whether that has to be written.
fn compare(
    folder: &Path,
    topic: TopicId,
    lines: Lines,
) -> Result<(Confirmed, OffsetCopy, bool), DirectoryError> {
    let segments = Segments::list(folder)?;
    let none = OffsetCopy::none(topic);
    let found = read(folder)?.map_or(Some(none), |bytes| OffsetCopy::parse(&bytes));
    let own = found.map(|it| if it.topic == topic { it } else { none });
    let confirmed = decide(lines, own, &segments);
    let offsets = (confirmed.log_start, confirmed.first_dirty);
    let copy = OffsetCopy::new(topic, offsets, segments.first(), segments.lengths());
    let says_the_same = |it: &OffsetCopy| {
        (it.topic, it.log_start, it.first_dirty) == (topic, copy.log_start, copy.first_dirty)
            && !segments.are_restored(it)
    };
    let kept = found.filter(says_the_same);
    Ok((confirmed, kept.unwrap_or(copy), kept.is_none()))
}

/// `copy` is `None` when it is damaged: the lines are all there is then.
fn decide(lines: Lines, copy: Option<OffsetCopy>, segments: &Segments) -> Confirmed {
    const RESTORED: &str = "which the folder does not confirm, as after a restore";
    let mut mismatches = Vec::new();
    let mut tell =
        |file: &str, finding| mismatches.push(Mismatch { file: file.to_owned(), finding });
    let (mut log_start, mut first_dirty) = (lines.log_start, lines.first_dirty);
    if let Some(copy) = copy {
        let is_current = segments.bases.first().is_none_or(|it| copy.first_segment <= *it);
        let copied = Some(copy.log_start).filter(|it| is_current && Offset(0) < *it);
        log_start = if lines.is_start_confirmed { copied } else { copied.max(log_start) };
        let start = log_start.unwrap_or_default().max(segments.first());
        if let Some(line) = lines.log_start.filter(|it| start < *it) {
            tell(LOG_STARTS, format!("has {line}, {RESTORED}; the log starts at {start}"));
        }
        let clean = if segments.are_restored(&copy) { start } else { copy.first_dirty.max(start) };
        if let Some(line) = first_dirty.filter(|it| lines.is_dirty_confirmed && clean < *it) {
            tell(FIRST_DIRTY, format!("has {line}, {RESTORED}; cleaning goes on at {clean}"));
            first_dirty = Some(clean);
        }
    } else {
        tell(COPY_NAME, "is damaged, and is written anew from the checkpoints".to_owned());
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

/// Keeps the result of a write, and logs the first of a row of failures.
fn note(
    written: &mut HashMap<PartitionKey, Option<OffsetCopy>>,
    (key, copy): (&PartitionKey, OffsetCopy),
    result: Result<(), DirectoryError>,
) {
    let before = written.insert(key.clone(), result.is_ok().then_some(copy));
    if let Err(error) = result
        && before != Some(None)
    {
        tracing::warn!("{error}; until it can be written the checkpoints count without it");
    }
}
