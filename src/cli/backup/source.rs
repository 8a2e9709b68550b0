//! The source at one instant: which bytes of which files belong to the backup.
//!
//! An open descriptor keeps a segment readable whatever retention, compaction or a deletion do with
//! its name. Beyond the limit of descriptors a file is opened later, and only if it is still the
//! same one.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::error::{BackupError, failed};
use super::files;
use super::reuse::Known;
use super::tiered::Remote;
use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::founding;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::{id, loss_report, properties, root_files, store};
use crate::log::recovery::QUARANTINE_SUFFIX;
use crate::ring::limits;
use crate::units::{Offset, Timestamp, TopicId, u64_of, usize_of};

/// What a backup takes from the root as it is.
pub const ROOT_NAMES: [&str; 6] = [
    properties::FILE_NAME,
    root_files::BOOTSTRAP,
    loss_report::FILE_NAME,
    founding::FILE_NAME,
    root_files::CLUSTER_RETENTION,
    root_files::REMOTE_LOCATION,
];

/// How the data directory was found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SourceState {
    /// Its server answered.
    Running,
    /// It was stopped cleanly.
    Stopped,
    /// It needs a recovery, which only the backup got.
    Killed,
    /// It is a store of the library, which was closed in order.
    ClosedStore,
}

impl SourceState {
    /// In a word.
    pub fn name(self) -> &'static str {
        match self {
            SourceState::Running => "running",
            SourceState::Stopped => "stopped",
            SourceState::Killed => "killed",
            SourceState::ClosedStore => "closed",
        }
    }
}

pub struct BackupContents {
    pub state: SourceState,
    pub time: Timestamp,
    pub partitions: Vec<Partition>,
    pub root_files: Vec<SmallFile>,
    /// Name and bytes of the snapshot that stands for a running member's metadata log.
    pub metadata: Option<(String, Vec<u8>)>,
    /// The folders that have had records, according to a stopped server's checkpoints.
    pub checkpointed: BTreeSet<String>,
}

pub struct Partition {
    pub key: PartitionKey,
    /// In the data directory.
    pub folder: PathBuf,
    /// Owner and mode of that folder.
    pub access: Metadata,
    pub topic_id: Option<TopicId>,
    pub log_start: Offset,
    /// The log is known to have come so far.
    pub reached: Offset,
    /// See `Entry::source_end`.
    pub source_end: Option<Offset>,
    /// Where a running server's log ends, which in a cluster may be after its high watermark.
    pub stored_end: Offset,
    pub first_dirty: Option<Offset>,
    pub is_compacted: bool,
    /// Oldest first, and at least one.
    pub segments: Vec<Segment>,
    /// Loss reports, quarantined bytes, metadata snapshots and a store's config, copied as is.
    pub extras: Vec<Pinned>,
    pub epochs: Option<SmallFile>,
    pub remote: Remote,
}

pub struct Segment {
    pub base: Offset,
    /// None of its batches reaches this offset.
    pub limit: Offset,
    /// How much of it belongs to the backup.
    pub bytes: u64,
    /// The last of those, which the file may lack.
    pub unwritten: Vec<u8>,
    /// `None` if there are no bytes to read.
    pub file: Option<Pinned>,
}

/// A file, and not what has its name later.
pub struct Pinned {
    pub path: PathBuf,
    pub metadata: Metadata,
    open: Option<File>,
}

/// A file that is read at once.
pub struct SmallFile {
    pub name: String,
    pub metadata: Metadata,
    pub bytes: Vec<u8>,
}

/// Reads a segment, from its file and its unwritten bytes.
pub struct Reader<'a> {
    pub segment: &'a Segment,
    pub pinned: &'a Pinned,
    pub file: File,
}

impl Partition {
    /// A partition without records, whose log ends at `end`.
    pub fn empty(key: PartitionKey, root: &Path, end: Offset) -> Result<Partition, BackupError> {
        let folder = root.join(format!("{}-{}", key.0, key.1));
        let access = folder.metadata().or_else(|_| root.metadata());
        Ok(Partition {
            key,
            folder,
            access: access.map_err(failed("read", root))?,
            topic_id: None,
            log_start: end,
            reached: end,
            source_end: None,
            stored_end: end,
            first_dirty: None,
            is_compacted: false,
            segments: vec![Segment::empty(end)],
            extras: Vec::new(),
            epochs: None,
            remote: Remote::default(),
        })
    }

    /// The name of its folder.
    pub fn name(&self) -> String {
        format!("{}-{}", self.key.0, self.key.1)
    }

    /// As the manifest has it.
    pub fn topic_id_text(&self) -> Option<String> {
        self.topic_id.map(|it| id::encode(it.0))
    }

    /// Takes the segments that have offsets from the log start on, whole.
    pub fn take_segments(&mut self, logs: &[(Offset, PathBuf)]) -> Result<(), BackupError> {
        let first = logs.iter().rposition(|(base, _)| *base <= self.log_start).unwrap_or(0);
        self.segments.clear();
        for (number, (base, path)) in logs.iter().enumerate().skip(first) {
            let limit = logs.get(number + 1).map_or(Offset::MAX, |it| it.0);
            let file = Pinned::find(path)?;
            let bytes = file.metadata.len();
            self.segments.push(Segment { limit, bytes, file: Some(file), ..Segment::empty(*base) });
        }
        Ok(())
    }

    /// Takes the other files among the `names` of a folder; no snapshot from after `end`.
    pub fn take_others(
        &mut self,
        folder: &Path,
        names: &[String],
        end: Offset,
    ) -> Result<(), BackupError> {
        for name in names {
            let is_extra = [loss_report::FILE_NAME, "quorum-state"].contains(&name.as_str())
                || name == loss_report::REMOTE_FILE_NAME
                || name == store::CONFIG_NAME
                || name.ends_with(QUARANTINE_SUFFIX)
                || SnapshotId::parse(name).is_some_and(|it| it.end <= end);
            if is_extra {
                self.extras.push(Pinned::find(&folder.join(name))?);
            }
        }
        self.epochs = SmallFile::read(folder, EPOCHS_NAME)?;
        Ok(())
    }
}

impl Segment {
    pub fn empty(base: Offset) -> Segment {
        Segment { base, limit: base, bytes: 0, unwritten: Vec::new(), file: None }
    }

    /// `None` if it has no bytes.
    pub fn reader(&self) -> Result<Option<Reader<'_>>, BackupError> {
        let Some(pinned) = self.file.as_ref().filter(|_| 0 < self.bytes) else { return Ok(None) };
        Ok(Some(Reader { segment: self, pinned, file: pinned.open()? }))
    }
}

impl Pinned {
    fn find(path: &Path) -> Result<Pinned, BackupError> {
        let metadata = path.metadata().map_err(|error| unreadable(path, error))?;
        if !metadata.is_file() {
            return Err(failed("read", path)(io::Error::other("it is no regular file")));
        }
        Ok(Pinned { path: path.to_owned(), metadata, open: None })
    }

    /// Tells this file from any other: the number of an inode alone is soon given again.
    pub fn origin(&self) -> (u64, u64) {
        origin(&self.metadata)
    }

    pub fn open(&self) -> Result<File, BackupError> {
        if let Some(open) = &self.open {
            return open.try_clone().map_err(failed("read", &self.path));
        }
        let mut deleted = self.path.clone().into_os_string();
        deleted.push(Suffix::Deleted.as_str());
        for path in [self.path.as_path(), Path::new(&deleted)] {
            match File::open(path) {
                Ok(file) if file.metadata().is_ok_and(|it| origin(&it) == self.origin()) => {
                    return Ok(file);
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(failed("read", path)(error));
                }
                _ => {}
            }
        }
        Err(BackupError::Changed(format!(
            "{} was removed before it could be opened (a higher `ulimit -Hn` helps)",
            self.path.display()
        )))
    }

    /// Lets retention have its blocks.
    pub fn close(&mut self) {
        self.open = None;
    }
}

impl SmallFile {
    /// `None` if there is none.
    pub fn read(folder: &Path, name: &str) -> Result<Option<SmallFile>, BackupError> {
        let path = folder.join(name);
        let Some(metadata) = path.metadata().ok().filter(Metadata::is_file) else {
            return Ok(None);
        };
        let bytes = fs::read(&path).map_err(|error| unreadable(&path, error))?;
        Ok(Some(SmallFile { name: name.to_owned(), metadata, bytes }))
    }

    /// Those of these names that are there.
    pub fn read_all(folder: &Path, names: &[&str]) -> Result<Vec<SmallFile>, BackupError> {
        names.iter().filter_map(|name| SmallFile::read(folder, name).transpose()).collect()
    }

    pub fn write_to(&self, folder: &Path) -> Result<(), BackupError> {
        let path = folder.join(&self.name);
        let mut file = files::create(&path)?;
        let written = file.write_all(&self.bytes);
        written.and_then(|()| files::finish(&file, &self.metadata)).map_err(failed("write", &path))
    }
}

impl Reader<'_> {
    /// Fills `buffer` from a position on.
    pub fn read(&self, at: u64, buffer: &mut [u8]) -> Result<(), BackupError> {
        let written = self.segment.bytes - u64_of(self.segment.unwritten.len());
        let in_file = usize_of(written.saturating_sub(at)).min(buffer.len());
        let (front, back) = buffer.split_at_mut(in_file);
        self.file.read_exact_at(front, at).map_err(failed("read", &self.pinned.path))?;
        let skipped = usize_of(at.saturating_sub(written));
        back.copy_from_slice(&self.segment.unwritten[skipped..skipped + back.len()]);
        Ok(())
    }
}

/// The segments among the sorted `names` of a folder.
pub fn logs(folder: &Path, names: &[String]) -> Vec<(Offset, PathBuf)> {
    let log = |name: &String| {
        let is_log = |it: &SegmentFile| (it.kind, it.suffix) == (FileKind::Log, Suffix::None);
        Some((SegmentFile::parse(name).filter(is_log)?.base, folder.join(name)))
    };
    names.iter().filter_map(log).collect()
}

/// Opens as many files as there are descriptors for, those first that no earlier run has copied.
/// Calls `tell` after each.
pub fn pin(
    partitions: &mut [Partition],
    known: &Known,
    mut tell: impl FnMut(),
) -> Result<(), BackupError> {
    let mut new = Vec::new();
    let mut old = Vec::new();
    for partition in partitions {
        let name = partition.name();
        new.extend(partition.extras.iter_mut());
        for Segment { base, bytes, file, .. } in &mut partition.segments {
            let Some(file) = file.as_mut().filter(|_| 0 < *bytes) else { continue };
            let is_copied = known.has_end(&name, *base, *bytes, file.origin());
            if is_copied { &mut old } else { &mut new }.push(file);
        }
    }
    for pinned in new.into_iter().chain(old).take(limits::read().descriptors_for_files()) {
        pinned.open = Some(pinned.open()?);
        tell();
    }
    Ok(())
}

fn origin(metadata: &Metadata) -> (u64, u64) {
    (metadata.ino(), files::nanoseconds(metadata.created()))
}

/// A name that was just listed and is gone was taken by a server; a link to nowhere stays one.
fn unreadable(path: &Path, error: io::Error) -> BackupError {
    match error.kind() == io::ErrorKind::NotFound && !path.is_symlink() {
        true => BackupError::Changed(format!("{} was removed", path.display())),
        false => failed("read", path)(error),
    }
}
