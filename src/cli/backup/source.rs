//! Describes the source, the data directory, at one instant: which bytes of which files belong to
//! the backup.
//!
//! A file is *pinned* by opening it. The descriptor keeps a segment readable even if retention,
//! compaction or a deletion removes or replaces its name. Files beyond the limit of descriptors are
//! opened later, and only if the name still leads to the same file.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::Job;
use super::error::{BackupError, failed};
use super::files;
use super::manifest::FileId;
use super::reuse::KnownPieces;
use super::tiered::TieredPart;
use crate::broker::files::checkpoints::PartitionKey;
use crate::broker::files::founding;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::kraft_snapshot::SnapshotId;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::{id, loss_report, producer_snapshot, properties, root_files, store_files};
use crate::internals::scheduler::{Class, SequentialReader};
use crate::log::recovery::QUARANTINE_SUFFIX;
use crate::ring::limits;
use crate::units::{Offset, Timestamp, TopicId, u64_of, usize_of};

/// The files at the root of the data directory that a backup copies unchanged.
pub const ROOT_NAMES: [&str; 7] = [
    properties::FILE_NAME,
    root_files::BOOTSTRAP,
    loss_report::FILE_NAME,
    founding::FILE_NAME,
    root_files::CUTS,
    root_files::CLUSTER_RETENTION,
    root_files::REMOTE_LOCATION,
];

/// The state that the data directory was in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SourceState {
    /// The directory's server was running, and responded.
    Running,
    /// The server was stopped cleanly.
    Stopped,
    /// The directory needs a recovery. The backup was recovered, and the directory is unchanged.
    Killed,
    /// The directory is a store of the library, which was closed in order.
    ClosedStore,
}

impl SourceState {
    /// The word by which the output names the state.
    pub fn name(self) -> &'static str {
        match self {
            SourceState::Running => "running",
            SourceState::Stopped => "stopped",
            SourceState::Killed => "killed",
            SourceState::ClosedStore => "closed",
        }
    }
}

/// Everything that goes into one backup.
pub struct BackupContents {
    pub state: SourceState,
    pub time: Timestamp,
    pub partitions: Vec<Partition>,
    pub root_files: Vec<SmallFile>,
    /// Set if the source is a running broker of a cluster.
    pub metadata: Option<MetadataSnapshot>,
    /// The folders that have had records, according to a stopped server's checkpoints.
    pub checkpointed: BTreeSet<String>,
}

/// The snapshot that is backed up in place of the metadata log of a running broker of a cluster.
pub struct MetadataSnapshot {
    pub file_name: String,
    pub bytes: Vec<u8>,
}

pub struct Partition {
    pub key: PartitionKey,
    /// The partition's folder in the data directory.
    pub folder: PathBuf,
    /// The owner and mode of that folder.
    pub access: Metadata,
    pub topic_id: Option<TopicId>,
    pub log_start: Offset,
    /// An offset that the log end is known to have reached. A log that ends earlier is damaged.
    pub reached: Offset,
    /// See `Entry::source_end`.
    pub source_end: Option<Offset>,
    /// The end of a running server's log, which in a cluster may be after its high watermark.
    pub stored_end: Offset,
    pub first_dirty: Option<Offset>,
    pub is_compacted: bool,
    /// The segments, oldest first. There is at least one.
    pub segments: Vec<Segment>,
    /// Loss reports, quarantined bytes, metadata snapshots and a store's config, copied as is.
    pub extras: Vec<PinnedFile>,
    pub epochs: Option<SmallFile>,
    /// The producers' state at the first segment, which no replay of the segments can rebuild.
    pub first_snapshot: Option<SmallFile>,
    pub remote: TieredPart,
}

pub struct Segment {
    pub base: Offset,
    /// All offsets in the segment's batches must be below this limit.
    pub limit: Offset,
    /// The number of bytes, from the start of the segment, that belong to the backup.
    pub bytes: u64,
    /// The last of those bytes, which the server sent from memory because the file may lack them.
    pub unwritten: Vec<u8>,
    /// `None` if there are no bytes to read.
    pub file: Option<PinnedFile>,
}

/// One particular file. Another file that later takes its name is never read in its place.
pub struct PinnedFile {
    pub path: PathBuf,
    pub metadata: Metadata,
    descriptor: Option<File>,
}

/// A file whose whole content is held in memory.
pub struct SmallFile {
    pub name: String,
    pub metadata: Metadata,
    pub bytes: Vec<u8>,
}

/// Reads a segment, from its file and its unwritten bytes.
pub struct Reader<'a> {
    pub segment: &'a Segment,
    pub pinned: &'a PinnedFile,
    pub file: File,
    /// This is set while a server uses the device.
    loader: Option<SequentialReader>,
}

impl Partition {
    /// A partition without records, whose log ends at `end`.
    pub fn empty(key: PartitionKey, root: &Path, end: Offset) -> Result<Partition, BackupError> {
        let folder = root.join(folder_name(&key));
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
            first_snapshot: None,
            remote: TieredPart::default(),
        })
    }

    /// The name of the partition's folder.
    pub fn name(&self) -> String {
        folder_name(&self.key)
    }

    /// The topic id in the form that the manifest uses.
    pub fn topic_id_text(&self) -> Option<String> {
        self.topic_id.map(|topic_id| id::encode(topic_id.0))
    }

    /// Replaces the segments by those among `paths` that have offsets from the log start on. Each
    /// one is included at its full length.
    pub fn take_segments(&mut self, paths: &[(Offset, PathBuf)]) -> Result<(), BackupError> {
        let first = paths.iter().rposition(|(base, _)| *base <= self.log_start).unwrap_or(0);
        self.segments.clear();
        for (index, (base, path)) in paths.iter().enumerate().skip(first) {
            let limit = paths.get(index + 1).map_or(Offset::MAX, |(next_base, _)| *next_base);
            let file = PinnedFile::find(path)?;
            let bytes = file.metadata.len();
            self.segments.push(Segment { limit, bytes, file: Some(file), ..Segment::empty(*base) });
        }
        Ok(())
    }

    /// Adds the snapshot at the first segment, which is in `folder`, unless it is damaged.
    pub fn take_first_snapshot(&mut self, folder: &Path) -> Result<(), BackupError> {
        let name = SegmentFile::new(self.segments[0].base, FileKind::Snapshot).to_string();
        let snapshot = SmallFile::read(folder, &name)?;
        self.first_snapshot =
            snapshot.filter(|file| producer_snapshot::decode(&file.bytes).is_ok());
        Ok(())
    }

    /// The files that stand for the records before the first segment.
    pub fn earlier_state(&self) -> impl Iterator<Item = &SmallFile> {
        self.remote.catalog.iter().chain(&self.first_snapshot)
    }

    /// Adds the extras among the `names` in `folder`, and the leader epochs. A metadata snapshot
    /// that ends after `end` is left out.
    pub fn take_others(
        &mut self,
        folder: &Path,
        names: &[String],
        end: Offset,
    ) -> Result<(), BackupError> {
        for name in names {
            let is_extra = [loss_report::FILE_NAME, "quorum-state"].contains(&name.as_str())
                || name == loss_report::REMOTE_FILE_NAME
                || name == store_files::CONFIG_NAME
                || name.ends_with(QUARANTINE_SUFFIX)
                || SnapshotId::parse(name).is_some_and(|snapshot| snapshot.end <= end);
            if is_extra {
                self.extras.push(PinnedFile::find(&folder.join(name))?);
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

    /// Opens the segment. Returns `None` if it has no bytes.
    pub fn reader(&self, job: &Job<'_>) -> Result<Option<Reader<'_>>, BackupError> {
        if self.bytes == 0 {
            return Ok(None);
        }
        let Some(pinned) = &self.file else { return Ok(None) };
        let bytes_in_file = self.bytes - u64_of(self.unwritten.len());
        let scheduler = job.scheduler.get().cloned();
        let loader = scheduler
            .map(|scheduler| SequentialReader::new(scheduler, Class::Ordinary, bytes_in_file));
        Ok(Some(Reader { segment: self, pinned, file: pinned.open()?, loader }))
    }
}

impl PinnedFile {
    /// Notes which file is at `path` now, without opening it.
    fn find(path: &Path) -> Result<PinnedFile, BackupError> {
        let metadata = path.metadata().map_err(|error| unreadable(path, error))?;
        if !metadata.is_file() {
            return Err(failed("read", path)(io::Error::other("it is no regular file")));
        }
        Ok(PinnedFile { path: path.to_owned(), metadata, descriptor: None })
    }

    pub fn id(&self) -> FileId {
        FileId::of(&self.metadata)
    }

    /// Returns a new descriptor. Without a pinned descriptor, the file is looked up under its own
    /// name and under the name that a segment has shortly before its deletion.
    pub fn open(&self) -> Result<File, BackupError> {
        if let Some(descriptor) = &self.descriptor {
            return descriptor.try_clone().map_err(failed("read", &self.path));
        }

        let mut deleted_path = self.path.clone().into_os_string();
        deleted_path.push(Suffix::Deleted.as_str());
        for path in [self.path.as_path(), Path::new(&deleted_path)] {
            let file = match File::open(path) {
                Ok(file) => file,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(failed("read", path)(error)),
            };
            if file.metadata().is_ok_and(|metadata| FileId::of(&metadata) == self.id()) {
                return Ok(file);
            }
        }
        Err(BackupError::Changed(format!(
            "{} was removed before it could be opened (a higher `ulimit -Hn` helps)",
            self.path.display()
        )))
    }

    /// Closes the descriptor, so that retention can free the file's blocks.
    pub fn close(&mut self) {
        self.descriptor = None;
    }
}

impl SmallFile {
    /// Returns `None` if the folder has no such file.
    pub fn read(folder: &Path, name: &str) -> Result<Option<SmallFile>, BackupError> {
        let path = folder.join(name);
        let Some(metadata) = path.metadata().ok().filter(Metadata::is_file) else {
            return Ok(None);
        };
        let bytes = fs::read(&path).map_err(|error| unreadable(&path, error))?;
        Ok(Some(SmallFile { name: name.to_owned(), metadata, bytes }))
    }

    /// Reads those of the named files that exist.
    pub fn read_all(folder: &Path, names: &[&str]) -> Result<Vec<SmallFile>, BackupError> {
        names.iter().filter_map(|name| SmallFile::read(folder, name).transpose()).collect()
    }

    pub fn write_to(&self, folder: &Path) -> Result<(), BackupError> {
        let path = folder.join(&self.name);
        let mut file = files::create(&path)?;
        file.write_all(&self.bytes).map_err(failed("write", &path))?;
        files::finish_copy(&file, &self.metadata).map_err(failed("write", &path))
    }
}

impl Reader<'_> {
    /// Fills `buffer` with the segment's bytes from position `at` on.
    pub fn read(&self, at: u64, buffer: &mut [u8]) -> Result<(), BackupError> {
        let unwritten = &self.segment.unwritten;
        let unwritten_at = self.segment.bytes - u64_of(unwritten.len());
        let bytes_in_file = usize_of(unwritten_at.saturating_sub(at)).min(buffer.len());
        let (from_file, from_memory) = buffer.split_at_mut(bytes_in_file);

        if let Some(loader) = &self.loader {
            loader.load(&self.file, at..at + u64_of(bytes_in_file));
        }
        self.file.read_exact_at(from_file, at).map_err(failed("read", &self.pinned.path))?;
        let skipped = usize_of(at.saturating_sub(unwritten_at));
        from_memory.copy_from_slice(&unwritten[skipped..skipped + from_memory.len()]);
        Ok(())
    }
}

/// The name of a partition's folder.
pub fn folder_name((topic, partition): &PartitionKey) -> String {
    format!("{topic}-{partition}")
}

/// Returns the base offset and the path of each `.log` file among the sorted `names` of a folder.
pub fn segment_paths(folder: &Path, names: &[String]) -> Vec<(Offset, PathBuf)> {
    let mut paths = Vec::new();
    for name in names {
        if let Some(file) = SegmentFile::parse(name)
            && file.kind == FileKind::Log
            && file.suffix == Suffix::None
        {
            paths.push((file.base, folder.join(name)));
        }
    }
    paths
}

/// Opens as many files as there are descriptors for, beginning with those that no earlier run has
/// copied. Calls `on_progress` after each file.
pub fn pin(
    partitions: &mut [Partition],
    known: &KnownPieces,
    mut on_progress: impl FnMut(),
) -> Result<(), BackupError> {
    let mut new_files = Vec::new();
    let mut copied_files = Vec::new();
    for partition in partitions {
        let name = partition.name();
        new_files.extend(partition.extras.iter_mut());
        for segment in &mut partition.segments {
            if segment.bytes == 0 {
                continue;
            }
            let Some(file) = &mut segment.file else { continue };
            if known.has_end(&name, segment.base, segment.bytes, file.id()) {
                copied_files.push(file);
            } else {
                new_files.push(file);
            }
        }
    }

    let descriptors_max = limits::read().descriptors_for_files();
    for file in new_files.into_iter().chain(copied_files).take(descriptors_max) {
        file.descriptor = Some(file.open()?);
        on_progress();
    }
    Ok(())
}

/// Classifies the error for a file that was just listed. If the file is gone, a server has removed
/// it, and another attempt may succeed. A dangling link is a lasting error.
fn unreadable(path: &Path, error: io::Error) -> BackupError {
    if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() {
        BackupError::Changed(format!("{} was removed", path.display()))
    } else {
        failed("read", path)(error)
    }
}
