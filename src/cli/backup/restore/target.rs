//! The directory that a restore fills.
//!
//! It may be a mount point, so it can't be put together elsewhere and renamed. Instead its
//! `meta.properties` is a placeholder until all else is durable. No server starts on that, and the
//! next restore knows from it that the files beside it are its own to remove.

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
    /// Without links.
    path: PathBuf,
    /// `None` for a backup in a bucket.
    backup: Option<&'a Path>,
}

/// The directory while it is filled. Dropping it removes what was copied.
pub struct Unfinished<'a> {
    target: Target<'a>,
    /// The owner and mode that new files follow.
    access: Metadata,
    /// The directory as it was, if somebody has prepared it for a user other than root.
    prepared: Option<Metadata>,
    was_absent: bool,
    is_finished: bool,
    _lock: DirectoryLock,
}

impl<'a> Target<'a> {
    /// Refuses a directory that holds anything. Changes nothing.
    pub fn check(path: &Path, backup: Option<&'a Path>) -> Result<Target<'a>, RestoreError> {
        let resolved = std::path::absolute(path).and_then(|it| destination::resolve(&it));
        let target = Target { path: resolved.map_err(failed("find", path))?, backup };
        if let Some(backup) = backup
            && target.path.starts_with(backup.canonicalize().map_err(failed("find", backup))?)
        {
            return Err(RestoreError::Nested(target.path));
        }
        target.leftovers().map(|_| target)
    }

    /// Locks the directory, and makes it one that no server starts on. It gets no permission
    /// that `mode_max` lacks.
    pub fn begin(self, mode_max: u32) -> Result<Unfinished<'a>, RestoreError> {
        let path = self.path.clone();
        let was_absent = !self.path.exists();
        // A bucket's backup may come from a host with other user ids, so the place decides.
        let model =
            self.backup.or_else(|| path.ancestors().find(|it| it.exists())).unwrap_or(&path);
        let access = model.metadata().map_err(failed("read", model))?;
        let prepared = path.metadata().ok().filter(|folder| folder.uid() != 0);
        files::make_folders(&path, &access).map_err(failed("make", &path))?;
        let _lock = DirectoryLock::acquire(&path).map_err(|error| match error {
            LockError::Held { directory, .. } => RestoreError::Busy(directory),
            LockError::File { directory, error } => failed("write to", &directory)(error).into(),
        })?;
        // A server may have come and gone since the first look.
        self.remove_leftovers()?;
        let unfinished =
            Unfinished { target: self, access, prepared, was_absent, is_finished: false, _lock };
        let placeholder = path.join(properties::FILE_NAME);
        let written = File::create(&placeholder).and_then(|mut file| {
            file.write_all(UNFINISHED_RESTORE.as_bytes()).and_then(|()| file.sync_all())
        });
        written.map_err(failed("write", &placeholder))?;
        let folder = File::open(&path).map_err(failed("read", &path))?;
        let mode = folder.metadata().map_err(failed("read", &path))?.mode();
        let owner = unfinished.prepared.as_ref().unwrap_or(&unfinished.access);
        files::set_access(&folder, owner, (mode & mode_max) | 0o700);
        folder.sync_all().map_err(failed("sync", &path))?;
        Ok(unfinished)
    }

    /// The names that an interrupted restore has left, without the placeholder.
    fn leftovers(&self) -> Result<Vec<String>, RestoreError> {
        let mut names = if self.path.exists() { files::names(&self.path)? } else { Vec::new() };
        names.retain(|it| it != LOCK_FILE && it != LOST_AND_FOUND);
        let identity = fs::read(self.path.join(properties::FILE_NAME));
        // A kill may come between the creation of the placeholder and its first byte.
        let is_interrupted = identity.is_ok_and(|it| {
            it == UNFINISHED_RESTORE.as_bytes() || (it.is_empty() && names.len() == 1)
        });
        let is_copied = |name: &&String| {
            is_interrupted
                && (root_files::is_own(name)
                    || PartitionDirectory::parse(name).is_ok()
                    || *name == WORK_NAME
                    || self.backup.is_some_and(|it| it.join(name).is_file()))
        };
        if let Some(name) = names.iter().find(|it| !is_copied(it)) {
            return Err(RestoreError::NotEmpty {
                directory: self.path.clone(),
                name: name.clone(),
            });
        }
        names.retain(|it| it != properties::FILE_NAME);
        Ok(names)
    }

    fn remove_leftovers(&self) -> Result<(), RestoreError> {
        for path in self.leftovers()?.iter().map(|it| self.path.join(it)) {
            match path.is_dir() {
                true => files::remove_folder(&path)?,
                false => fs::remove_file(&path).map_err(failed("remove", &path))?,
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
        files::give(&self.path().join(manifest::FILE_NAME), &self.access);
        Ok(())
    }

    /// Puts the backup's `meta.properties` in the place of the placeholder, durably.
    pub fn finish(self, backup: &Path, settings: &SettingsRecord) -> Result<(), BackupError> {
        let path = self.target.path.clone();
        let name = properties::FILE_NAME;
        let temporary = path.join(format!("{name}.tmp"));
        // The backup may have such a file of its own.
        let _ = fs::remove_file(&temporary);
        files::copy(&backup.join(name), &temporary)?;
        remote_guard::update(&path)?;
        if self.target.backup.is_none() {
            files::remove_folder(&path.join(WORK_NAME))?;
        }
        // This syncs the directory, and with it the names of all that was copied.
        settings.write(&path)?;
        settings_record::NAMES.iter().for_each(|it| files::give(&path.join(it), &self.access));
        restored::mark(&path)?;
        files::give(&path.join(root_files::BACKUP_RESTORED), &self.access);
        self.hand_over(|placeholder| fs::rename(&temporary, placeholder))
    }

    /// Removes the placeholder and the manifest durably, which leaves a store like the original.
    pub fn finish_store(self) -> Result<(), BackupError> {
        let manifest = self.path().join(manifest::FILE_NAME);
        fs::remove_file(&manifest).map_err(failed("remove", &manifest))?;
        sync_directory(self.path())?;
        self.hand_over(fs::remove_file)
    }

    /// The directory is whole once `end_placeholder` has run.
    fn hand_over(
        mut self,
        end_placeholder: impl FnOnce(PathBuf) -> std::io::Result<()>,
    ) -> Result<(), BackupError> {
        let path = self.target.path.clone();
        files::give(&path.join(LOCK_FILE), &self.access);
        // The backup may belong to another user than the one who is to serve the directory.
        self.prepared.iter().try_for_each(|owner| give_all(&path, owner))?;
        end_placeholder(path.join(properties::FILE_NAME)).map_err(failed("write to", &path))?;
        self.is_finished = true;
        sync_directory(&path)?;
        Ok(path.parent().filter(|_| self.was_absent).map_or(Ok(()), sync_directory)?)
    }
}

/// Gives the restored files and folders the owner of `owner`.
fn give_all(folder: &Path, owner: &Metadata) -> Result<(), BackupError> {
    for name in files::names(folder)?.iter().filter(|name| *name != LOST_AND_FOUND) {
        let path = folder.join(name);
        if path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            give_all(&path, owner)?;
        }
        files::give(&path, owner);
    }
    Ok(())
}

impl Drop for Unfinished<'_> {
    /// The placeholder goes last, and stays if anything else does.
    fn drop(&mut self) {
        let path = &self.target.path;
        if self.is_finished
            || self.target.remove_leftovers().is_err()
            || sync_directory(path).is_err()
        {
            return;
        }
        for name in [properties::FILE_NAME, LOCK_FILE] {
            let _ = fs::remove_file(path.join(name));
        }
        if self.was_absent {
            let _ = fs::remove_dir(path);
        }
    }
}
