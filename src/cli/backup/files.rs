//! File operations that the steps of a backup share.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown, lchown};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use super::error::{BackupError, failed};
use crate::sorting::DynSort;

/// The names in a folder, sorted. One that isn't UTF-8 is no name of a log.
pub fn names(folder: &Path) -> Result<Vec<String>, BackupError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed("list", folder))? {
        let name = entry.map_err(failed("list", folder))?.file_name();
        names.push(name.to_string_lossy().into_owned());
    }
    names.dyn_sort();
    Ok(names)
}

/// A new file that only its owner can read so far.
pub fn create(path: &Path) -> Result<File, BackupError> {
    File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(failed("make", path))
}

/// Gives a copy the owner, mode and time of its original, and syncs it. A restored server has to
/// write it, whatever the original's mode.
pub fn finish(file: &File, original: &Metadata) -> io::Result<()> {
    set_access(file, original, original.mode() | 0o600);
    file.set_modified(original.modified()?)?;
    file.sync_all()
}

/// Only root may give files away, and some file systems have neither owners nor modes. A group
/// other than the original's gets no more rights than everybody.
pub fn set_access(file: &File, original: &Metadata, mode: u32) {
    let group = Some(original.gid());
    let has_group =
        fchown(file, Some(original.uid()), group).or_else(|_| fchown(file, None, group));
    let mode = if has_group.is_ok() { mode & 0o777 } else { mode & (0o707 | ((mode & 0o7) << 3)) };
    let _ = file.set_permissions(Permissions::from_mode(mode));
}

/// Gives a file the owner and group of another, if this user may.
pub fn give(path: &Path, original: &Metadata) {
    let _ = lchown(path, Some(original.uid()), Some(original.gid()));
}

/// Makes a folder and its missing parents. They get the owner of `original`, who could otherwise
/// not enter what root makes with a strict umask.
pub fn make_folders(path: &Path, original: &Metadata) -> io::Result<()> {
    let missing = Vec::from_iter(path.ancestors().take_while(|it| !it.exists()));
    fs::create_dir_all(path)?;
    missing.iter().for_each(|it| give(it, original));
    Ok(())
}

/// A file of its own with the same content.
pub fn copy(from: &Path, to: &Path) -> Result<(), BackupError> {
    let mut source = File::open(from).map_err(failed("read", from))?;
    let mut target = create(to)?;
    let copied = io::copy(&mut source, &mut target);
    copied.and_then(|_| finish(&target, &source.metadata()?)).map_err(failed("write", to))
}

/// A hard link, or a copy where the file system has none.
pub fn link(from: &Path, to: &Path) -> Result<(), BackupError> {
    fs::hard_link(from, to).or_else(|_| copy(from, to))
}

/// Removes a folder with all that is in it, if it is there.
pub fn remove_folder(path: &Path) -> Result<(), BackupError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(failed("remove", path)),
    }
}

/// Nanoseconds since 1970; 0 if the file system doesn't tell.
pub fn nanoseconds(time: io::Result<SystemTime>) -> u64 {
    let since = time.ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    since.and_then(|it| u64::try_from(it.as_nanos()).ok()).unwrap_or(0)
}
