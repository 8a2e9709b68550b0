//! The data directory of a cluster's member. It is first read without any change, and is taken into
//! use only after the node has registered.
//!
//! The file `cluster-member` says that uringlog has used the directory in a cluster. Apache Kafka
//! ignores files at the root that it does not know.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

use crate::broker::files::checksums::Known;
use crate::broker::files::directory::{
    DataDirectory, DirectoryError, broker_epoch_in, look_into, read_identity, replace,
    subdirectories, write_identity,
};
use crate::broker::files::founding::{self, Founding};
use crate::broker::files::unclean_shutdown;
use crate::disk::lock::{DirectoryLock, LOCK_FILE};
use crate::disk::plain::create_directories;
use crate::format::checksums::CHECKSUMS_NAME;
use crate::format::names::{CLUSTER_METADATA, PartitionDirectory};
use crate::format::properties::{self, DirectoryId, MetaProperties};
use crate::format::{clean_shutdown, durable_points, journal_count, root_files};
use crate::internals::fs;
use crate::replica::admission::{DirectoryFacts, DirectoryKind};
use crate::units::{BrokerId, Timestamp, TopicId};

/// The name of the file `cluster-member`. Only the file's existence counts.
pub const FILE_NAME: &str = root_files::CLUSTER_MEMBER;

/// The content of the file, for whoever opens it.
pub const TEXT: &str = "uringlog has used this directory as a broker of a Kafka cluster.\n";

/// The file that `uringlog backup` leaves in its copy.
pub const BACKUP_MANIFEST_NAME: &str = root_files::BACKUP_MANIFEST;

/// Every release of uringlog leaves at least one of these files in a directory that it has served.
const URINGLOG_FILES: [&str; 4] = [
    unclean_shutdown::FILE_NAME,
    CHECKSUMS_NAME,
    durable_points::FILE_NAME,
    journal_count::FILE_NAME,
];

/// Whether uringlog has used the directory in a cluster.
pub fn is_member(root: &Path) -> bool {
    fs::exists(root.join(FILE_NAME))
}

/// A directory that has been read, and not yet taken into use.
#[derive(Debug)]
pub struct Candidate {
    /// The facts that decide whether the node may join with this directory.
    pub facts: DirectoryFacts,
    /// The id that the directory has, or will get.
    pub id: DirectoryId,
    path: PathBuf,
    node: BrokerId,
    /// `None` if the directory has no lock file, because taking the lock would create that file.
    lock: Option<DirectoryLock>,
}

impl Candidate {
    /// Reads a directory, which need not exist. Changes and creates nothing.
    ///
    /// # Errors
    /// Another process uses the directory, or it can't be read or written.
    pub fn read(path: &Path, node: BrokerId) -> Result<Candidate, DirectoryError> {
        check_writable(path)?;
        let has_lock_file = fs::exists(path.join(LOCK_FILE));
        let lock = if has_lock_file { Some(DirectoryLock::open(path)?) } else { None };
        let facts = read_facts(path, node)?;
        let stored_id = facts.identity.as_ref().and_then(|identity| identity.directory_id);
        let id = stored_id.unwrap_or_else(|| DirectoryId(TopicId::random().0));
        Ok(Candidate { facts, id, path: path.to_owned(), node, lock })
    }

    /// The metadata with which the node has founded its cluster, unless it has registered since.
    ///
    /// # Errors
    /// The founding's file can't be read.
    pub fn founding(&self) -> Result<Option<Founding>, DirectoryError> {
        Founding::of_directory(&self.path)
    }

    /// Replaces the broker epoch in the clean marker. Does nothing unless the last stop has left a
    /// marker with an epoch.
    ///
    /// # Errors
    /// The marker can't be replaced.
    pub fn claim(&self, broker_epoch: i64) -> Result<(), DirectoryError> {
        if self.facts.clean_epoch.is_none_or(|epoch| epoch == clean_shutdown::EPOCH_NONE) {
            return Ok(());
        }
        let text = clean_shutdown::print(broker_epoch);
        replace(&self.path.join(clean_shutdown::FILE_NAME), text.as_bytes())
    }

    /// Takes the directory into use as a member's, after the node has registered. A new directory
    /// gets its `meta.properties`.
    ///
    /// # Errors
    /// A file can't be written, or another process has used the directory meanwhile.
    pub fn open(self, cluster_id: &str, now: Timestamp) -> Result<DataDirectory, DirectoryError> {
        let Candidate { facts, id, path, node, lock } = self;
        let lock = match lock {
            Some(lock) => lock,
            None => lock_unchanged(&path, node, &facts)?,
        };

        if facts.identity.is_none_or(|identity| identity.directory_id.is_none()) {
            let identity = MetaProperties {
                cluster_id: cluster_id.to_owned(),
                node_id: node,
                directory_id: Some(id),
            };
            write_identity(&path.join(properties::FILE_NAME), identity, now)?;
        }
        if !is_member(&path) {
            replace(&path.join(FILE_NAME), TEXT.as_bytes())?;
        }
        let founding = path.join(founding::FILE_NAME);
        if fs::exists(&founding) {
            // The sync in `begin` below makes this removal durable.
            fs::remove_file(&founding)
                .map_err(|error| DirectoryError::File { path: founding.clone(), error })?;
        }
        let directory = DataDirectory::open_locked(&path, lock, node, None, now)?;
        directory.begin()?;
        Ok(directory)
    }
}

/// Creates and locks a directory that was read without its lock, and checks that no other process
/// has changed it meanwhile.
fn lock_unchanged(
    root: &Path,
    node: BrokerId,
    before: &DirectoryFacts,
) -> Result<DirectoryLock, DirectoryError> {
    let failed = |error| DirectoryError::File { path: root.to_owned(), error };
    create_directories(root).map_err(failed)?;
    let lock = DirectoryLock::open(root)?;
    let current = read_facts(root, node)?;
    if current.identity != before.identity || current.kind != before.kind {
        return Err(failed(io::Error::other("it has changed during the start; start again")));
    }
    Ok(lock)
}

/// Checks that the directory can be written or created. A node that can't use its directory must
/// fail before it leaves a registration behind.
fn check_writable(root: &Path) -> Result<(), DirectoryError> {
    let nearest_existing = root.ancestors().find(|path| fs::exists(path)).unwrap_or(Path::new("."));
    let result = if fs::is_dir(nearest_existing) {
        access(nearest_existing, Access::WRITE_OK)
    } else {
        Err(Errno::NOTDIR)
    };
    result.map_err(|error| DirectoryError::File { path: root.to_owned(), error: error.into() })
}

fn read_facts(root: &Path, node: BrokerId) -> Result<DirectoryFacts, DirectoryError> {
    let identity = match Known::load(root).mended_identity(node) {
        Some(bytes) => properties::parse(&bytes).ok(),
        None => read_identity(root)?.map(|(identity, _)| identity),
    };
    let marker = root.join(clean_shutdown::FILE_NAME);
    let clean_epoch = fs::exists(&marker).then(|| broker_epoch_in(&marker));
    Ok(DirectoryFacts { identity, kind: classify(root)?, clean_epoch })
}

/// Tells from a directory's files how it was last used.
fn classify(root: &Path) -> Result<DirectoryKind, DirectoryError> {
    let has_file = |name: &str| fs::exists(root.join(name));
    if has_file(BACKUP_MANIFEST_NAME) {
        return Ok(DirectoryKind::Backup);
    }

    let metadata_log = root.join(format!("{CLUSTER_METADATA}-0"));
    if has_file(FILE_NAME) {
        // An interrupted founding leaves the standalone server's metadata log.
        let is_interrupted = has_file(founding::FILE_NAME) && fs::exists(&metadata_log);
        return Ok(if is_interrupted { DirectoryKind::Standalone } else { DirectoryKind::Member });
    }

    // Apache Kafka writes `quorum-state` before any metadata record. Records without that file
    // therefore come from a standalone uringlog.
    let has_standalone_metadata = !fs::exists(metadata_log.join("quorum-state"))
        && look_into(&metadata_log).is_ok_and(|folder| folder.has_records);
    if has_standalone_metadata || URINGLOG_FILES.into_iter().any(has_file) {
        return Ok(DirectoryKind::Standalone);
    }

    // Any partitions that remain are those of an Apache Kafka broker.
    let names = match subdirectories(root) {
        Ok(names) => names,
        Err(error) if error.is_not_found() => Vec::new(),
        Err(error) => return Err(error),
    };
    let has_partitions = names.iter().any(|name| PartitionDirectory::parse(name).is_ok());
    Ok(if has_partitions { DirectoryKind::Member } else { DirectoryKind::Unused })
}
