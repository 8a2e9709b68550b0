//! The data directory of a cluster's member: what it says before anything in it is changed, and
//! how it is taken into use.
//!
//! The file `cluster-member` says that uringlog has used the directory in a cluster. Apache Kafka
//! ignores files at the root that it does not know.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

use crate::broker::files::checksums::Known;
use crate::broker::files::directory::{
    DataDirectory, DirectoryError, look_into, read_identity, replace, subdirectories,
    write_identity,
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

/// Name of the file. Only its existence counts.
pub const FILE_NAME: &str = root_files::CLUSTER_MEMBER;

/// The content of the file, for whoever opens it.
pub const TEXT: &str = "uringlog has used this directory as a broker of a Kafka cluster.\n";

/// The file that `uringlog backup` leaves in its copy.
pub const BACKUP_MANIFEST_NAME: &str = root_files::BACKUP_MANIFEST;

/// Every uringlog that has served a directory has left one of these.
const OWN_NAMES: [&str; 4] = [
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
    /// What it says.
    pub facts: DirectoryFacts,
    /// The id that it has, or will get.
    pub id: DirectoryId,
    path: PathBuf,
    node: BrokerId,
    /// Taking the lock of a directory that has no lock file would create one.
    lock: Option<DirectoryLock>,
}

impl Candidate {
    /// Reads a directory, which need not exist. Changes and creates nothing.
    ///
    /// # Errors
    /// Another process uses it, or it can't be read or written.
    pub fn read(path: &Path, node: BrokerId) -> Result<Candidate, DirectoryError> {
        check_writable(path)?;
        let has_lock_file = fs::exists(path.join(LOCK_FILE));
        let lock = has_lock_file.then(|| DirectoryLock::open(path)).transpose()?;
        let facts = facts(path, node)?;
        let id = facts.identity.as_ref().and_then(|it| it.directory_id);
        let id = id.unwrap_or_else(|| DirectoryId(TopicId::random().0));
        Ok(Candidate { facts, id, path: path.to_owned(), node, lock })
    }

    /// What the node has founded its cluster with, if it has not registered since.
    ///
    /// # Errors
    /// The file can't be read.
    pub fn founding(&self) -> Result<Option<Founding>, DirectoryError> {
        Founding::of_directory(&self.path)
    }

    /// Puts an epoch into the clean marker, if the last stop has left one in it.
    ///
    /// # Errors
    /// The marker can't be replaced.
    pub fn claim(&self, broker_epoch: i64) -> Result<(), DirectoryError> {
        if self.facts.clean_epoch.is_none_or(|it| it == clean_shutdown::EPOCH_NONE) {
            return Ok(());
        }
        let text = clean_shutdown::print(broker_epoch);
        replace(&self.path.join(clean_shutdown::FILE_NAME), text.as_bytes())
    }

    /// After the registration: makes it a member's directory, and formats it if it is new.
    ///
    /// # Errors
    /// The file that can't be written; or another process has used the directory meanwhile.
    pub fn open(self, cluster_id: &str, now: Timestamp) -> Result<DataDirectory, DirectoryError> {
        let Candidate { facts, id, path, node, lock } = self;
        let lock = lock.map_or_else(|| lock_unchanged(&path, node, &facts), Ok)?;
        if facts.identity.is_none_or(|it| it.directory_id.is_none()) {
            let cluster_id = cluster_id.to_owned();
            let directory_id = Some(id);
            let identity = MetaProperties { cluster_id, node_id: node, directory_id };
            write_identity(&path.join(properties::FILE_NAME), identity, now)?;
        }
        if !is_member(&path) {
            replace(&path.join(FILE_NAME), TEXT.as_bytes())?;
        }
        let founding = path.join(founding::FILE_NAME);
        if fs::exists(&founding) {
            // The sync that follows covers this.
            fs::remove_file(&founding)
                .map_err(|error| DirectoryError::File { path: founding.clone(), error })?;
        }
        let directory = DataDirectory::open_locked(&path, lock, node, None, now)?;
        directory.begin()?;
        Ok(directory)
    }
}

fn lock_unchanged(
    root: &Path,
    node: BrokerId,
    before: &DirectoryFacts,
) -> Result<DirectoryLock, DirectoryError> {
    let failed = |error| DirectoryError::File { path: root.to_owned(), error };
    create_directories(root).map_err(failed)?;
    let lock = DirectoryLock::open(root)?;
    let now = facts(root, node)?;
    if (&now.identity, now.kind) != (&before.identity, before.kind) {
        return Err(failed(io::Error::other("it has changed during the start; start again")));
    }
    Ok(lock)
}

/// A directory that can't be written must not leave a registration behind.
fn check_writable(root: &Path) -> Result<(), DirectoryError> {
    let nearest = root.ancestors().find(|it| fs::exists(it)).unwrap_or(Path::new("."));
    let allowed = match fs::is_dir(nearest) {
        true => access(nearest, Access::WRITE_OK),
        false => Err(Errno::NOTDIR),
    };
    allowed.map_err(|error| DirectoryError::File { path: root.to_owned(), error: error.into() })
}

fn facts(root: &Path, node: BrokerId) -> Result<DirectoryFacts, DirectoryError> {
    let identity = match Known::load(root).mended_identity(node) {
        Some(bytes) => properties::parse(&bytes).ok(),
        None => read_identity(root)?.map(|(identity, _)| identity),
    };
    let marker = Some(root.join(clean_shutdown::FILE_NAME)).filter(|it| fs::exists(it));
    let epoch = |marker| fs::read(marker).ok().and_then(|bytes| clean_shutdown::parse(&bytes));
    let clean_epoch = marker.map(|it| epoch(it).unwrap_or(clean_shutdown::EPOCH_NONE));
    Ok(DirectoryFacts { identity, kind: kind(root)?, clean_epoch })
}

fn kind(root: &Path) -> Result<DirectoryKind, DirectoryError> {
    let has = |name: &str| fs::exists(root.join(name));
    if has(BACKUP_MANIFEST_NAME) {
        return Ok(DirectoryKind::Backup);
    }
    let metadata = root.join(format!("{CLUSTER_METADATA}-0"));
    if has(FILE_NAME) {
        // An interrupted founding leaves the standalone server's metadata log.
        let is_halfway = has(founding::FILE_NAME) && fs::exists(&metadata);
        return Ok(if is_halfway { DirectoryKind::Standalone } else { DirectoryKind::Member });
    }
    // Apache Kafka notes the quorum's state before it writes a metadata record.
    let has_own_metadata = !fs::exists(metadata.join("quorum-state"))
        && look_into(&metadata).is_ok_and(|it| it.has_records);
    if has_own_metadata || OWN_NAMES.into_iter().any(has) {
        return Ok(DirectoryKind::Standalone);
    }
    let names = match subdirectories(root) {
        Err(error) if error.is_not_found() => Vec::new(),
        listed => listed?,
    };
    let has_partitions = names.iter().any(|name| PartitionDirectory::parse(name).is_ok());
    Ok(if has_partitions { DirectoryKind::Member } else { DirectoryKind::Unused })
}
