//! Finds out what a directory is, from the names in it. Nothing is changed or locked.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::backup;
use crate::format::names::{CLUSTER_METADATA, PartitionDirectory, SegmentFile};
use crate::format::store_files::MARKER_NAME;
use crate::format::{checkpoint, checksums, clean_shutdown, properties, root_files};
use crate::inspect::places::{is_root, named};
use crate::internals::backup::is_backup;

/// The kinds of directory that commands tell apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// The directory is missing or empty.
    Empty,
    /// The directory has files, but no `meta.properties`.
    Foreign,
    /// The folder of one partition.
    Partition,
    /// Apache Kafka has formatted it or run a broker on it, and uringlog has not served it.
    Kafka,
    /// An Apache Kafka controller has run on it, and no broker.
    Controller,
    /// The data directory of a standalone server.
    Standalone,
    /// The directory of a `Store`, through which a program uses the engine as a library.
    Store,
    /// A store that a server has begun to take over.
    UnfinishedTakeover,
    /// A cluster's broker has run on it.
    Member,
    /// A backup that no earlier release has made its data directory.
    Backup,
    /// The work folder of a backup, or a folder in it.
    UnfinishedBackup,
    /// The data directory of a standalone server, restored from a backup.
    Restored,
    /// A restored backup of a cluster's broker, which has not left that cluster yet.
    RestoredMember,
    /// A restore is filling it, or was interrupted.
    UnfinishedRestore,
}

impl Kind {
    pub fn of(directory: &Path) -> io::Result<Kind> {
        if is_work_folder(directory) {
            return Ok(Kind::UnfinishedBackup);
        }
        let names = names_in(directory)?;
        let has = |name: &str| names.iter().any(|entry| entry == name);
        if has(root_files::BACKUP_MANIFEST) || has(properties::FILE_NAME) || has(MARKER_NAME) {
            let identity = fs::read(directory.join(properties::FILE_NAME));
            if identity.is_ok_and(|bytes| bytes == properties::UNFINISHED_RESTORE.as_bytes()) {
                return Ok(Kind::UnfinishedRestore);
            }
            return Ok(Kind::of_node(directory, &names));
        }
        let is_unused =
            |name: &String| [root_files::LOCK, root_files::LOST_AND_FOUND].contains(&name.as_str());
        Ok(if names.iter().all(is_unused) {
            Kind::Empty
        } else if names.iter().any(|name| SegmentFile::parse(name).is_some()) {
            Kind::Partition
        } else {
            Kind::Foreign
        })
    }

    fn of_node(directory: &Path, names: &[String]) -> Kind {
        let has = |name: &str| names.iter().any(|entry| entry == name);
        let is_member = has(root_files::CLUSTER_MEMBER);
        if is_backup(directory) {
            return Kind::Backup;
        }
        if has(root_files::BACKUP_MANIFEST) && has(root_files::BACKUP_RESTORED) {
            return if is_member { Kind::RestoredMember } else { Kind::Restored };
        }
        if has(MARKER_NAME) {
            return if has(properties::FILE_NAME) { Kind::UnfinishedTakeover } else { Kind::Store };
        }
        if is_member {
            return Kind::Member;
        }
        if has(checksums::CHECKSUMS_NAME) || has(root_files::BOOT_ID) {
            return Kind::Standalone;
        }
        let is_of_broker = |name: &String| {
            [checkpoint::RECOVERY_POINTS, clean_shutdown::FILE_NAME].contains(&name.as_str())
                || PartitionDirectory::parse(name)
                    .is_ok_and(|folder| folder.topic.as_str() != CLUSTER_METADATA)
        };
        let has_voted = directory.join(format!("{CLUSTER_METADATA}-0/quorum-state")).exists();
        if has_voted && !names.iter().any(is_of_broker) { Kind::Controller } else { Kind::Kafka }
    }

    /// The words that follow "is" in a message.
    pub fn description(self) -> &'static str {
        match self {
            Kind::Empty | Kind::Foreign => "no data directory: it has no meta.properties",
            Kind::Partition => "the folder of one partition",
            Kind::Kafka => "a directory of Apache Kafka",
            Kind::Controller => "the directory of an Apache Kafka controller",
            Kind::Standalone => "the data directory of a standalone server",
            Kind::Store => "a store of the library",
            Kind::UnfinishedTakeover => "a store that a server has begun to take over",
            Kind::Member => "the data directory of a cluster's broker",
            Kind::Backup => "a backup",
            Kind::UnfinishedBackup => "part of an unfinished backup",
            Kind::Restored => "a data directory that was restored from a backup",
            Kind::RestoredMember => "the restored backup of a cluster's broker",
            Kind::UnfinishedRestore => "an unfinished restore",
        }
    }
}

/// Returns the data directory or backup that would contain the directory `new`, either directly or
/// within a partition's folder.
pub fn enclosing(new: &Path) -> Option<PathBuf> {
    let path = named(new);
    let nearest = path.ancestors().skip(1).find_map(|above| above.canonicalize().ok())?;
    let is_partition = Kind::of(&nearest).is_ok_and(|kind| kind == Kind::Partition);
    let root = if is_partition { nearest.parent()? } else { &nearest };
    is_root(root).then(|| root.to_owned())
}

/// Returns a data directory or backup that lies directly in `directory`, which is itself neither.
pub fn enclosed(directory: &Path) -> Option<PathBuf> {
    let paths = names_in(directory).ok()?.into_iter().map(|name| directory.join(name));
    paths.filter(|path| is_root(path)).min()
}

/// Returns a backup that lies directly in `directory`.
pub fn enclosed_backup(directory: &Path) -> Option<PathBuf> {
    let paths = names_in(directory).ok()?.into_iter().map(|name| directory.join(name));
    paths.filter(|path| is_backup(path)).min()
}

/// Returns a partition's folder in `directory` that is a link into a backup, and that backup.
pub fn link_into_backup(directory: &Path) -> Option<(PathBuf, PathBuf)> {
    let names = names_in(directory).ok()?;
    let folders = names.iter().filter(|name| PartitionDirectory::parse(name).is_ok());
    folders.map(|name| directory.join(name)).filter(|path| path.is_symlink()).find_map(|link| {
        let outer = link.canonicalize().ok()?.parent()?.to_owned();
        is_backup(&outer).then_some((link, outer))
    })
}

fn is_work_folder(directory: &Path) -> bool {
    let path = directory.canonicalize().unwrap_or_else(|_| named(directory));
    path.iter().filter_map(OsStr::to_str).any(|name| name.ends_with(backup::WORK_SUFFIX))
}

fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => {
            entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
        }
    }
}
