//! The temporary folder of a backup to a bucket. It holds the metadata logs that are compared, and
//! a killed server's newest files.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use super::list::hash_of;
use crate::backup::error::{BackupError, failed};
use crate::backup::job::{SCRATCH_NAME, STAGE_NAME};
use crate::backup::{BackupOptions, destination, files};
use crate::bucket::Bucket;

const PREVIOUS_NAME: &str = "previous";

/// The folder is removed on drop. After a kill, the next run to the same location clears it.
pub struct WorkFolder {
    pub path: PathBuf,
    /// A name that only the owner of this folder's lock has. With it, a run takes over the
    /// bucket's lock from a killed run at once.
    pub owner: String,
    _lock: File,
}

impl WorkFolder {
    /// Makes and locks this user's work folder for the backups to `bucket`.
    pub fn lock(options: &BackupOptions, bucket: &Bucket) -> Result<WorkFolder, BackupError> {
        let source =
            options.directory.canonicalize().map_err(failed("find", &options.directory))?;
        let given_parent = options.work_parent.clone().unwrap_or_else(|| default_parent(&source));
        let unusable = |error| BackupError::NoTemporaryFiles(given_parent.clone(), error);
        let parent = given_parent.canonicalize().map_err(unusable)?;
        if parent.starts_with(&source) {
            return Err(BackupError::Nested(source, parent));
        }

        let user = rustix::process::geteuid().as_raw();
        let url = bucket.location().to_string();
        // The address counts too, because two stores may have a bucket and a prefix of the same
        // name.
        let destination_hash = hash_of(format!("{} {url}", bucket.address()).as_bytes());
        let name = format!("uringlog-backup-{user}-{destination_hash:016x}");
        let path = parent.join(&name);
        let owner = folder_identity(&parent, &name).map_err(unusable)?;

        let Some(_lock) = destination::lock_folder(&path).map_err(unusable)? else {
            return Err(BackupError::Busy(url.into()));
        };
        Ok(WorkFolder { path, owner, _lock })
    }

    /// The folder for the metadata of the previous backup.
    pub fn previous(&self) -> PathBuf {
        self.path.join(PREVIOUS_NAME)
    }

    /// Removes the files of an earlier attempt.
    pub fn clear(&self) -> Result<(), BackupError> {
        for name in [STAGE_NAME, SCRATCH_NAME, PREVIOUS_NAME] {
            let folder = self.path.join(name);
            files::remove_folder(&folder)?;
            fs::create_dir(&folder).map_err(failed("make", &folder))?;
        }
        Ok(())
    }

    /// Adds the remedy to an error that means that this folder is full.
    pub fn explain(&self, error: BackupError) -> BackupError {
        match error {
            BackupError::Io { error, .. } if error.kind() == ErrorKind::StorageFull => {
                BackupError::NoTemporaryFiles(self.path.clone(), error)
            }
            other => other,
        }
    }
}

impl Drop for WorkFolder {
    fn drop(&mut self) {
        let _ = files::remove_folder(&self.path);
    }
}

/// Identifies the folder `name` in `parent`, on this host and since its last boot. The name counts
/// too: two addresses may lead to one store, and their runs share neither a folder nor its lock.
fn folder_identity(parent: &Path, name: &str) -> io::Result<String> {
    let metadata = parent.metadata()?;
    let boot_id = fs::read("/proc/sys/kernel/random/boot_id").ok();
    let system = rustix::system::uname();
    let identity = (boot_id, system.nodename(), metadata.dev(), metadata.ino(), name);
    let hash = hash_of(format!("{identity:?}").as_bytes());
    Ok(format!("{hash:016x}"))
}

/// Chooses the system's temporary directory if it is writable. A minimal container has no `/tmp`,
/// but its volume has room beside the data directory.
fn default_parent(source: &Path) -> PathBuf {
    let temp_dir = std::env::temp_dir();
    let is_writable = |folder: &Path| access(folder, Access::WRITE_OK).is_ok();
    if let Some(source_parent) = source.parent()
        && !is_writable(&temp_dir)
        && is_writable(source_parent)
    {
        return source_parent.to_owned();
    }
    temp_dir
}
