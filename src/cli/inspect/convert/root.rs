//! Changes the files at the root of a stopped data directory. Each change is durable when its
//! function returns.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, chown};
use std::path::{Path, PathBuf};

use super::error::{ConvertError, file_error, refused};
use crate::broker::files::directory::{
    DirectoryError, PartitionKey, name_aside, read_identity, sync_directory,
};
use crate::broker::files::member::Candidate;
use crate::format::clean_shutdown::{self, EPOCH_NONE};
use crate::format::names::{DirectoryState, TopicName};
use crate::format::properties::{self, DirectoryId, MetaProperties};
use crate::inspect::access::Access;
use crate::replica::admission::DirectoryKind;
use crate::shard::journals::are_journals_retired;
use crate::units::PartitionId;

/// The mode of a file with users' credentials.
pub(super) const PRIVATE: u32 = 0o600;

/// The mode of any other file, before the umask is applied.
pub const PUBLIC: u32 = 0o666;

/// A data directory, which stays locked until this value is dropped.
pub(super) struct Root {
    pub path: PathBuf,
    /// The contents of `meta.properties`.
    pub identity: MetaProperties,
    /// This holds the lock, and the facts that a broker reads before it joins a cluster.
    candidate: Candidate,
}

impl Root {
    /// Locks and reads the directory, without changing it.
    pub fn read(path: &Path) -> Result<Root, ConvertError> {
        let Some((identity, _)) = read_identity(path)? else {
            let name = properties::FILE_NAME;
            return Err(refused(path, format!("it is no data directory: it has no {name}")));
        };
        let candidate = Candidate::read(path, identity.node_id)?;
        let identity = candidate.facts.identity.clone().unwrap_or(identity);
        Ok(Root { path: path.to_owned(), identity, candidate })
    }

    pub fn id(&self) -> DirectoryId {
        self.candidate.id
    }

    pub fn kind(&self) -> DirectoryKind {
        self.candidate.facts.kind
    }

    /// Returns the broker epoch of the last stop, if the stop was clean and has left no records in
    /// the commit journals.
    pub fn clean_epoch(&self) -> Option<i64> {
        let epoch = self.candidate.facts.clean_epoch?;
        let are_journals_empty = are_journals_retired(&self.path, self.id()).unwrap_or(false);
        are_journals_empty.then_some(epoch)
    }

    pub fn folder(&self, (topic, partition): &PartitionKey) -> PathBuf {
        self.path.join(format!("{topic}-{partition}"))
    }

    pub fn metadata_log(&self) -> PathBuf {
        self.folder(&metadata_key())
    }

    pub fn write(&self, name: &str, bytes: &[u8], mode: u32) -> Result<(), ConvertError> {
        write(&self.path.join(name), bytes, mode)
    }

    /// Removes the broker epoch from the marker of the clean stop. The stop still counts as clean,
    /// but no longer assures a controller that the broker has lost no records.
    pub fn withdraw_epoch(&self) -> Result<(), ConvertError> {
        self.write(clean_shutdown::FILE_NAME, clean_shutdown::print(EPOCH_NONE).as_bytes(), PUBLIC)
    }

    /// Removes a file at the root, if the file exists.
    pub fn remove(&self, name: &str) -> Result<(), ConvertError> {
        let path = self.path.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(DirectoryError::File { path, error }.into()),
            Ok(()) => Ok(sync_directory(&self.path)?),
        }
    }

    /// Gives a partition's folder Kafka's `-stray` name, and returns the new path. Returns `None`
    /// if the folder does not exist.
    pub fn put_aside(&self, key: &PartitionKey) -> Result<Option<PathBuf>, ConvertError> {
        let from = self.folder(key);
        let to = self.path.join(name_aside(key, DirectoryState::Stray));
        if !from.exists() {
            return Ok(None);
        }
        rename(&from, &to)?;
        Ok(Some(to))
    }
}

pub(super) fn metadata_key() -> PartitionKey {
    (TopicName::cluster_metadata(), PartitionId(0))
}

/// Renames a file or folder. Both paths must be in the same folder, since only one is synced.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), ConvertError> {
    fs::rename(from, to).map_err(file_error(from))?;
    Ok(sync_directory(parent(to))?)
}

/// Replaces a file atomically, by way of a temporary file.
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), ConvertError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    if let Err(error) = create_and_sync(&temporary, bytes, mode) {
        let _ = fs::remove_file(&temporary);
        return Err(file_error(path)(error));
    }
    rename(&temporary, path)
}

fn create_and_sync(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    // An interrupted run may have left the file.
    let _ = fs::remove_file(path);
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    give_to_owner(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// If root runs the command, gives a new file to the owner of the folder that contains the file.
/// Otherwise the server could not use the file.
pub fn give_to_owner(path: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = Access::of(parent(path))?;
    chown(path, Some(owner.user), Some(owner.group))
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}
