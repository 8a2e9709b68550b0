//! The root of the data directory: who owns it, how it was left, what lies in it.
//!
//! Everything at the root is written here, by the control thread: `meta.properties`, the clean
//! marker, the checkpoint files. A file is replaced as a whole (temporary file, sync, rename, sync
//! of the directory), so that a crash leaves the old one or the new one. Nothing is ever deleted
//! but our reserve, and partition directories that were renamed to `-delete`, after their delay.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use rustix::io::Errno;

use crate::broker::files::checkpoints::WrittenReports;
pub use crate::broker::files::checkpoints::{Checkpoints, PartitionKey, PartitionReport};
use crate::broker::files::checksums::{Known, Replacement};
use crate::broker::files::member;
use crate::broker::files::offset_copies::OffsetCopies;
use crate::disk::lock::{DirectoryLock, LOCK_FILE, LockError};
use crate::disk::plain::{broken_link, create_directories, list_directory};
use crate::disk::{DiskError, errors};
use crate::format::checkpoint::{
    self, FIRST_DIRTY, HIGH_WATERMARKS, LOG_STARTS, PartitionOffset, RECOVERY_POINTS,
};
use crate::format::checksums::CHECKSUMS_NAME;
use crate::format::journal_count::KAFKA_GUARD_NAME;
use crate::format::names::{CLUSTER_METADATA, DirectoryState, PartitionDirectory, Unique};
use crate::format::properties::{self, DirectoryId, MetaProperties, MetaPropertiesError};
use crate::format::{clean_shutdown, flipped_bit, id, partition_metadata, root_files};
use crate::internals::fs;
use crate::log::Mismatch;
use crate::log::recovery::has_records;
use crate::logger;
use crate::sorting::DynSort;
use crate::units::{BrokerId, Offset, Timestamp, TopicId};

/// Why the directory can't be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process uses it.
    #[error(transparent)]
    Lock(LockError),
    /// A file or directory in it can't be read or written.
    #[error("{}: {error}{}", .path.display(), remedy(.error))]
    File {
        /// Which one.
        path: PathBuf,
        /// What the system said.
        error: io::Error,
    },
    /// `meta.properties` makes no sense.
    #[error(
        "{}:{line}: {error}; restore the file from a backup. Removing it makes a new cluster id \
         and keeps the data, but clients and tools then see another cluster", .path.display()
    )]
    MetaProperties {
        /// The file.
        path: PathBuf,
        /// Line, counted from 1; the last one when something is missing.
        line: usize,
        /// What is wrong with it.
        error: MetaPropertiesError,
    },
    /// The directory belongs to another broker.
    #[error(
        "{}:{line}: the directory belongs to node.id {found}, this broker has node.id {own}; start \
         it with --set node.id={found} or use another directory", .path.display()
    )]
    Foreign {
        /// `meta.properties`.
        path: PathBuf,
        /// Line, counted from 1.
        line: usize,
        /// Whose it is.
        found: BrokerId,
        /// Who asks.
        own: BrokerId,
    },
    /// A standalone server would take the cluster's partitions for its own.
    #[error(
        "{}: the directory belongs to a broker of a cluster; start it with --join. To serve it \
         standalone, run `uringlog cluster leave` on it",
        .0.display()
    )]
    Member(PathBuf),
    /// A restore is under way, or was interrupted.
    #[error(
        "{}: `uringlog restore` has not finished this directory; wait for it, or run it again",
        .0.display()
    )]
    UnfinishedRestore(PathBuf),
}

impl From<LockError> for DirectoryError {
    fn from(error: LockError) -> DirectoryError {
        match error {
            LockError::File { directory, error } => {
                DirectoryError::File { path: directory.join(LOCK_FILE), error }
            }
            held @ LockError::Held { .. } => DirectoryError::Lock(held),
        }
    }
}

impl DirectoryError {
    /// What the disk said, if the error is the disk's.
    pub fn disk_error(&self) -> Option<DiskError> {
        let DirectoryError::File { error, .. } = self else { return None };
        errors::of_io(error)
    }

    /// Whether what it names isn't there.
    pub fn is_not_found(&self) -> bool {
        let absent = io::ErrorKind::NotFound;
        matches!(self, DirectoryError::File { error, .. } if error.kind() == absent)
    }
}

/// What a system error means for whoever starts the broker.
fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; give this user write permission or choose another directory with --dir"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            "; mount it read-write or choose another directory with --dir"
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free some space or choose another directory with --dir"
        }
        _ if error.raw_os_error() == Some(Errno::IO.raw_os_error()) => {
            "; the disk or its file system has failed: see dmesg, and mount it again"
        }
        _ => "",
    }
}

/// A directory of a partition in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionFolder {
    /// What its `partition.metadata` says; `None` when it can't be read.
    pub topic_id: Option<TopicId>,
    /// Whether it has more than a kill in the middle of its creation leaves.
    pub has_records: bool,
}

/// All directories of partitions in use.
pub type FoundPartitions = BTreeMap<PartitionKey, PartitionFolder>;

/// The data directory, held by this process until it is dropped.
#[derive(Debug)]
pub struct DataDirectory {
    /// Held from reading the state that goes into the checkpoint files until they are written.
    pub(crate) checkpointing: Mutex<()>,
    /// What the partitions' folders say of their lines in those files.
    pub(crate) copies: OffsetCopies,
    written: WrittenReports,
    /// Mismatches in files at the root, kept until a log takes them over for monitoring.
    mismatches: Mutex<Vec<Mismatch>>,
    path: PathBuf,
    /// Who owns the directory.
    pub identity: MetaProperties,
    /// Whether the last run ended in order, so that nothing needs recovery.
    pub was_clean: bool,
    /// Kafka's controller takes a stop for a crash when this isn't the last registration's epoch.
    broker_epoch: i64,
    _lock: DirectoryLock,
}

impl DataDirectory {
    /// Takes the directory for a standalone server, making it when it isn't there. A new one gets
    /// `cluster_id`.
    ///
    /// # Errors
    /// Which file, why, and what to do.
    pub fn open(
        path: &Path,
        node: BrokerId,
        cluster_id: Option<&str>,
        now: Timestamp,
    ) -> Result<Self, DirectoryError> {
        create_directories(path)
            .map_err(|error| DirectoryError::File { path: path.to_owned(), error })?;
        let lock = DirectoryLock::open(path)?;
        if member::is_member(path) {
            return Err(DirectoryError::Member(path.to_owned()));
        }
        DataDirectory::open_locked(path, lock, node, cluster_id, now)
    }

    /// Opens a directory that the caller has locked, even if a cluster's member has used it.
    pub fn open_locked(
        path: &Path,
        lock: DirectoryLock,
        node: BrokerId,
        cluster_id: Option<&str>,
        now: Timestamp,
    ) -> Result<Self, DirectoryError> {
        let mended = Known::load(path).mend_identity(node)?;
        let identity = identity(path, node, cluster_id, now)?;
        if let Some(wanted) = cluster_id.filter(|it| *it != identity.cluster_id) {
            let own = &identity.cluster_id;
            logger::warn!("the data directory keeps its cluster id {own:?}, not {wanted:?}");
        }
        crate::disk::reserve::release_if_short(path);
        let marker = path.join(clean_shutdown::FILE_NAME);
        let was_clean = fs::exists(&marker);
        let epoch = fs::read(marker).ok().and_then(|bytes| clean_shutdown::parse(&bytes));
        let broker_epoch = epoch.unwrap_or(clean_shutdown::EPOCH_NONE);
        let path = path.to_owned();
        let directory = DataDirectory {
            checkpointing: Default::default(),
            copies: OffsetCopies::new(&path, was_clean),
            written: WrittenReports::default(),
            mismatches: Mutex::default(),
            path,
            identity,
            was_clean,
            broker_epoch,
            _lock: lock,
        };
        mended.into_iter().for_each(|it| directory.note_mismatch(it));
        Ok(directory)
    }

    /// From here on until [`DataDirectory::mark_clean`] a stop counts as a crash.
    ///
    /// # Errors
    /// When the marker can't be taken away.
    pub fn begin(&self) -> Result<(), DirectoryError> {
        let marker = self.path.join(clean_shutdown::FILE_NAME);
        match fs::remove_file(&marker) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(DirectoryError::File { path: marker, error }),
        }
        sync_directory(&self.path)
    }

    /// Keeps nothing of the directory but its lock.
    pub fn into_lock(self) -> DirectoryLock {
        let DataDirectory { _lock: lock, .. } = self;
        lock
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory's own id, which partition records carry.
    ///
    /// # Panics
    /// Never: a directory that has none gets one when it is opened.
    pub fn id(&self) -> DirectoryId {
        self.identity.directory_id.expect("it was made when the directory was opened")
    }

    /// Reads the checkpoint files.
    pub fn checkpoints(&self) -> Checkpoints {
        let known = Known::load(&self.path);
        if known.is_damaged {
            let finding = "is damaged, so the checkpoints count unchecked this time".to_owned();
            self.note_mismatch(Mismatch { file: CHECKSUMS_NAME.to_owned(), finding });
        }
        let (recovery_points, _) = self.read_checkpoint(&known, RECOVERY_POINTS);
        let (log_starts, are_starts_confirmed) = self.read_checkpoint(&known, LOG_STARTS);
        let (first_dirty, is_dirty_confirmed) = self.read_checkpoint(&known, FIRST_DIRTY);
        Checkpoints {
            recovery_points,
            log_starts,
            first_dirty,
            high_watermarks: None,
            are_starts_confirmed,
            is_dirty_confirmed,
            lacking_copies: known.lacking().map(str::to_owned).collect(),
        }
    }

    /// Reads `replication-offset-checkpoint`. If that fails, replicas show nothing until their
    /// leaders have answered.
    pub fn high_watermarks(&self) -> HashMap<PartitionKey, Offset> {
        self.read_checkpoint(&Known::load(&self.path), HIGH_WATERMARKS).0
    }

    /// The damaged files at the root that no log has been told of.
    pub(crate) fn take_mismatches(&self) -> Vec<Mismatch> {
        std::mem::take(&mut self.mismatches.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn note_mismatch(&self, mismatch: Mismatch) {
        let mut mismatches = self.mismatches.lock().unwrap_or_else(PoisonError::into_inner);
        if !mismatches.contains(&mismatch) {
            logger::warn!("{} {}", self.path.join(&mismatch.file).display(), mismatch.finding);
            mismatches.push(mismatch);
        }
    }

    /// Lists the partitions in use. What isn't the directory of a partition is named once and left
    /// alone.
    ///
    /// # Errors
    /// When the directory can't be listed.
    pub fn partition_names(&self) -> Result<BTreeSet<PartitionKey>, DirectoryError> {
        let mut found = BTreeSet::new();
        let mut strangers = Vec::new();
        for name in subdirectories(&self.path)? {
            let path = self.path.join(&name);
            match PartitionDirectory::parse(&name) {
                Ok(directory) if directory.state == DirectoryState::Live => {
                    found.insert((directory.topic, directory.partition));
                }
                Ok(directory) if is_deleted(&directory) => {}
                Ok(_) => strangers.push(format!("{path:?} is a copy or a stray partition")),
                Err(_) if name == root_files::LOST_AND_FOUND || name == KAFKA_GUARD_NAME => {}
                Err(_) if name == root_files::REMOTE_GUARD => {}
                Err(error) => {
                    strangers
                        .push(format!("{path:?} is not the directory of a partition ({error})"));
                }
            }
        }
        warn_left_alone(&strangers);
        Ok(found)
    }

    /// The directory of the metadata log, if there is one.
    ///
    /// # Errors
    /// When it can't be looked into.
    pub fn metadata_log(&self) -> Result<Option<PartitionFolder>, DirectoryError> {
        match look_into(&self.path.join(format!("{CLUSTER_METADATA}-0"))) {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Writes the four checkpoint files for all partitions of the broker.
    ///
    /// # Errors
    /// The file that could not be replaced; the old one is still there.
    pub fn write_checkpoints(&self, reports: &[PartitionReport]) -> Result<(), DirectoryError> {
        self.written.forget();
        let lacking = self.copies.write_all(reports);
        let file = |name, text| Replacement { name, text, is_confirmed: true };
        let files = [
            // First: a recovery point follows the log start without a sync, and beside an older
            // start it would vouch for records that never reached the device.
            file(LOG_STARTS, print(reports, |report| report.log_start)),
            file(RECOVERY_POINTS, print(reports, |report| Some(report.recovery_point))),
            file(FIRST_DIRTY, print(reports, |report| report.first_dirty)),
        ];
        Known::load(&self.path).announce_lacking(&files, &lacking)?;
        self.replace_checkpoints(&files)?;
        let text = print(reports, |report| Some(report.high_watermark));
        replace(&self.path.join(HIGH_WATERMARKS), text.as_bytes())?;
        self.written.remember(reports);
        Ok(())
    }

    /// Whether the checkpoint files were last written from these reports, without any failure.
    pub(crate) fn has_checkpoints_of(&self, reports: &[PartitionReport]) -> bool {
        self.written.matches(reports) && !self.copies.has_failed_write()
    }

    /// Takes out of the checkpoint files what lies beyond these ends.
    pub(super) fn cut_checkpoints(
        &self,
        ends: &HashMap<PartitionKey, Offset>,
        has_high_watermarks: bool,
    ) -> Result<(), DirectoryError> {
        let mut all = self.checkpoints();
        all.high_watermarks = has_high_watermarks.then(|| self.high_watermarks());
        if ends.iter().filter(|(key, end)| all.cut(key, **end)).count() == 0 {
            return Ok(());
        }
        self.rewrite_checkpoints(all)
    }

    /// Changes the line of a partition whose folder has a copy of this log start.
    pub fn set_log_start(&self, key: &PartitionKey, start: Offset) -> Result<(), DirectoryError> {
        let mut all = self.checkpoints();
        all.log_starts.insert(key.clone(), start);
        self.rewrite_checkpoints(all)
    }

    fn rewrite_checkpoints(&self, all: Checkpoints) -> Result<(), DirectoryError> {
        self.written.forget();
        if let Some(lines) = all.high_watermarks {
            replace(&self.path.join(HIGH_WATERMARKS), print_lines(lines).as_bytes())?;
        }
        // The log starts come last: their file's time vouches for the others.
        let files = [
            (RECOVERY_POINTS, all.recovery_points, false),
            (FIRST_DIRTY, all.first_dirty, all.is_dirty_confirmed),
            (LOG_STARTS, all.log_starts, all.are_starts_confirmed),
        ];
        let files = files.map(|(name, lines, is_confirmed)| Replacement {
            name,
            text: print_lines(lines),
            is_confirmed,
        });
        Known::load(&self.path).announce(&files)?;
        self.replace_checkpoints(&files)
    }

    fn replace_checkpoints(&self, files: &[Replacement]) -> Result<(), DirectoryError> {
        files.iter().try_for_each(|it| replace(&self.path.join(it.name), it.text.as_bytes()))
    }

    pub(super) fn log_starts_written(&self) -> Option<SystemTime> {
        fs::metadata(self.path.join(LOG_STARTS)).and_then(|it| it.modified()).ok()
    }

    /// Says that everything was closed in order: the next start recovers nothing.
    ///
    /// # Errors
    /// When the marker can't be written.
    pub fn mark_clean(&self) -> Result<(), DirectoryError> {
        self.mark_clean_at(self.broker_epoch)
    }

    /// Writes the clean marker with the broker epoch of a member's registration.
    ///
    /// # Errors
    /// When the marker can't be written.
    pub fn mark_clean_at(&self, broker_epoch: i64) -> Result<(), DirectoryError> {
        let marker = self.path.join(clean_shutdown::FILE_NAME);
        replace(&marker, clean_shutdown::print(broker_epoch).as_bytes())
    }

    /// Names of the directories of deleted partitions that await their removal.
    ///
    /// # Errors
    /// When the directory can't be listed.
    pub fn deleted_partitions(&self) -> Result<Vec<String>, DirectoryError> {
        let mut names = subdirectories(&self.path)?;
        names.retain(|name| {
            PartitionDirectory::parse(name).is_ok_and(|directory| is_deleted(&directory))
        });
        Ok(names)
    }

    /// Removes the directory of a deleted partition.
    ///
    /// # Errors
    /// When a file of it can't be removed.
    ///
    /// # Panics
    /// When the name isn't one that [`DataDirectory::deleted_partitions`] returns.
    pub fn remove_deleted(&self, name: &str) -> Result<(), DirectoryError> {
        let directory = PartitionDirectory::parse(name).expect("a name that was listed");
        assert!(is_deleted(&directory));
        let path = self.path.join(name);
        if let Ok(target) = fs::read_link(&path) {
            logger::warn!("{name} is a link, and only the link is removed: {target:?} stays");
        }
        fs::remove_dir_all(&path).map_err(|error| DirectoryError::File { path, error })
    }

    /// Its lines, and whether the folders had copies of them.
    fn read_checkpoint(
        &self,
        known: &Known<'_>,
        name: &str,
    ) -> (HashMap<PartitionKey, Offset>, bool) {
        let path = self.path.join(name);
        let mut is_confirmed = false;
        let entries = match fs::read(&path) {
            Ok(mut bytes) => {
                let verdict = known.check(name, &mut bytes);
                if verdict.is_damaged {
                    let finding = "does not match its checksum, and is rebuilt".to_owned();
                    self.note_mismatch(Mismatch { file: name.to_owned(), finding });
                }
                is_confirmed = verdict.is_confirmed;
                checkpoint::parse_offsets(&bytes).map_err(|error| error.to_string())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error.to_string()),
        };
        let entries = entries.unwrap_or_else(|error| {
            logger::warn!("{}: {error}; it is taken as empty", path.display());
            Vec::new()
        });
        let lines = entries.into_iter().map(|it| ((it.topic, it.partition), it.offset));
        (lines.collect(), is_confirmed)
    }
}

fn print_lines(lines: HashMap<PartitionKey, Offset>) -> String {
    let entry = |((topic, partition), offset)| PartitionOffset { topic, partition, offset };
    checkpoint::print_offsets(&Vec::from_iter(BTreeMap::from_iter(lines).into_iter().map(entry)))
}

fn print(reports: &[PartitionReport], offset: fn(&PartitionReport) -> Option<Offset>) -> String {
    let entry = |report: &PartitionReport| {
        let (topic, partition) = report.key.clone();
        offset(report).map(|offset| PartitionOffset { topic, partition, offset })
    };
    checkpoint::print_offsets(&Vec::from_iter(reports.iter().filter_map(entry)))
}

/// Reads `meta.properties`, or makes it in a directory that has none.
fn identity(
    directory: &Path,
    node: BrokerId,
    cluster_id: Option<&str>,
    now: Timestamp,
) -> Result<MetaProperties, DirectoryError> {
    let path = directory.join(properties::FILE_NAME);
    let Some((identity, bytes)) = read_identity(directory)? else {
        let random = new_identity(node);
        let cluster_id = cluster_id.map_or(random.cluster_id, str::to_owned);
        return write_identity(&path, MetaProperties { cluster_id, ..random }, now);
    };
    if identity.node_id != node {
        let line = line_of(&bytes, "node.id");
        let found = identity.node_id;
        return Err(DirectoryError::Foreign { path, line, found, own: node });
    }
    if identity.directory_id.is_some() {
        return Ok(identity);
    }
    let directory_id = new_identity(node).directory_id;
    write_identity(&path, MetaProperties { directory_id, ..identity }, now)
}

/// What `meta.properties` says, and its bytes; `None` if there is no such file.
pub fn read_identity(
    directory: &Path,
) -> Result<Option<(MetaProperties, Vec<u8>)>, DirectoryError> {
    let path = directory.join(properties::FILE_NAME);
    let bytes = match fs::read(&path).map_err(|error| broken_link(&path).unwrap_or(error)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(DirectoryError::File { path, error }),
    };
    if bytes == properties::UNFINISHED_RESTORE.as_bytes() {
        return Err(DirectoryError::UnfinishedRestore(directory.to_owned()));
    }
    let error = match properties::parse(&bytes) {
        Ok(it) if it.directory_id.is_none() && has_garbled_directory_id(&bytes) => {
            MetaPropertiesError::Missing("directory.id")
        }
        Ok(identity) => return Ok(Some((identity, bytes))),
        Err(error) => error,
    };
    Err(DirectoryError::MetaProperties { line: line_of(&bytes, key_of(&error)), path, error })
}

/// Whether a file that sets no `directory.id` did so before one of its bytes changed. A new id
/// would take the place of the one that the journals have.
fn has_garbled_directory_id(bytes: &[u8]) -> bool {
    const KEY: &[u8] = b"directory.id=";
    let is_commented_out =
        |line: &[u8]| line.strip_prefix(b"#").is_some_and(|it| it.trim_ascii().starts_with(KEY));
    let mut lines = bytes.split(|byte| *byte == b'\n');
    !lines.any(is_commented_out)
        && bytes.windows(KEY.len()).any(|it| flipped_bit::is_within_a_byte(it, KEY))
}

/// Random ids; none of Kafka's reserved ones, which random UUIDs can't be.
fn new_identity(node_id: BrokerId) -> MetaProperties {
    MetaProperties {
        cluster_id: id::encode(TopicId::random().0),
        node_id,
        directory_id: Some(DirectoryId(TopicId::random().0)),
    }
}

pub(super) fn write_identity(
    path: &Path,
    identity: MetaProperties,
    now: Timestamp,
) -> Result<MetaProperties, DirectoryError> {
    replace(path, properties::print(&identity, now).as_bytes())?;
    Ok(identity)
}

/// The key that an error of `meta.properties` is about; empty when it is about none of the lines.
fn key_of(error: &MetaPropertiesError) -> &'static str {
    match error {
        MetaPropertiesError::Version(_) => "version",
        MetaPropertiesError::NodeId(_) => "node.id",
        MetaPropertiesError::DirectoryId(_) | MetaPropertiesError::Reserved => "directory.id",
        MetaPropertiesError::NotText
        | MetaPropertiesError::Escape(_)
        | MetaPropertiesError::Missing(_) => "",
    }
}

/// Number of the last line that sets `key`, which is the one that counts; of the last line when
/// there is none.
fn line_of(bytes: &[u8], key: &str) -> usize {
    let lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').collect();
    let sets = |line: &[u8]| !key.is_empty() && line.trim_ascii().starts_with(key.as_bytes());
    let last = lines.iter().rposition(|line| !line.trim_ascii().is_empty()).unwrap_or(0);
    lines.iter().rposition(|line| sets(line)).unwrap_or(last) + 1
}

/// The directory of a partition, by its files; what is wrong with them comes up when it is opened.
///
/// # Errors
/// When it can't be listed, because it isn't there for example.
pub fn look_into(directory: &Path) -> Result<PartitionFolder, DirectoryError> {
    let failed = |error| DirectoryError::File { path: directory.to_owned(), error };
    // For the system's own words, which a listing doesn't keep.
    fs::read_dir(directory).map_err(|error| failed(broken_link(directory).unwrap_or(error)))?;
    let listed = list_directory(directory).map_err(|error| failed(io::Error::other(error)))?;
    Ok(PartitionFolder { topic_id: topic_id_in(directory), has_records: has_records(&listed) })
}

/// What its `partition.metadata` says, if that can be read.
pub fn topic_id_in(directory: &Path) -> Option<TopicId> {
    partition_metadata::parse(&partition_metadata_in(directory)?).ok()
}

/// Whether that file names this topic, or would without one wrong byte.
pub fn is_of_topic(directory: &Path, topic: TopicId) -> bool {
    partition_metadata_in(directory).is_some_and(|bytes| {
        partition_metadata::is_nearly(&bytes, topic)
            || partition_metadata::parse(&bytes) == Ok(topic)
    })
}

fn partition_metadata_in(directory: &Path) -> Option<Vec<u8>> {
    let path = Some(directory.join(partition_metadata::FILE_NAME)).filter(|it| fs::is_file(it))?;
    fs::read(path).ok()
}

fn is_deleted(directory: &PartitionDirectory) -> bool {
    matches!(directory.state, DirectoryState::Deleted(_))
}

/// The path of a partition's folder in the data directory `root`.
pub fn folder_in(root: &Path, (topic, partition): &PartitionKey) -> PathBuf {
    root.join(format!("{topic}-{partition}"))
}

/// The name that the directory of a deleted partition gets.
pub fn deleted_name(key: &PartitionKey) -> String {
    name_aside(key, DirectoryState::Deleted)
}

/// A name for a partition's directory that no other has.
pub fn name_aside(key: &PartitionKey, state: fn(Unique) -> DirectoryState) -> String {
    let (topic, partition) = key.clone();
    let state = state(Unique(u128::from_be_bytes(TopicId::random().0)));
    PartitionDirectory { topic, partition, state }.to_string()
}

/// Names the first of them in the log, and counts the rest.
pub fn warn_left_alone(strangers: &[String]) {
    const NAMED_MAX: usize = 20;
    for stranger in strangers.iter().take(NAMED_MAX) {
        logger::warn!("{stranger}; it is left alone");
    }
    if let more @ 1.. = strangers.len().saturating_sub(NAMED_MAX) {
        logger::warn!("{more} more like these are left alone");
    }
}

/// Names of the directories in a directory, and of the links that may lead to one, sorted.
/// A name that isn't UTF-8 is none of ours.
pub fn subdirectories(path: &Path) -> Result<Vec<String>, DirectoryError> {
    let failed = |error| DirectoryError::File { path: path.to_owned(), error };
    let mut names = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let kind = entry.file_type().map_err(failed)?;
        if (kind.is_dir() || (kind.is_symlink() && !fs::is_file(path.join(entry.file_name()))))
            && let Ok(name) = entry.file_name().into_string()
        {
            names.push(name);
        }
    }
    names.dyn_sort();
    Ok(names)
}

/// Replaces a file as a whole: after a crash there is the old one or the new one.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), DirectoryError> {
    // The usual name is the marker that tells whether somebody else has written the log starts.
    let suffix = if path.ends_with(LOG_STARTS) { ".new" } else { ".tmp" };
    let replaced = fs::replace(path, suffix, bytes);
    replaced.map_err(|error| DirectoryError::File { path: path.to_owned(), error })
}

/// Makes the names in a directory durable.
pub fn sync_directory(path: &Path) -> Result<(), DirectoryError> {
    fs::sync_directory(path).map_err(|error| DirectoryError::File { path: path.to_owned(), error })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::broker::files::checkpoints::Folder;
    use crate::format::checksums::OffsetCopy;
    use crate::format::names::TopicName;
    use crate::units::PartitionId;

    const NOW: Timestamp = Timestamp(1_796_000_000_000);

    fn temporary() -> tempfile::TempDir {
        tempfile::tempdir().expect("a temporary directory")
    }

    fn open(path: &Path) -> Result<DataDirectory, DirectoryError> {
        DataDirectory::open(path, BrokerId(1), None, NOW)
    }

    #[test]
    fn checkpoints_are_current_until_a_change_a_cut_or_a_failed_write() {
        let root = temporary();
        let directory = open(root.path()).expect("opened");
        let named = PartitionDirectory::parse("t-0").expect("a partition's name");
        let key = (named.topic, named.partition);
        let report = |high_watermark| PartitionReport {
            key: key.clone(),
            recovery_point: Offset(5),
            log_start: None,
            first_dirty: None,
            high_watermark,
            folder: Folder::Open(OffsetCopy::none(TopicId([1; 16]))),
        };
        let first = [report(Offset(5))];
        let second = [report(Offset(6))];
        let current = || [&first, &second].map(|it| directory.has_checkpoints_of(it));
        assert_eq!(current(), [false, false]);
        directory.write_checkpoints(&first).expect("written");
        assert_eq!(current(), [true, false]);

        directory.cut_checkpoints(&HashMap::from([(key, Offset(0))]), true).expect("cut");
        assert_eq!(current(), [false, false]);

        directory.write_checkpoints(&first).expect("written");
        fs::create_dir(root.path().join(format!("{HIGH_WATERMARKS}.tmp"))).expect("made");
        assert!(directory.write_checkpoints(&second).is_err());
        assert_eq!(current(), [false, false]);
    }

    fn key(topic: &str, partition: u32) -> PartitionKey {
        (TopicName::new(topic).expect("a legal name"), PartitionId(partition))
    }

    #[test]
    fn the_first_start_names_the_directory_and_the_second_finds_the_names() {
        let root = temporary();
        let path = root.path().join("a/b");
        let first = open(&path).expect("it is made").identity.clone();
        let second = open(&path).expect("it is there");
        assert_eq!(second.identity, first);
        assert_eq!(first.cluster_id.len(), 22);
        assert!(!second.was_clean);
    }

    #[test]
    fn the_clean_marker_counts_once() {
        let root = temporary();
        open(root.path()).expect("new").mark_clean().expect("written");
        assert!(open(root.path()).expect("left in order").was_clean);
        let marker = root.path().join(clean_shutdown::FILE_NAME);
        fs::write(&marker, clean_shutdown::print(12)).expect("as Kafka");
        open(root.path()).expect("left in order").mark_clean().expect("written");
        assert_eq!(fs::read(&marker).expect("there"), clean_shutdown::print(12).as_bytes());
        let third = open(root.path()).expect("nothing has begun");
        third.begin().expect("the marker goes");
        drop(third);
        assert!(!open(root.path()).expect("not marked again").was_clean);
    }

    #[test]
    fn a_damaged_meta_properties_is_named_with_line_and_remedy() {
        let root = temporary();
        let file = root.path().join("meta.properties");
        fs::write(&file, "#\nversion=1\nnode.id=one\ncluster.id=x\n").expect("written");
        let error = open(root.path()).expect_err("node.id is no number").to_string();
        assert!(error.contains("meta.properties:3:"), "{error}");
        assert!(error.contains("restore"), "{error}");
        fs::write(&file, "#\nversion=1\nnode.id=7\ncluster.id=x\n").expect("written");
        let error = open(root.path()).expect_err("another broker's").to_string();
        assert!(error.contains("meta.properties:3:"), "{error}");
        assert!(error.contains("node.id=7"), "{error}");
        assert!(file.exists());
    }

    #[test]
    fn a_directory_without_an_id_gets_one_and_keeps_its_cluster() {
        let root = temporary();
        let file = root.path().join("meta.properties");
        fs::write(&file, "version=1\nnode.id=1\ncluster.id=mine\n").expect("written");
        let identity = open(root.path()).expect("usable").identity.clone();
        assert_eq!(identity.cluster_id, "mine");
        assert_eq!(open(root.path()).expect("again").identity, identity);
        assert!(identity.directory_id.is_some());
    }

    #[test]
    fn checkpoints_come_back_as_written() {
        let root = temporary();
        let directory = open(root.path()).expect("new");
        let report = |topic, log_start| PartitionReport {
            key: key(topic, 3),
            recovery_point: Offset(10),
            log_start,
            first_dirty: log_start.map(|start| start + 2),
            high_watermark: Offset(12),
            folder: Folder::Open(OffsetCopy::none(TopicId([5; 16]))),
        };
        let reports = [report("a", None), report("b-c", Some(Offset(7)))];
        directory.write_checkpoints(&reports).expect("written");
        let checkpoints = directory.checkpoints();
        assert_eq!(checkpoints.recovery_point(&key("a", 3)), Some(Offset(10)));
        assert_eq!(checkpoints.log_start(&key("a", 3)), None);
        assert_eq!(checkpoints.log_start(&key("b-c", 3)), Some(Offset(7)));
        let text = fs::read_to_string(root.path().join(HIGH_WATERMARKS)).expect("written");
        assert_eq!(text, "0\n2\na 3 12\nb-c 3 12\n");
        let text = fs::read_to_string(root.path().join(FIRST_DIRTY)).expect("written");
        assert_eq!(text, "0\n1\nb-c 3 9\n");
        assert_eq!(checkpoints.first_dirty(&key("b-c", 3)), Some(Offset(9)));
    }

    #[test]
    fn recovery_points_are_never_newer_than_log_starts() {
        let root = temporary();
        let directory = open(root.path()).expect("new");
        fs::create_dir(root.path().join(LOG_STARTS)).expect("made");
        directory.write_checkpoints(&[]).expect_err("a folder is in the way");
        assert!(!root.path().join(RECOVERY_POINTS).exists());
    }

    #[test]
    fn an_unreadable_checkpoint_counts_as_empty() {
        let root = temporary();
        let directory = open(root.path()).expect("new");
        fs::write(root.path().join(RECOVERY_POINTS), "garbage").expect("written");
        assert_eq!(directory.checkpoints(), Checkpoints::default());
    }

    #[test]
    fn foreign_entries_are_left_alone() {
        let root = temporary();
        let directory = open(root.path()).expect("new");
        let deleted = format!("gone-0.{}-delete", "0a".repeat(16));
        for name in ["flights-2", "lost+found", "no partition", deleted.as_str()] {
            fs::create_dir(root.path().join(name)).expect("made");
        }
        fs::write(root.path().join("file-0"), "").expect("written");
        let id = TopicId([5; 16]);
        fs::write(root.path().join("flights-2/partition.metadata"), partition_metadata::print(id))
            .expect("written");
        let startup_state =
            crate::broker::files::startup_state::StartupState::of(&directory, &Default::default())
                .expect("listed");
        let found = startup_state.found(directory.path()).clone();
        assert_eq!(
            found,
            [(key("flights", 2), PartitionFolder { topic_id: Some(id), has_records: false })]
                .into()
        );
        assert_eq!(directory.deleted_partitions().expect("listed"), std::slice::from_ref(&deleted));
        directory.remove_deleted(&deleted).expect("removed");
        assert!(directory.deleted_partitions().expect("listed").is_empty());
        assert!(root.path().join("no partition").exists());
    }

    /// A partition is made where there is none, and nowhere else.
    #[test]
    fn only_an_absent_directory_is_not_found() {
        let root = temporary();
        let absent = look_into(&root.path().join("topic-0")).expect_err("nothing is there");
        assert!(absent.is_not_found(), "{absent}");
        let file = root.path().join("topic-1");
        fs::write(&file, "").expect("written");
        let unreadable = look_into(&file).expect_err("a file can't be listed");
        assert!(!unreadable.is_not_found(), "{unreadable}");
    }
}
