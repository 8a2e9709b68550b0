//! The directory that a backup goes to, and the work folder beside it.
//!
//! ```text
//! DEST/                      the previous backup, whole at every moment
//! DEST.uringlog-partial/     locked while a backup runs, and removed after it
//!     pieces/                the copied records, kept for the next run after an interruption
//!     scratch/               a killed server's newest files
//!     next/                  the new backup, until it is exchanged with DEST
//! ```

use std::fs::{self, DirBuilder, File, Metadata, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, RenameFlags, StatxAttributes, StatxFlags, renameat_with, statx};
use rustix::io::Errno;

use super::comparison::{self, Regression};
use super::error::{BackupError, failed};
use super::job::{SCRATCH_NAME, STAGE_NAME};
use super::manifest::{self, Manifest};
use super::source::ROOT_NAMES;
use super::{files, permissions, served};
use crate::disk::lock::{DirectoryLock, LockError};
use crate::format::checksums::COPY_NAME;
use crate::format::names::{DirectoryState, PartitionDirectory, SegmentFile};
use crate::format::properties::{self, MetaProperties};
use crate::format::{clean_shutdown, partition_metadata, root_files};
use crate::inspect::access::reachable_mode;
use crate::units::BrokerId;

pub const WORK_SUFFIX: &str = ".uringlog-partial";

/// The name of the previous backup in the work folder, during an exchange that takes two renames.
const ASIDE_NAME: &str = "previous";

pub struct Destination {
    /// The absolute path, with symbolic links resolved.
    pub path: PathBuf,
    pub work: PathBuf,
    _work_lock: File,
    /// The previous backup's lock. The new backup shares files with the previous one, so no server
    /// may write them.
    lock: Option<DirectoryLock>,
    /// The previous backup's manifest; `None` if it is absent or damaged.
    pub previous: Option<Manifest>,
    /// The outermost folder above the destination that this run has made.
    pub made_parent: Option<PathBuf>,
}

impl Destination {
    /// Makes the work folder, and keeps other backups out.
    pub fn lock(path: &Path, source: &Path) -> Result<Destination, BackupError> {
        let path = resolve(path).map_err(failed("find", path))?;
        let source = source.canonicalize().map_err(failed("find", source))?;
        let work = work_folder(&path);
        if path.starts_with(&source) || source.starts_with(&path) || source.starts_with(&work) {
            return Err(BackupError::Nested(source, path));
        }
        if path.exists() && !path.is_dir() {
            return Err(failed("back up to", &path)(ErrorKind::NotADirectory.into()));
        }
        if is_mount_point(&path) {
            return Err(BackupError::MountPoint(path.display().to_string()));
        }
        if let Ok(metadata) = work.symlink_metadata()
            && metadata.is_dir()
            && !belongs_to_this_user(&metadata)
        {
            return Err(BackupError::OthersWorkFolder(work, metadata.uid()));
        }

        let parent = path.parent().expect("the root is a mount point");
        let missing_parents = parent.ancestors().take_while(|folder| !folder.exists());
        let made_parent = missing_parents.last().map(PathBuf::from);
        let no_work_folder = |error| BackupError::NoWorkFolder { path: work.clone(), error };
        let source_metadata = source.metadata().map_err(no_work_folder)?;
        files::make_folders(parent, &source_metadata).map_err(no_work_folder)?;
        let Some(_work_lock) = lock_folder(&work).map_err(no_work_folder)? else {
            return Err(BackupError::Busy(path));
        };
        Ok(Destination { path, work, _work_lock, lock: None, previous: None, made_parent })
    }

    /// Locks the previous backup, if there is one, and reads its manifest. Refuses a destination
    /// that is neither empty nor a backup of the source's cluster.
    pub fn inspect(&mut self, source: &MetaProperties) -> Result<(), BackupError> {
        if self.is_moved_aside() {
            fs::rename(self.aside(), &self.path).map_err(failed("put back", &self.path))?;
        }
        if !self.path.exists() || files::names(&self.path)?.is_empty() {
            return Ok(());
        }
        if !self.path.join(manifest::FILE_NAME).is_file() {
            return Err(BackupError::Foreign(self.path.clone()));
        }

        let lock = DirectoryLock::acquire(&self.path).map_err(|error| match error {
            LockError::Locked { directory, pid } => BackupError::Served(directory, pid),
            LockError::File { directory, error } => failed("lock", &directory)(error),
        })?;
        self.lock = Some(lock);
        self.previous = Manifest::read(&self.path)?;

        let backup_cluster = if let Some(identity) = self.identity() {
            identity.cluster_id
        } else if let Some(manifest) = &self.previous {
            manifest.cluster_id.clone()
        } else {
            return Err(BackupError::Foreign(self.path.clone()));
        };
        if backup_cluster != source.cluster_id {
            return Err(BackupError::OtherCluster {
                path: self.path.clone(),
                backup_cluster,
                source_cluster: source.cluster_id.clone(),
            });
        }

        // This finds a foreign folder before anything is copied.
        self.operator_files()?;
        Ok(())
    }

    /// Refuses the backup of another broker. The brokers of a cluster share the cluster id, but
    /// have different records.
    pub fn refuse_other_broker(&self, source_node: BrokerId) -> Result<(), BackupError> {
        if let Some(identity) = self.identity()
            && identity.node_id != source_node
        {
            return Err(BackupError::OtherBroker(self.path.clone(), identity.node_id.0));
        }
        Ok(())
    }

    /// Those reasons against replacing the previous backup that are known before anything is
    /// copied.
    pub fn regressions(&self, source: &MetaProperties) -> Vec<Regression> {
        let mut regressions = Vec::new();
        if !self.has_backup() {
            return regressions;
        }

        let is_clean = self.path.join(clean_shutdown::FILE_NAME).exists();
        if let Some(evidence) = served::evidence(&self.path, self.previous.as_ref()) {
            regressions.push(Regression::Served(evidence));
        } else if !is_clean {
            regressions.push(Regression::Served(format!("it lacks {}", clean_shutdown::FILE_NAME)));
        }

        let backup_id = self.identity().and_then(|identity| identity.directory_id);
        if !self.previous.as_ref().is_some_and(Manifest::has_made_up_directory_id) {
            regressions.extend(comparison::compare_directory_ids(backup_id, source.directory_id));
        }
        regressions
    }

    /// Whether there is a previous backup, even one whose manifest is damaged.
    pub fn has_backup(&self) -> bool {
        self.lock.is_some()
    }

    /// Refuses a partition folder of the source that lies in the backup. After a restore, such a
    /// folder may be a symbolic link into the backup.
    pub fn refuse_inside(&self, folder: &Path) -> Result<(), BackupError> {
        if folder.canonicalize().is_ok_and(|resolved| resolved.starts_with(&self.path)) {
            return Err(BackupError::Nested(folder.to_owned(), self.path.clone()));
        }
        Ok(())
    }

    pub fn pieces(&self) -> PathBuf {
        self.work.join("pieces")
    }

    pub fn scratch(&self) -> PathBuf {
        self.work.join(SCRATCH_NAME)
    }

    pub fn stage(&self) -> PathBuf {
        self.work.join(STAGE_NAME)
    }

    /// Removes the files of an earlier attempt, except for the pieces that it has copied.
    pub fn clear(&self) -> Result<(), BackupError> {
        for folder in [self.stage(), self.scratch(), self.aside()] {
            files::remove_folder(&folder)?;
        }
        for folder in [self.stage(), self.scratch(), self.pieces()] {
            fs::create_dir_all(&folder).map_err(failed("make", &folder))?;
        }
        Ok(())
    }

    /// Puts the new backup in the place of the previous one, durably.
    pub fn switch(&self, source: &Path) -> Result<(), BackupError> {
        let stage = self.stage();
        let source_metadata = source.metadata().map_err(failed("read", source))?;
        copy_owner_to_new_files(&stage, &source_metadata)?;
        permissions::follow_source(&stage, source)?;

        let previous_mode = self.path.metadata().ok().map(|metadata| metadata.mode());
        if previous_mode.is_some() {
            for name in self.operator_files()? {
                files::link(&self.path.join(&name), &stage.join(&name))?;
            }
        }

        // The new directory allows others no more than the source and the previous directory do.
        let folder = File::open(&stage).map_err(failed("read", &stage))?;
        let source_mode = reachable_mode(source).map_err(failed("read", source))?;
        let mode = source_mode & previous_mode.unwrap_or(0o777);
        files::set_access(&folder, &source_metadata, mode | 0o700);
        folder.sync_all().map_err(failed("sync", &stage))?;

        let moved = if self.has_backup() {
            self.exchange()
        } else {
            // This replaces an empty directory, and fails if somebody has filled it meanwhile.
            fs::rename(&stage, &self.path)
        };
        let parent = self.path.parent().expect("the root is a mount point");
        moved.and_then(|()| File::open(parent)?.sync_all()).map_err(failed("replace", &self.path))
    }

    /// Removes the work folder, unless it has pieces to keep or the previous backup. A failure is
    /// ignored, since it leaves only files that the next run removes.
    pub fn clean_up(self, keeps_pieces: bool) {
        // One of the files there is the list of the pieces.
        let has_pieces = files::names(&self.pieces()).is_ok_and(|names| names.len() > 1);
        if (keeps_pieces && has_pieces) || self.is_moved_aside() {
            let _ = files::remove_folder(&self.stage());
            let _ = files::remove_folder(&self.scratch());
        } else {
            let _ = files::remove_folder(&self.work);
        }
    }

    /// Exchanges the new backup with the previous one. Where the file system can't do that in one
    /// step, as on NFS, the previous backup is first moved aside into the work folder.
    fn exchange(&self) -> io::Result<()> {
        match renameat_with(CWD, self.stage(), CWD, &self.path, RenameFlags::EXCHANGE) {
            Ok(()) => return Ok(()),
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {}
            Err(error) => return Err(error.into()),
        }

        fs::rename(&self.path, self.aside())?;
        if let Err(error) = fs::rename(self.stage(), &self.path) {
            let _ = fs::rename(self.aside(), &self.path);
            return Err(error);
        }
        Ok(())
    }

    /// The previous backup's `meta.properties`; `None` if that file is absent or damaged.
    fn identity(&self) -> Option<MetaProperties> {
        let bytes = fs::read(self.path.join(properties::FILE_NAME)).ok()?;
        properties::parse(&bytes).ok()
    }

    fn aside(&self) -> PathBuf {
        self.work.join(ASIDE_NAME)
    }

    fn is_moved_aside(&self) -> bool {
        self.aside().exists() && !self.path.exists()
    }

    /// The names of the files that the operator keeps with the backup, such as the server's
    /// configuration. The new backup gets these files too. A foreign folder is an error.
    fn operator_files(&self) -> Result<Vec<String>, BackupError> {
        let mut names = files::names(&self.path)?;
        names.retain(|name| !root_files::is_own(name) && !self.is_partition(name));
        for name in &names {
            let path = self.path.join(name);
            if path.is_dir() && !path.is_symlink() {
                return Err(BackupError::ForeignFolder(path));
            }
        }
        Ok(names)
    }

    /// Whether an entry of the previous backup is a partition's folder. The name alone doesn't
    /// tell, because a name such as `certs-2025` has the same form.
    fn is_partition(&self, name: &str) -> bool {
        let Ok(directory) = PartitionDirectory::parse(name) else { return false };
        let path = self.path.join(name);
        if path.is_file() {
            return false;
        }
        let is_listed =
            self.previous.as_ref().is_some_and(|manifest| manifest.partitions.contains_key(name));
        if is_listed || directory.state != DirectoryState::Live {
            return true;
        }

        let Ok(file_names) = files::names(&path) else { return false };
        let is_log_file = |file_name: &String| {
            file_name == partition_metadata::FILE_NAME || SegmentFile::parse(file_name).is_some()
        };
        file_names.is_empty() || file_names.iter().any(is_log_file)
    }
}

/// If a run was killed between the two renames of its exchange, no backup is at `path`. This
/// returns the place in the work folder where the backup then lies.
pub fn moved_aside(path: &Path) -> Option<PathBuf> {
    let aside = work_folder(path.components().as_path()).join(ASIDE_NAME);
    (!path.exists() && aside.exists()).then_some(aside)
}

fn work_folder(path: &Path) -> PathBuf {
    let mut work = path.as_os_str().to_owned();
    work.push(WORK_SUFFIX);
    work.into()
}

/// Makes a path absolute and resolves its symbolic links, even if its last parts don't exist yet.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    resolve_absolute(&std::path::absolute(path)?)
}

fn resolve_absolute(path: &Path) -> io::Result<PathBuf> {
    let error = match path.canonicalize() {
        Ok(resolved) => return Ok(resolved),
        Err(error) => error,
    };
    // A dangling link stays an error, because it may point to a disk that is not mounted.
    if error.kind() == ErrorKind::NotFound
        && let Some(parent) = path.parent()
        && let Some(name) = path.file_name()
        && !path.is_symlink()
    {
        return Ok(resolve_absolute(parent)?.join(name));
    }
    Err(error)
}

fn is_mount_point(path: &Path) -> bool {
    if let Ok(status) = statx(CWD, path, AtFlags::empty(), StatxFlags::empty())
        && status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)
    {
        return true;
    }
    path.exists() && files::device_of(path) != path.parent().and_then(files::device_of)
}

fn belongs_to_this_user(metadata: &Metadata) -> bool {
    metadata.uid() == rustix::process::geteuid().as_raw()
}

/// Makes a work folder if it is absent, and locks it. Returns `None` if another backup has the
/// lock.
pub fn lock_folder(path: &Path) -> io::Result<Option<File>> {
    let is_new = match DirBuilder::new().mode(0o700).create(path) {
        Ok(()) => true,
        Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
        Err(error) => return Err(error),
    };
    let folder = File::open(path)?;
    match folder.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(error)) => return Err(error),
    }

    // The backup that had the lock before may just have removed the folder. So the path must still
    // lead to the folder that is now locked.
    let locked_inode = folder.metadata()?.ino();
    let Ok(current) = path.symlink_metadata() else { return Ok(None) };
    let is_own = is_new || belongs_to_this_user(&current);
    if !current.is_dir() || !is_own {
        return Err(io::Error::other("it is there, and is no folder of this user"));
    }
    Ok((current.ino() == locked_inode).then_some(folder))
}

/// Gives the owner of `original` the files in `stage` that were written with the checkpoints, so
/// that the server's user can restore a backup that root has made. Only root may change an owner.
pub fn copy_owner_to_new_files(stage: &Path, original: &Metadata) -> Result<(), BackupError> {
    for name in files::names(stage)? {
        if ROOT_NAMES.contains(&name.as_str()) {
            continue;
        }
        let path = stage.join(name);
        let file = if path.is_dir() { path.join(COPY_NAME) } else { path };
        files::copy_owner(&file, original);
    }
    Ok(())
}
