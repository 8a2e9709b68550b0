//! File operations that the steps of a backup share.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use super::error::{BackupError, failed};
use crate::sorting::DynSort;

/// Returns the sorted names in a folder. A name that isn't UTF-8 is converted lossily, since it
/// can't belong to a log.
pub fn names(folder: &Path) -> Result<Vec<String>, BackupError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed("list", folder))? {
        let name = entry.map_err(failed("list", folder))?.file_name();
        names.push(name.to_string_lossy().into_owned());
    }
    names.dyn_sort();
    Ok(names)
}

/// Creates a new file, which only its owner can read at first.
pub fn create(path: &Path) -> Result<File, BackupError> {
    File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(failed("make", path))
}

/// Gives a copy the owner, mode and modification time of its original, and syncs the copy. The
/// owner may always read and write the copy, because a restored server has to.
pub fn finish_copy(copy: &File, original: &Metadata) -> io::Result<()> {
    set_access(copy, original, original.mode() | 0o600);
    copy.set_modified(original.modified()?)?;
    copy.sync_all()
}

/// Gives a file the owner and group of `original`, and the permissions in `mode`.
///
/// Failures are ignored: only root may change the owner, and some file systems have neither owners
/// nor modes. If the file can't get the original's group, its group gets no more rights than
/// others.
pub fn set_access(file: &File, original: &Metadata, mode: u32) {
    let group = Some(original.gid());
    let changed = fchown(file, Some(original.uid()), group).or_else(|_| fchown(file, None, group));
    let allowed_bits = if changed.is_ok() {
        0o777
    } else {
        let rights_of_others = mode & 0o007;
        0o707 | (rights_of_others << 3)
    };
    let _ = file.set_permissions(Permissions::from_mode(mode & allowed_bits));
}

/// Gives a file the owner and group of `original`, if this user is allowed to.
pub fn copy_owner(path: &Path, original: &Metadata) {
    let _ = lchown(path, Some(original.uid()), Some(original.gid()));
}

/// Makes a folder and its missing parents. They get the owner of `original`, who could otherwise
/// not enter folders that root has made with a strict umask.
pub fn make_folders(path: &Path, original: &Metadata) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|folder| !folder.exists()).collect();
    fs::create_dir_all(path)?;
    for folder in missing {
        copy_owner(folder, original);
    }
    Ok(())
}

/// Copies a file with its owner, mode and modification time, and syncs the copy.
pub fn copy(from: &Path, to: &Path) -> Result<(), BackupError> {
    let mut source = File::open(from).map_err(failed("read", from))?;
    let mut target = create(to)?;
    io::copy(&mut source, &mut target).map_err(failed("write", to))?;
    let original = source.metadata().map_err(failed("write", to))?;
    finish_copy(&target, &original).map_err(failed("write", to))
}

/// Makes a hard link, or a copy where the file system has no hard links.
pub fn link(from: &Path, to: &Path) -> Result<(), BackupError> {
    fs::hard_link(from, to).or_else(|_| copy(from, to))
}

/// Removes a folder with its contents. An absent folder is no error.
pub fn remove_folder(path: &Path) -> Result<(), BackupError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(failed("remove", path)),
    }
}

/// The device that a path lies on; `None` if the path can't be read.
pub fn device_of(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|metadata| metadata.dev())
}

/// Converts a file's time to nanoseconds since 1970. Returns 0 if the file system lacks that time.
pub fn nanoseconds(time: io::Result<SystemTime>) -> u64 {
    let Ok(time) = time else { return 0 };
    let Ok(since_epoch) = time.duration_since(UNIX_EPOCH) else { return 0 };
    u64::try_from(since_epoch.as_nanos()).unwrap_or(0)
}
