//! A stopped data directory, and the changes at its root. Each is durable when it returns.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, chown};
use std::path::{Path, PathBuf};

use super::error::{ConvertError, failed, refused};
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

/// The mode of any other, before the umask.
pub const PUBLIC: u32 = 0o666;

/// Locked until it is dropped.
pub(super) struct Root {
    pub path: PathBuf,
    pub identity: MetaProperties,
    candidate: Candidate,
}

impl Root {
    /// Changes nothing.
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

    /// The broker epoch of the last stop, if that was in order and left nothing in the journals.
    pub fn clean_epoch(&self) -> Option<i64> {
        let are_empty = || are_journals_retired(&self.path, self.id()).unwrap_or(false);
        self.candidate.facts.clean_epoch.filter(|_| are_empty())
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

    /// The stop stays a clean one, and promises no controller anything.
    pub fn withdraw_epoch(&self) -> Result<(), ConvertError> {
        self.write(clean_shutdown::FILE_NAME, clean_shutdown::print(EPOCH_NONE).as_bytes(), PUBLIC)
    }

    /// The file need not be there.
    pub fn remove(&self, name: &str) -> Result<(), ConvertError> {
        let path = self.path.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(DirectoryError::File { path, error }.into()),
            Ok(()) => Ok(sync_directory(&self.path)?),
        }
    }

    /// Gives a folder Kafka's `-stray` name, if it is there.
    pub fn put_aside(&self, key: &PartitionKey) -> Result<Option<PathBuf>, ConvertError> {
        let from = self.folder(key);
        let to = self.path.join(name_aside(key, DirectoryState::Stray));
        from.exists().then(|| rename(&from, &to).map(|()| to)).transpose()
    }
}

pub(super) fn metadata_key() -> PartitionKey {
    (TopicName::cluster_metadata(), PartitionId(0))
}

/// Within one folder.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), ConvertError> {
    fs::rename(from, to).map_err(failed(from))?;
    Ok(sync_directory(parent(to))?)
}

/// Replaces a file as a whole.
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), ConvertError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    let fill = || {
        let _ = fs::remove_file(&temporary);
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
        give_to_owner(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    fill().inspect_err(|_| drop(fs::remove_file(&temporary))).map_err(failed(path))?;
    rename(&temporary, path)
}

/// Root may run the command, and the server must be able to use what it leaves.
pub fn give_to_owner(path: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = Access::of(parent(path))?;
    chown(path, Some(owner.user), Some(owner.group))
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
