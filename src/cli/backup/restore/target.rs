//! The directory that a restore fills.
//!
//! The directory may be a mount point, so it can't be put together elsewhere and renamed. Instead
//! its `meta.properties` is a placeholder until all other files are durable. No server starts on
//! the placeholder, and it tells the next restore that the files beside it may be removed.

use std::fs::{self, File, Metadata};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::RestoreError;
use crate::backup::error::{BackupError, failed};
use crate::backup::manifest::{self, Manifest};
use crate::backup::{destination, files};
use crate::broker::files::directory::sync_directory;
use crate::broker::files::remote_guard;
use crate::broker::files::settings_record::{self, SettingsRecord};
use crate::disk::lock::{DirectoryLock, LOCK_FILE, LockError};
use crate::format::names::PartitionDirectory;
use crate::format::properties::{self, UNFINISHED_RESTORE};
use crate::format::root_files::{self, LOST_AND_FOUND};
use crate::inspect::restored;

/// The folder in the directory into which a backup is downloaded.
pub const WORK_NAME: &str = "uringlog-restore.tmp";

/// A directory that is absent, empty, or left by an interrupted restore.
pub struct Target<'a> {
    /// The absolute path, with symbolic links resolved.
    path: PathBuf,
    /// The directory of the backup; `None` for a backup in a bucket.
    backup: Option<&'a Path>,
}

/// The directory while it is filled. Dropping this value removes the files that were copied.
pub struct Unfinished<'a> {
    target: Target<'a>,
    /// The owner and mode that new files follow.
    access: Metadata,
    /// The directory's original metadata, if it already belonged to a user other than root.
    prepared: Option<Metadata>,
    was_absent: bool,
    is_finished: bool,
    _lock: DirectoryLock,
}

impl<'a> Target<'a> {
    /// Refuses a directory that holds anything but the files of an interrupted restore. Changes
    /// nothing.
    pub fn check(path: &Path, backup: Option<&'a Path>) -> Result<Target<'a>, RestoreError> {
        let path = destination::resolve(path).map_err(failed("find", path))?;
        if let Some(backup) = backup {
            let backup = backup.canonicalize().map_err(failed("find", backup))?;
            if path.starts_with(backup) {
                return Err(RestoreError::Nested(path));
            }
        }
        let target = Target { path, backup };
        target.leftovers()?;
        Ok(target)
    }

    /// Locks the directory, and writes the placeholder on which no server starts. The group and
    /// others get no permission that `mode_max` lacks.
    pub fn begin(self, mode_max: u32) -> Result<Unfinished<'a>, RestoreError> {
        let path = self.path.clone();
        let was_absent = !path.exists();
        let access_model = match self.backup {
            Some(backup) => backup,
            // A backup in a bucket may come from a host with other user ids. So the new files
            // follow the directory itself, or its nearest parent that exists.
            None => path.ancestors().find(|folder| folder.exists()).unwrap_or(&path),
        };
        let access = access_model.metadata().map_err(failed("read", access_model))?;
        let prepared = path.metadata().ok().filter(|folder| folder.uid() != 0);

        files::make_folders(&path, &access).map_err(failed("make", &path))?;
        let _lock = DirectoryLock::acquire(&path).map_err(|error| match error {
            LockError::Locked { directory, .. } => RestoreError::Busy(directory),
            LockError::File { directory, error } => failed("write to", &directory)(error).into(),
        })?;
        // This checks the directory again, because a server may have run on it since `check`.
        self.remove_leftovers()?;
        let unfinished =
            Unfinished { target: self, access, prepared, was_absent, is_finished: false, _lock };

        let placeholder = path.join(properties::FILE_NAME);
        write_placeholder(&placeholder).map_err(failed("write", &placeholder))?;
        let folder = File::open(&path).map_err(failed("read", &path))?;
        let mode = folder.metadata().map_err(failed("read", &path))?.mode();
        let owner = unfinished.prepared.as_ref().unwrap_or(&unfinished.access);
        files::set_access(&folder, owner, (mode & mode_max) | 0o700);
        folder.sync_all().map_err(failed("sync", &path))?;
        Ok(unfinished)
    }

    /// The names that an interrupted restore has left, without the placeholder. Fails if the
    /// directory has anything else.
    fn leftovers(&self) -> Result<Vec<String>, RestoreError> {
        let mut names = if self.path.exists() { files::names(&self.path)? } else { Vec::new() };
        names.retain(|name| name != LOCK_FILE && name != LOST_AND_FOUND);

        let is_interrupted = match fs::read(self.path.join(properties::FILE_NAME)) {
            // A restore may be killed after it has created the placeholder, and before it writes to
            // it.
            Ok(bytes) if bytes.is_empty() => names.len() == 1,
            Ok(bytes) => bytes == UNFINISHED_RESTORE.as_bytes(),
            Err(_) => false,
        };
        for name in &names {
            if !is_interrupted || !self.may_come_from_restore(name) {
                return Err(RestoreError::NotEmpty {
                    directory: self.path.clone(),
                    name: name.clone(),
                });
            }
        }

        names.retain(|name| name != properties::FILE_NAME);
        Ok(names)
    }

    fn may_come_from_restore(&self, name: &str) -> bool {
        root_files::is_own(name)
            || PartitionDirectory::parse(name).is_ok()
            || name == WORK_NAME
            || self.backup.is_some_and(|backup| backup.join(name).is_file())
    }

    fn remove_leftovers(&self) -> Result<(), RestoreError> {
        for name in self.leftovers()? {
            let path = self.path.join(name);
            if path.is_dir() {
                files::remove_folder(&path)?;
            } else {
                fs::remove_file(&path).map_err(failed("remove", &path))?;
            }
        }
        Ok(())
    }
}

impl Unfinished<'_> {
    pub fn path(&self) -> &Path {
        &self.target.path
    }

    /// Replaces the copied manifest by one that has the checksum of these settings.
    pub fn renew_manifest(
        &self,
        mut manifest: Manifest,
        settings: &SettingsRecord,
    ) -> Result<(), BackupError> {
        manifest.settings_crc = Some(settings.checksum());
        manifest.write(self.path())?;
        files::copy_owner(&self.path().join(manifest::FILE_NAME), &self.access);
        Ok(())
    }

    /// Puts the backup's `meta.properties` in the place of the placeholder, durably.
    pub fn finish(self, backup: &Path, settings: &SettingsRecord) -> Result<(), BackupError> {
        let path = self.target.path.clone();
        let name = properties::FILE_NAME;
        let temporary = path.join(format!("{name}.tmp"));
        // A file of that name may have been copied from the backup.
        let _ = fs::remove_file(&temporary);
        files::copy(&backup.join(name), &temporary)?;
        remote_guard::update(&path)?;
        if self.target.backup.is_none() {
            files::remove_folder(&path.join(WORK_NAME))?;
        }
        // This syncs the directory, and with it the names of all copied files.
        settings.write(&path)?;
        for name in settings_record::NAMES {
            files::copy_owner(&path.join(name), &self.access);
        }
        restored::mark(&path)?;
        files::copy_owner(&path.join(root_files::BACKUP_RESTORED), &self.access);
        self.hand_over(|placeholder| fs::rename(&temporary, placeholder))
    }

    /// Removes the placeholder and the manifest durably, which leaves a store like the original.
    pub fn finish_store(self) -> Result<(), BackupError> {
        let manifest = self.path().join(manifest::FILE_NAME);
        fs::remove_file(&manifest).map_err(failed("remove", &manifest))?;
        sync_directory(self.path())?;
        self.hand_over(fs::remove_file)
    }

    /// Sets the owners, and calls `end_placeholder` to replace or remove the placeholder. That call
    /// completes the restore.
    fn hand_over(
        mut self,
        end_placeholder: impl FnOnce(PathBuf) -> std::io::Result<()>,
    ) -> Result<(), BackupError> {
        let path = self.target.path.clone();
        files::copy_owner(&path.join(LOCK_FILE), &self.access);
        // The backup may belong to another user than the one who is to serve the directory.
        if let Some(owner) = &self.prepared {
            copy_owner_recursively(&path, owner)?;
        }
        end_placeholder(path.join(properties::FILE_NAME)).map_err(failed("write to", &path))?;
        self.is_finished = true;
        sync_directory(&path)?;
        if self.was_absent
            && let Some(parent) = path.parent()
        {
            sync_directory(parent)?;
        }
        Ok(())
    }
}

fn write_placeholder(path: &Path) -> std::io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(UNFINISHED_RESTORE.as_bytes())?;
    file.sync_all()
}

/// Gives the restored files and folders the owner of `owner`.
fn copy_owner_recursively(folder: &Path, owner: &Metadata) -> Result<(), BackupError> {
    for name in files::names(folder)?.iter().filter(|name| *name != LOST_AND_FOUND) {
        let path = folder.join(name);
        if path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
            copy_owner_recursively(&path, owner)?;
        }
        files::copy_owner(&path, owner);
    }
    Ok(())
}

impl Drop for Unfinished<'_> {
    /// Removes the placeholder last, and keeps it if any other file can't be removed.
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        let path = &self.target.path;
        let Ok(()) = self.target.remove_leftovers() else { return };
        let Ok(()) = sync_directory(path) else { return };

        for name in [properties::FILE_NAME, LOCK_FILE] {
            let _ = fs::remove_file(path.join(name));
        }
        if self.was_absent {
            let _ = fs::remove_dir(path);
        }
    }
}
