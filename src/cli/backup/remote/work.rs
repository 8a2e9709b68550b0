//! The temporary folder of a backup to a bucket. It holds the metadata logs that are compared, and
//! a killed server's newest files.

use std::fs::{self, File};
use std::io::ErrorKind;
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
    /// A name that only the holder of this folder's lock has. With it, a run takes over the
    /// bucket's lock from a killed run at once.
    pub holder: String,
    _lock: File,
}

impl WorkFolder {
    pub fn lock(options: &BackupOptions, bucket: &Bucket) -> Result<WorkFolder, BackupError> {
        let source =
            options.directory.canonicalize().map_err(failed("find", &options.directory))?;
        let given = options.work_parent.clone().unwrap_or_else(|| default_parent(&source));
        let unusable = |error| BackupError::NoTemporaryFiles(given.clone(), error);
        let parent = given.canonicalize().map_err(unusable)?;
        if parent.starts_with(&source) {
            return Err(BackupError::Nested(source, parent));
        }
        let user = rustix::process::geteuid().as_raw();
        let url = bucket.location().to_string();
        // Two stores may have a bucket and a prefix of the same name.
        let destination = hash_of(format!("{} {url}", bucket.address()).as_bytes());
        let name = format!("uringlog-backup-{user}-{destination:016x}");
        let path = parent.join(&name);
        let place = parent.metadata().map_err(unusable)?;
        let boot = fs::read("/proc/sys/kernel/random/boot_id").ok();
        let system = rustix::system::uname();
        // Two addresses may lead to one store, and their runs do not share a folder or its lock.
        let holder = format!("{:?}", (boot, system.nodename(), place.dev(), place.ino(), name));
        let _lock = destination::lock_folder(&path).map_err(unusable)?;
        let _lock = _lock.ok_or_else(|| BackupError::Busy(url.into()))?;
        Ok(WorkFolder { path, holder: format!("{:016x}", hash_of(holder.as_bytes())), _lock })
    }

    /// The folder for the metadata of the previous backup.
    pub fn previous(&self) -> PathBuf {
        self.path.join(PREVIOUS_NAME)
    }

    /// Removes the files of an earlier attempt.
    pub fn clear(&self) -> Result<(), BackupError> {
        for folder in [STAGE_NAME, SCRATCH_NAME, PREVIOUS_NAME].map(|it| self.path.join(it)) {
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

/// A minimal container has no `/tmp`, but its volume has room beside the data directory.
fn default_parent(source: &Path) -> PathBuf {
    let usual = std::env::temp_dir();
    let is_writable = |it: &Path| access(it, Access::WRITE_OK).is_ok();
    let beside = source.parent().filter(|it| !is_writable(&usual) && is_writable(it));
    beside.map_or(usual, Path::to_owned)
}
