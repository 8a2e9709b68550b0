//! The root of the data directory: its owner, how the last run ended, and the folders in it.
//!
//! The control thread writes the files at the root through this module: `meta.properties`, the
//! *clean marker* that a clean shutdown leaves, and the checkpoint files. A file is replaced as a
//! whole (temporary file, sync, rename, sync of the directory), so that a crash leaves either the
//! old or the new one. Apart from the marker, only two things are ever deleted: the reserve for a
//! full disk, and partition folders that were renamed to `-delete`, after their delay.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use rustix::io::Errno;

pub use crate::broker::files::checkpoints::{Checkpoints, PartitionKey, PartitionReport};
use crate::broker::files::checkpoints::{Compared, FoundFiles, WrittenReports};
use crate::broker::files::checksums::{Known, Replacement};
use crate::broker::files::member;
use crate::broker::files::offset_copies::OffsetCopies;
use crate::disk::lock::{DirectoryLock, LOCK_FILE, LockError};
use crate::disk::plain::{broken_link, create_directories, list_directory};
use crate::disk::reserve;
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
use crate::units::{BrokerId, ByteCount, Offset, Timestamp, TopicId, u64_of};

/// The folders at the root that are expected although they belong to no partition.
const EXPECTED_FOLDERS: [&str; 3] =
    [root_files::LOST_AND_FOUND, KAFKA_GUARD_NAME, root_files::REMOTE_GUARD];

/// Why the directory can't be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process uses the directory.
    #[error(transparent)]
    Lock(LockError),
    /// A file or folder in the directory can't be read or written.
    #[error("{}: {error}{}", .path.display(), remedy(.path, .error))]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// `meta.properties` is invalid.
    #[error(
        "{}:{line}: {error}; restore the file from a backup. Removing it makes a new cluster id \
         and keeps the data, but clients and tools then see another cluster", .path.display()
    )]
    MetaProperties {
        /// The file.
        path: PathBuf,
        /// The line's number, counted from 1. If a key is missing, this is the last line.
        line: usize,
        /// The fault.
        error: MetaPropertiesError,
    },
    /// The directory belongs to another broker.
    #[error(
        "{}:{line}: the directory belongs to node.id {found}, this broker has node.id {own}; start \
         it with --set node.id={found} or use another directory", .path.display()
    )]
    Foreign {
        /// The path of `meta.properties`.
        path: PathBuf,
        /// The number of the line with `node.id`, counted from 1.
        line: usize,
        /// The node id in the file.
        found: BrokerId,
        /// The node id of this broker.
        own: BrokerId,
    },
    /// The directory belongs to a member of a cluster. A standalone server would take the cluster's
    /// partitions for its own.
    #[error(
        "{}: the directory belongs to a broker of a cluster; start it with --join. To serve it \
         standalone, run `uringlog cluster leave DIR`",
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
            locked @ LockError::Locked { .. } => DirectoryError::Lock(locked),
        }
    }
}

impl DirectoryError {
    /// The disk's error, if a file operation has failed.
    pub fn disk_error(&self) -> Option<DiskError> {
        let DirectoryError::File { error, .. } = self else { return None };
        errors::of_io(error)
    }

    /// Whether the error says that a file or folder does not exist.
    pub fn is_not_found(&self) -> bool {
        let DirectoryError::File { error, .. } = self else { return false };
        error.kind() == io::ErrorKind::NotFound
    }
}

/// The advice for the operator that is appended to a system error's message. It may be empty.
fn remedy(path: &Path, error: &io::Error) -> String {
    let advice = match error.kind() {
        io::ErrorKind::StorageFull if path.ancestors().take(2).any(reserve::lacks_only_inodes) => {
            return format!("; {}", reserve::NO_INODES);
        }
        io::ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid().as_raw();
            return format!(
                "; give this user (uid {user}) write permission or choose another directory with \
                 --dir"
            );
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
    };
    advice.to_owned()
}

/// The facts about the folder of a partition in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionFolder {
    /// The topic id in the folder's `partition.metadata`, or `None` if that file can't be read.
    pub topic_id: Option<TopicId>,
    /// Whether the folder holds more than a kill in the middle of its creation would leave.
    pub has_records: bool,
}

/// The folders of all partitions in use.
pub type FoundPartitions = BTreeMap<PartitionKey, PartitionFolder>;

/// The data directory. This process holds its lock until the value is dropped.
#[derive(Debug)]
pub struct DataDirectory {
    /// A writer of the checkpoint files holds this lock from collecting the offsets until the files
    /// are written.
    pub(crate) checkpointing: Mutex<()>,
    /// The copies that the partitions' folders keep of their lines in the checkpoint files.
    pub(crate) copies: OffsetCopies,
    written: WrittenReports,
    /// The size that the reserve had before this start.
    pub(crate) found_reserve: ByteCount,
    /// Mismatches in files at the root, kept until a log takes them over for monitoring.
    mismatches: Mutex<Vec<Mismatch>>,
    path: PathBuf,
    /// The content of `meta.properties`, which names the directory's owner.
    pub identity: MetaProperties,
    /// Whether the last run ended with a clean shutdown, so that nothing needs recovery.
    pub was_clean: bool,
    /// The broker epoch in the clean marker. Kafka's controller takes a stop for a crash unless
    /// this is the epoch of the last registration.
    pub(crate) broker_epoch: i64,
    pub(super) lock: Arc<DirectoryLock>,
}

/// The content of one checkpoint file.
struct CheckpointFile {
    lines: HashMap<PartitionKey, Offset>,
    /// Whether the partitions' folders had copies of the lines.
    is_confirmed: bool,
}

impl DataDirectory {
    /// Locks and opens the directory for a standalone server. A missing directory is created, and a
    /// new one gets `cluster_id`.
    ///
    /// # Errors
    /// The directory can't be used. The message names the file, the cause and the remedy.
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
        let identity_mismatch = Known::load(path).mend_identity(node)?;
        let identity = read_or_create_identity(path, node, cluster_id, now)?;
        let stored_id = &identity.cluster_id;
        if let Some(given_id) = cluster_id
            && given_id != stored_id
        {
            logger::warn!(
                "the data directory keeps its cluster id {stored_id:?}, not {given_id:?}"
            );
        }
        let found_reserve = reserve::make_room_to_start(path);

        let marker = path.join(clean_shutdown::FILE_NAME);
        let was_clean = fs::exists(&marker);
        let broker_epoch = broker_epoch_in(&marker);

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
            found_reserve,
            lock: Arc::new(lock),
        };
        if let Some(mismatch) = identity_mismatch {
            directory.note_mismatch(mismatch);
        }
        Ok(directory)
    }

    /// Removes the clean marker. Until [`DataDirectory::mark_clean`], a stop counts as a crash.
    ///
    /// # Errors
    /// The marker can't be removed.
    pub fn begin(&self) -> Result<(), DirectoryError> {
        let marker = self.path.join(clean_shutdown::FILE_NAME);
        let was_marked = self
            .lock
            .take_clean_marker()
            .map_err(|error| DirectoryError::File { path: marker, error })?;
        // The callers rely on a sync of the directory, which the marker's removal includes.
        if was_marked { Ok(()) } else { sync_directory(&self.path) }
    }

    /// Keeps nothing of the directory but its lock.
    pub fn into_lock(self) -> DirectoryLock {
        Arc::into_inner(self.lock).expect("only a server shares the lock, and it keeps its root")
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory's own id, which partition records carry.
    ///
    /// # Panics
    /// Never, because a directory without an id gets one when it is opened.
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
        let recovery_points = self.read_checkpoint(&known, RECOVERY_POINTS);
        let log_starts = self.read_checkpoint(&known, LOG_STARTS);
        let first_dirty = self.read_checkpoint(&known, FIRST_DIRTY);
        Checkpoints {
            recovery_points: recovery_points.lines,
            log_starts: log_starts.lines,
            first_dirty: first_dirty.lines,
            high_watermarks: None,
            are_starts_confirmed: log_starts.is_confirmed,
            is_dirty_confirmed: first_dirty.is_confirmed,
            lacking_copies: known.lacking().map(str::to_owned).collect(),
        }
    }

    /// Reads `replication-offset-checkpoint`. If that fails, replicas show no records until their
    /// leaders have responded.
    pub fn high_watermarks(&self) -> HashMap<PartitionKey, Offset> {
        self.read_checkpoint(&Known::load(&self.path), HIGH_WATERMARKS).lines
    }

    /// Takes the reports of damaged files at the root that no log has taken over yet.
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

    /// Lists the partitions in use. Any unexpected folder is named in a warning and left alone.
    ///
    /// # Errors
    /// The directory can't be listed.
    pub fn partition_names(&self) -> Result<BTreeSet<PartitionKey>, DirectoryError> {
        let mut partitions = BTreeSet::new();
        let mut warnings = Vec::new();
        for name in subdirectories(&self.path)? {
            let path = self.path.join(&name);
            match PartitionDirectory::parse(&name) {
                Ok(directory) if directory.state == DirectoryState::Live => {
                    partitions.insert((directory.topic, directory.partition));
                }
                Ok(directory) if is_deleted(&directory) => {}
                Ok(_) => warnings.push(format!("{path:?} is a copy or a stray partition")),
                Err(_) if EXPECTED_FOLDERS.contains(&name.as_str()) => {}
                Err(error) => {
                    let warning = format!("{path:?} is not the directory of a partition ({error})");
                    warnings.push(warning);
                }
            }
        }
        warn_left_alone(&warnings);
        Ok(partitions)
    }

    /// The folder of the metadata log, if there is one.
    ///
    /// # Errors
    /// The folder can't be listed.
    pub fn metadata_log(&self) -> Result<Option<PartitionFolder>, DirectoryError> {
        match look_into(&self.path.join(format!("{CLUSTER_METADATA}-0"))) {
            Ok(folder) => Ok(Some(folder)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Brings the four checkpoint files up to date for all partitions of the broker.
    ///
    /// # Errors
    /// A file can't be replaced. Its old version is still there.
    pub fn write_checkpoints(&self, reports: &[PartitionReport]) -> Result<(), DirectoryError> {
        let found = self.written.forget();
        let lacking_copies = self.copies.write_all(reports);

        let file = |name, text| Replacement { name, text, is_confirmed: true };
        let files = [
            // The log starts come first. A recovery point rises to the log start without a sync, so
            // beside an older log start it would vouch for records that never reached the device.
            file(LOG_STARTS, print_reports(reports, |report| report.log_start)),
            file(RECOVERY_POINTS, print_reports(reports, |report| Some(report.recovery_point))),
            file(FIRST_DIRTY, print_reports(reports, |report| report.first_dirty)),
        ];
        Known::load(&self.path).announce_lacking(&files, &lacking_copies)?;
        self.update_checkpoints(&files, found)?;

        let high_watermarks = print_reports(reports, |report| Some(report.high_watermark));
        self.update_checkpoint(HIGH_WATERMARKS, &high_watermarks, found)?;
        self.written.remember(reports);
        Ok(())
    }

    /// Whether the checkpoint files were last written from these reports, without any failure.
    pub(crate) fn has_checkpoints_of(
        &self,
        reports: &[PartitionReport],
        compared: Compared,
    ) -> bool {
        self.written.matches(reports, compared) && !self.copies.has_failed_write()
    }

    /// Lowers or removes the offsets in the checkpoint files that lie beyond these log ends.
    pub(super) fn cut_checkpoints(
        &self,
        ends: &HashMap<PartitionKey, Offset>,
        has_high_watermarks: bool,
    ) -> Result<(), DirectoryError> {
        let mut checkpoints = self.checkpoints();
        if has_high_watermarks {
            checkpoints.high_watermarks = Some(self.high_watermarks());
        }
        let mut has_changed = false;
        for (key, &end) in ends {
            has_changed |= checkpoints.cut(key, end);
        }
        if !has_changed {
            return Ok(());
        }
        self.rewrite_checkpoints(checkpoints)
    }

    /// Changes a partition's line in the file of log starts. The partition's folder must have a
    /// copy of this log start already.
    pub fn set_log_start(&self, key: &PartitionKey, start: Offset) -> Result<(), DirectoryError> {
        let mut checkpoints = self.checkpoints();
        checkpoints.log_starts.insert(key.clone(), start);
        self.rewrite_checkpoints(checkpoints)
    }

    fn rewrite_checkpoints(&self, checkpoints: Checkpoints) -> Result<(), DirectoryError> {
        let found = self.written.forget();
        if let Some(lines) = checkpoints.high_watermarks {
            self.update_checkpoint(HIGH_WATERMARKS, &print_lines(lines), found)?;
        }

        // The log starts come last, because a later start trusts the other files by the
        // modification time of that one.
        let files = [
            Replacement {
                name: RECOVERY_POINTS,
                text: print_lines(checkpoints.recovery_points),
                is_confirmed: false,
            },
            Replacement {
                name: FIRST_DIRTY,
                text: print_lines(checkpoints.first_dirty),
                is_confirmed: checkpoints.is_dirty_confirmed,
            },
            Replacement {
                name: LOG_STARTS,
                text: print_lines(checkpoints.log_starts),
                is_confirmed: checkpoints.are_starts_confirmed,
            },
        ];
        Known::load(&self.path).announce(&files)?;
        self.update_checkpoints(&files, found)
    }

    fn update_checkpoints(
        &self,
        files: &[Replacement],
        found: FoundFiles,
    ) -> Result<(), DirectoryError> {
        for file in files {
            self.update_checkpoint(file.name, &file.text, found)?;
        }
        Ok(())
    }

    /// Makes `text` the durable content of a file. A file that has this content is not written.
    fn update_checkpoint(
        &self,
        name: &str,
        text: &str,
        found: FoundFiles,
    ) -> Result<(), DirectoryError> {
        let path = self.path.join(name);
        if !has_content(&path, text.as_bytes()) {
            return replace(&path, text.as_bytes());
        }
        if found == FoundFiles::Durable {
            return Ok(());
        }
        let synced = fs::open(&path).and_then(|file| file.sync_all());
        synced.map_err(|error| DirectoryError::File { path, error })?;
        sync_directory(&self.path)
    }

    /// The modification time of the file of log starts.
    pub(super) fn log_starts_written(&self) -> Option<SystemTime> {
        let metadata = fs::metadata(self.path.join(LOG_STARTS)).ok()?;
        metadata.modified().ok()
    }

    /// Writes the clean marker, so that the next start recovers nothing.
    ///
    /// # Errors
    /// The marker can't be written.
    pub fn mark_clean(&self) -> Result<(), DirectoryError> {
        self.mark_clean_at(self.broker_epoch)
    }

    /// Writes the clean marker with the broker epoch of a member's registration.
    ///
    /// # Errors
    /// The marker can't be written.
    pub fn mark_clean_at(&self, broker_epoch: i64) -> Result<(), DirectoryError> {
        let marker = self.path.join(clean_shutdown::FILE_NAME);
        self.lock
            .mark_clean(broker_epoch)
            .map_err(|error| DirectoryError::File { path: marker, error })
    }

    /// The names of the folders of deleted partitions that await their removal.
    ///
    /// # Errors
    /// The directory can't be listed.
    pub fn deleted_partitions(&self) -> Result<Vec<String>, DirectoryError> {
        let mut names = subdirectories(&self.path)?;
        names.retain(|name| {
            PartitionDirectory::parse(name).is_ok_and(|directory| is_deleted(&directory))
        });
        Ok(names)
    }

    /// Removes the folder of a deleted partition.
    ///
    /// # Errors
    /// A file in the folder can't be removed.
    ///
    /// # Panics
    /// If the name isn't one that [`DataDirectory::deleted_partitions`] returns.
    pub fn remove_deleted(&self, name: &str) -> Result<(), DirectoryError> {
        let directory = PartitionDirectory::parse(name).expect("a name that was listed");
        assert!(is_deleted(&directory));
        let path = self.path.join(name);
        if let Ok(target) = fs::read_link(&path) {
            logger::warn!("{name} is a link, and only the link is removed: {target:?} stays");
        }
        fs::remove_dir_all(&path).map_err(|error| DirectoryError::File { path, error })
    }

    /// Reads one checkpoint file. A file that is missing or unusable counts as empty.
    fn read_checkpoint(&self, known: &Known<'_>, name: &str) -> CheckpointFile {
        let path = self.path.join(name);
        let warn_unusable = |error: &dyn Display| {
            logger::warn!("{}: {error}; it is taken as empty", path.display());
        };
        let mut bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    warn_unusable(&error);
                }
                return CheckpointFile { lines: HashMap::new(), is_confirmed: false };
            }
        };

        let provenance = known.check(name, &mut bytes);
        if provenance.is_damaged {
            let finding = "does not match its checksum, and is rebuilt".to_owned();
            self.note_mismatch(Mismatch { file: name.to_owned(), finding });
        }

        let entries = checkpoint::parse_offsets(&bytes).unwrap_or_else(|error| {
            warn_unusable(&error);
            Vec::new()
        });
        let lines = entries.into_iter().map(|entry| ((entry.topic, entry.partition), entry.offset));
        CheckpointFile { lines: lines.collect(), is_confirmed: provenance.is_confirmed }
    }
}

/// The broker epoch in a clean marker, or `EPOCH_NONE` if the marker is missing or unreadable.
pub(super) fn broker_epoch_in(marker: &Path) -> i64 {
    let epoch = fs::read(marker).ok().and_then(|bytes| clean_shutdown::parse(&bytes));
    epoch.unwrap_or(clean_shutdown::EPOCH_NONE)
}

/// The text of a checkpoint file with these lines, sorted by partition.
fn print_lines(lines: HashMap<PartitionKey, Offset>) -> String {
    let sorted_lines: BTreeMap<PartitionKey, Offset> = lines.into_iter().collect();
    let mut entries = Vec::new();
    for ((topic, partition), offset) in sorted_lines {
        entries.push(PartitionOffset { topic, partition, offset });
    }
    checkpoint::print_offsets(&entries)
}

/// The text of a checkpoint file with a line for each report in which `offset_of` finds an offset.
fn print_reports(
    reports: &[PartitionReport],
    offset_of: fn(&PartitionReport) -> Option<Offset>,
) -> String {
    let mut entries = Vec::new();
    for report in reports {
        if let Some(offset) = offset_of(report) {
            let (topic, partition) = report.key.clone();
            entries.push(PartitionOffset { topic, partition, offset });
        }
    }
    checkpoint::print_offsets(&entries)
}

/// Reads `meta.properties`. A missing file is created, and a missing `directory.id` is added.
fn read_or_create_identity(
    directory: &Path,
    node: BrokerId,
    cluster_id: Option<&str>,
    now: Timestamp,
) -> Result<MetaProperties, DirectoryError> {
    let path = directory.join(properties::FILE_NAME);
    let Some((identity, bytes)) = read_identity(directory)? else {
        let mut identity = random_identity(node);
        if let Some(cluster_id) = cluster_id {
            identity.cluster_id = cluster_id.to_owned();
        }
        return write_identity(&path, identity, now);
    };

    if identity.node_id != node {
        let line = line_of(&bytes, "node.id");
        return Err(DirectoryError::Foreign { path, line, found: identity.node_id, own: node });
    }
    if identity.directory_id.is_some() {
        return Ok(identity);
    }
    let directory_id = random_identity(node).directory_id;
    write_identity(&path, MetaProperties { directory_id, ..identity }, now)
}

/// Reads `meta.properties`, and returns both its content and its bytes. Returns `None` if there is
/// no such file.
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
        Ok(identity) if identity.directory_id.is_none() && has_garbled_directory_id(&bytes) => {
            MetaPropertiesError::Missing("directory.id")
        }
        Ok(identity) => return Ok(Some((identity, bytes))),
        Err(error) => error,
    };
    let line = line_of(&bytes, key_of(&error));
    Err(DirectoryError::MetaProperties { path, line, error })
}

/// Whether a file without `directory.id` had that key before one of its bytes changed. Such a file
/// must not get a new id, because the journals carry the old one.
fn has_garbled_directory_id(bytes: &[u8]) -> bool {
    const KEY: &[u8] = b"directory.id=";
    let is_commented_out = |line: &[u8]| {
        line.strip_prefix(b"#").is_some_and(|comment| comment.trim_ascii().starts_with(KEY))
    };
    if bytes.split(|byte| *byte == b'\n').any(is_commented_out) {
        return false;
    }
    bytes.windows(KEY.len()).any(|window| flipped_bit::is_within_a_byte(window, KEY))
}

/// Makes a random cluster id and directory id. A random UUID is never one that Kafka reserves.
fn random_identity(node_id: BrokerId) -> MetaProperties {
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

/// The key of `meta.properties` that an error is about. It is empty if no single key is at fault.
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

/// The number, counted from 1, of the last line that sets `key`, which is the line that counts. If
/// no line sets the key, this is the number of the last line that is not blank.
fn line_of(bytes: &[u8], key: &str) -> usize {
    let lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect();
    let last_with_key =
        lines.iter().rposition(|line| !key.is_empty() && line.starts_with(key.as_bytes()));
    let last_with_text = lines.iter().rposition(|line| !line.is_empty());
    last_with_key.or(last_with_text).unwrap_or(0) + 1
}

/// Describes a partition's folder by its files. Faults in those files are found only when the
/// partition is opened.
///
/// # Errors
/// The folder can't be listed, for example because it doesn't exist.
pub fn look_into(directory: &Path) -> Result<PartitionFolder, DirectoryError> {
    let failed = |error| DirectoryError::File { path: directory.to_owned(), error };
    // This call is made only for the system's error, which `list_directory` does not preserve.
    fs::read_dir(directory).map_err(|error| failed(broken_link(directory).unwrap_or(error)))?;
    let entries = list_directory(directory).map_err(|error| failed(io::Error::other(error)))?;
    Ok(PartitionFolder { topic_id: topic_id_in(directory), has_records: has_records(&entries) })
}

/// The topic id in a folder's `partition.metadata`, if that file can be read.
pub fn topic_id_in(directory: &Path) -> Option<TopicId> {
    let bytes = partition_metadata_in(directory)?;
    partition_metadata::parse(&bytes).ok()
}

/// Whether a folder's `partition.metadata` names this topic. One wrong byte is tolerated.
pub fn is_of_topic(directory: &Path, topic: TopicId) -> bool {
    let Some(bytes) = partition_metadata_in(directory) else { return false };
    partition_metadata::is_nearly(&bytes, topic) || partition_metadata::parse(&bytes) == Ok(topic)
}

fn partition_metadata_in(directory: &Path) -> Option<Vec<u8>> {
    let path = directory.join(partition_metadata::FILE_NAME);
    if !fs::is_file(&path) {
        return None;
    }
    fs::read(path).ok()
}

fn is_deleted(directory: &PartitionDirectory) -> bool {
    matches!(directory.state, DirectoryState::Deleted(_))
}

/// The path of a partition's folder in the data directory `root`.
pub fn folder_in(root: &Path, (topic, partition): &PartitionKey) -> PathBuf {
    root.join(format!("{topic}-{partition}"))
}

/// The name that the folder of a deleted partition gets.
pub fn deleted_name(key: &PartitionKey) -> String {
    name_aside(key, DirectoryState::Deleted)
}

/// A unique name under which a partition's folder is put aside. `state` chooses the name's suffix.
pub fn name_aside(key: &PartitionKey, state: fn(Unique) -> DirectoryState) -> String {
    let (topic, partition) = key.clone();
    let unique = Unique(u128::from_be_bytes(TopicId::random().0));
    PartitionDirectory { topic, partition, state: state(unique) }.to_string()
}

/// Logs the first few warnings about folders that are left alone, and the number of the others.
pub fn warn_left_alone(warnings: &[String]) {
    const LOGGED_MAX: usize = 20;
    for warning in warnings.iter().take(LOGGED_MAX) {
        logger::warn!("{warning}; it is left alone");
    }
    let omitted = warnings.len().saturating_sub(LOGGED_MAX);
    if 0 < omitted {
        logger::warn!("{omitted} more like these are left alone");
    }
}

/// The sorted names of the folders in a directory, and of the links that may lead to a folder.
/// Names that aren't UTF-8 are left out, because this server makes none.
pub fn subdirectories(path: &Path) -> Result<Vec<String>, DirectoryError> {
    let failed = |error| DirectoryError::File { path: path.to_owned(), error };
    let mut names = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let file_type = entry.file_type().map_err(failed)?;
        let may_be_folder = if file_type.is_symlink() {
            !fs::is_file(path.join(entry.file_name()))
        } else {
            file_type.is_dir()
        };
        if may_be_folder && let Ok(name) = entry.file_name().into_string() {
            names.push(name);
        }
    }
    names.dyn_sort();
    Ok(names)
}

/// Replaces a file as a whole, so that a crash leaves either the old or the new one.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), DirectoryError> {
    // The `.tmp` name of the log starts is taken. It is the marker that tells whether another
    // program has written them; see the module `checksums`.
    let suffix = if path.ends_with(LOG_STARTS) { ".new" } else { ".tmp" };
    fs::replace(path, suffix, bytes)
        .map_err(|error| DirectoryError::File { path: path.to_owned(), error })
}

/// Whether `path` is a regular file with these bytes.
fn has_content(path: &Path, bytes: &[u8]) -> bool {
    let Ok(metadata) = fs::symlink_metadata(path) else { return false };
    let has_length = metadata.is_file() && metadata.len() == u64_of(bytes.len());
    has_length && fs::read(path).is_ok_and(|found| found == bytes)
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
        let current = || {
            [&first, &second].map(|reports| directory.has_checkpoints_of(reports, Compared::All))
        };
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
        let points = Arc::new(crate::internals::DurablePoints::load(directory.path()));
        let startup_state = crate::broker::files::startup_state::StartupState::of(
            &directory,
            &Default::default(),
            points,
            crate::log::Durability::Device,
        )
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
