//! Where the backup goes, and the work folder beside it.
//!
//! ```text
//! DEST/                      the previous backup, whole at every moment
//! DEST.uringlog-partial/     locked while a backup runs, and removed after it
//!     pieces/                what was copied, kept for the next run after an interruption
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

const ASIDE_NAME: &str = "previous";

pub struct Destination {
    /// Without links.
    pub path: PathBuf,
    pub work: PathBuf,
    _work_lock: File,
    /// The previous backup's lock. The new one shares its files, so no server may write them.
    lock: Option<DirectoryLock>,
    pub previous: Option<Manifest>,
    /// The outermost folder above it that this run has made.
    pub made_parent: Option<PathBuf>,
}

impl Destination {
    /// Makes the work folder, and keeps other backups out.
    pub fn lock(path: &Path, source: &Path) -> Result<Destination, BackupError> {
        let resolved = std::path::absolute(path).and_then(|it| resolve(&it));
        let path = resolved.map_err(failed("find", path))?;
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
        let owner = work.symlink_metadata().ok().filter(Metadata::is_dir).map(|it| it.uid());
        if let Some(owner) = owner.filter(|it| *it != rustix::process::geteuid().as_raw()) {
            return Err(BackupError::OthersWorkFolder(work, owner));
        }
        let parent = path.parent().expect("the root is a mount point");
        let made_parent =
            parent.ancestors().take_while(|it| !it.exists()).last().map(PathBuf::from);
        let made = source.metadata().and_then(|it| files::make_folders(parent, &it));
        let locked = made.and_then(|()| lock_folder(&work));
        let locked =
            locked.map_err(|error| BackupError::NoWorkFolder { path: work.clone(), error });
        let _work_lock = locked?.ok_or_else(|| BackupError::Busy(path.clone()))?;
        Ok(Destination { path, work, _work_lock, lock: None, previous: None, made_parent })
    }

    /// Refuses what is neither empty nor a backup of this cluster.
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
        self.lock = Some(DirectoryLock::acquire(&self.path).map_err(|error| match error {
            LockError::Held { directory, pid } => BackupError::Served(directory, pid),
            LockError::File { directory, error } => failed("lock", &directory)(error),
        })?);
        self.previous = Manifest::read(&self.path)?;
        let found = self.identity().map(|it| it.cluster_id);
        let found = found.or_else(|| self.previous.as_ref().map(|it| it.cluster_id.clone()));
        let path = self.path.clone();
        let own = source.cluster_id.clone();
        match found {
            None => return Err(BackupError::Foreign(path)),
            Some(found) if found != own => {
                return Err(BackupError::OtherCluster { path, found, own });
            }
            Some(_) => {}
        }
        self.operators_files().map(drop)
    }

    /// The brokers of a cluster have one cluster id, and different records.
    pub fn refuse_other_broker(&self, own: BrokerId) -> Result<(), BackupError> {
        match self.identity().filter(|it| it.node_id != own) {
            Some(found) => Err(BackupError::OtherBroker(self.path.clone(), found.node_id.0)),
            None => Ok(()),
        }
    }

    /// The reasons against replacing the previous backup that show before the copy.
    pub fn regressions(&self, source: &MetaProperties) -> Vec<Regression> {
        if !self.has_backup() {
            return Vec::new();
        }
        let is_clean = self.path.join(clean_shutdown::FILE_NAME).exists();
        let sign = served::sign(&self.path, self.previous.as_ref())
            .or_else(|| (!is_clean).then(|| format!("it lacks {}", clean_shutdown::FILE_NAME)));
        let lineage = self.previous.as_ref().and_then(|it| it.source);
        let id = self.identity().and_then(|it| it.directory_id);
        let id = id.filter(|_| lineage.is_none_or(|it| it.has_directory_id));
        let other = comparison::of_directory_ids(id, source.directory_id);
        sign.map(Regression::Served).into_iter().chain(other).collect()
    }

    /// Whether there is a previous backup, even one whose manifest is damaged.
    pub fn has_backup(&self) -> bool {
        self.lock.is_some()
    }

    /// A partition of the source may be a link into the backup, after a restore.
    pub fn refuse_inside(&self, folder: &Path) -> Result<(), BackupError> {
        match folder.canonicalize().is_ok_and(|it| it.starts_with(&self.path)) {
            true => Err(BackupError::Nested(folder.to_owned(), self.path.clone())),
            false => Ok(()),
        }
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

    /// Removes what an earlier attempt has left, but for its pieces.
    pub fn clear(&self) -> Result<(), BackupError> {
        [self.stage(), self.scratch(), self.aside()]
            .iter()
            .try_for_each(|it| files::remove_folder(it))?;
        let folders = [self.stage(), self.scratch(), self.pieces()];
        folders.iter().try_for_each(|it| fs::create_dir_all(it).map_err(failed("make", it)))
    }

    /// Puts the new backup in the place of the previous one, durably.
    pub fn switch(&self, source: &Path) -> Result<(), BackupError> {
        let stage = self.stage();
        let original = source.metadata().map_err(failed("read", source))?;
        give_away(&stage, &original)?;
        permissions::follow_source(&stage, source)?;
        let before = self.path.metadata().ok();
        if before.is_some() {
            for name in self.operators_files()? {
                files::link(&self.path.join(&name), &stage.join(&name))?;
            }
        }
        let folder = File::open(&stage).map_err(failed("read", &stage))?;
        let mode = reachable_mode(source).map_err(failed("read", source))?;
        let mode = mode & before.map_or(0o777, |it| it.mode());
        files::set_access(&folder, &original, mode | 0o700);
        folder.sync_all().map_err(failed("sync", &stage))?;
        // An empty directory is replaced, and one that has been filled meanwhile is not.
        let moved =
            if self.has_backup() { self.exchange() } else { fs::rename(&stage, &self.path) };
        let parent = self.path.parent().expect("the root is a mount point");
        moved.and_then(|()| File::open(parent)?.sync_all()).map_err(failed("replace", &self.path))
    }

    /// A failure here leaves only files that the next run removes.
    pub fn clean_up(self, keeps_pieces: bool) {
        let has_pieces = files::names(&self.pieces()).is_ok_and(|it| 1 < it.len());
        let kept = (keeps_pieces && has_pieces) || self.is_moved_aside();
        let folders = if kept { vec![self.stage(), self.scratch()] } else { vec![self.work] };
        folders.iter().for_each(|it| drop(files::remove_folder(it)));
    }

    /// Where two directories can't be exchanged, as on NFS, the previous one waits in the work
    /// folder for a moment.
    fn exchange(&self) -> io::Result<()> {
        match renameat_with(CWD, self.stage(), CWD, &self.path, RenameFlags::EXCHANGE) {
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
                fs::rename(&self.path, self.aside())?;
                let moved = fs::rename(self.stage(), &self.path);
                moved.inspect_err(|_| drop(fs::rename(self.aside(), &self.path)))
            }
            exchanged => Ok(exchanged?),
        }
    }

    fn identity(&self) -> Option<MetaProperties> {
        properties::parse(&fs::read(self.path.join(properties::FILE_NAME)).ok()?).ok()
    }

    fn aside(&self) -> PathBuf {
        self.work.join(ASIDE_NAME)
    }

    fn is_moved_aside(&self) -> bool {
        self.aside().exists() && !self.path.exists()
    }

    /// Files that somebody keeps with the backup, such as the server's configuration. They stay.
    fn operators_files(&self) -> Result<Vec<String>, BackupError> {
        let mut names = files::names(&self.path)?;
        names.retain(|name| !(root_files::is_own(name) || self.is_partition(name)));
        match names.iter().map(|it| self.path.join(it)).find(|it| it.is_dir() && !it.is_symlink()) {
            Some(folder) => Err(BackupError::Stranger(folder)),
            None => Ok(names),
        }
    }

    /// The name alone doesn't tell: `certs-2025` would be one.
    fn is_partition(&self, name: &str) -> bool {
        let (path, Ok(named)) = (self.path.join(name), PartitionDirectory::parse(name)) else {
            return false;
        };
        let is_of_log =
            |it: &String| it == partition_metadata::FILE_NAME || SegmentFile::parse(it).is_some();
        !path.is_file()
            && (named.state != DirectoryState::Live
                || self.previous.as_ref().is_some_and(|it| it.partitions.contains_key(name))
                || files::names(&path).is_ok_and(|it| it.is_empty() || it.iter().any(is_of_log)))
    }
}

/// Where an absent backup lies, if a run was killed between the two renames of its exchange.
pub fn moved_aside(path: &Path) -> Option<PathBuf> {
    let aside = work_folder(path.components().as_path()).join(ASIDE_NAME);
    (!path.exists() && aside.exists()).then_some(aside)
}

fn work_folder(path: &Path) -> PathBuf {
    let mut work = path.as_os_str().to_owned();
    work.push(WORK_SUFFIX);
    work.into()
}

/// The path without links, also if its last parts don't exist yet.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        // A link to nowhere may stand for a disk that is not mounted.
        (Err(error), Some((parent, name))) if error.kind() == ErrorKind::NotFound => {
            if path.is_symlink() { Err(error) } else { Ok(resolve(parent)?.join(name)) }
        }
        (resolved, _) => resolved,
    }
}

fn is_mount_point(path: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
    let status = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
    status.is_ok_and(|it| it.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
        || (path.exists() && device(path) != path.parent().and_then(device))
}

/// `None` if another backup has it.
pub fn lock_folder(path: &Path) -> io::Result<Option<File>> {
    let is_new = match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
        made => made.map(|()| true)?,
    };
    let folder = File::open(path)?;
    match folder.try_lock() {
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(error)) => return Err(error),
        Ok(()) => {}
    }
    let (locked, Ok(named)) = (folder.metadata()?, path.symlink_metadata()) else {
        return Ok(None);
    };
    let is_own = is_new || named.uid() == rustix::process::geteuid().as_raw();
    if !(named.is_dir() && is_own) {
        return Err(io::Error::other("it is there, and is no folder of this user"));
    }
    // The backup that had the lock may just have removed the folder.
    Ok((locked.ino() == named.ino()).then_some(folder))
}

/// What root has written with the checkpoints gets the source's owner, so that the server's user
/// can restore it. Nobody else may give files away.
pub fn give_away(stage: &Path, original: &Metadata) -> Result<(), BackupError> {
    for name in files::names(stage)?.iter().filter(|it| !ROOT_NAMES.contains(&it.as_str())) {
        let path = stage.join(name);
        let path = if path.is_dir() { path.join(COPY_NAME) } else { path };
        files::give(&path, original);
    }
    Ok(())
}
