//! The functions of `std::fs` for files of a data directory. They stay in the directory that was
//! opened, even if its path leads elsewhere by now: see [`dirfd`](super::dirfd).
//!
//! The `tidy` test keeps `std::fs` out of the code that works on a data directory.

#![expect(missing_docs, reason = "each function does what its namesake in `std` or `rustix` does")]

use std::fs::{self, OpenOptions, ReadDir};
pub use std::fs::{File, Metadata};
use std::io::{Read, Result, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, StatVfs};
use rustix::io::Errno;

use super::dirfd::resolve;
use super::plain::FILE_MODE;

/// Passes `call` a path to the same file that leads through the open data directory.
pub fn with_path<T>(path: impl AsRef<Path>, call: impl FnOnce(PathBuf) -> T) -> T {
    let resolved = resolve(path.as_ref());
    call(resolved.whole_path())
}

/// Opens a file with the flags of `open(2)`, and `O_CLOEXEC`.
pub fn open_flags(path: impl AsRef<Path>, flags: OFlags) -> rustix::io::Result<File> {
    let resolved = resolve(path.as_ref());
    let flags = flags | OFlags::CLOEXEC;
    rustix::fs::openat(resolved.descriptor(), &resolved.path, flags, Mode::from(FILE_MODE))
        .map(File::from)
}

pub fn open_with(path: impl AsRef<Path>, options: &OpenOptions) -> Result<File> {
    with_path(path, |resolved| options.open(resolved))
}

/// Opens a file for reading. Its access time stays, because an update would be a write.
pub fn open(path: impl AsRef<Path>) -> Result<File> {
    match open_flags(&path, OFlags::RDONLY | OFlags::NOATIME) {
        // Only the file's owner may use that flag.
        Err(Errno::PERM) => Ok(open_flags(&path, OFlags::RDONLY)?),
        result => Ok(result?),
    }
}

pub fn create(path: impl AsRef<Path>) -> Result<File> {
    with_path(path, File::create)
}

pub fn create_new(path: impl AsRef<Path>) -> Result<File> {
    with_path(path, File::create_new)
}

pub fn read(path: impl AsRef<Path>) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Lists a directory. The entries' paths may lead through `/proc`, so callers should join the
/// entries' names to `path` instead.
pub fn read_dir(path: impl AsRef<Path>) -> Result<ReadDir> {
    with_path(path, fs::read_dir)
}

pub fn read_link(path: impl AsRef<Path>) -> Result<PathBuf> {
    with_path(path, fs::read_link)
}

pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    with_path(from, |from| with_path(to, |to| fs::rename(from, to)))
}

pub fn remove_file(path: impl AsRef<Path>) -> Result<()> {
    with_path(path, fs::remove_file)
}

pub fn remove_dir(path: impl AsRef<Path>) -> Result<()> {
    with_path(path, std::fs::remove_dir)
}

pub fn remove_dir_all(path: impl AsRef<Path>) -> Result<()> {
    with_path(path, fs::remove_dir_all)
}

pub fn create_dir_all(path: impl AsRef<Path>) -> Result<()> {
    with_path(path, fs::create_dir_all)
}

pub fn metadata(path: impl AsRef<Path>) -> Result<Metadata> {
    with_path(path, fs::metadata)
}

pub fn symlink_metadata(path: impl AsRef<Path>) -> Result<Metadata> {
    with_path(path, fs::symlink_metadata)
}

pub fn statvfs(path: impl AsRef<Path>) -> rustix::io::Result<StatVfs> {
    with_path(path, rustix::fs::statvfs)
}

pub fn exists(path: impl AsRef<Path>) -> bool {
    metadata(path).is_ok()
}

pub fn is_file(path: impl AsRef<Path>) -> bool {
    metadata(path).is_ok_and(|metadata| metadata.is_file())
}

pub fn is_dir(path: impl AsRef<Path>) -> bool {
    metadata(path).is_ok_and(|metadata| metadata.is_dir())
}

pub fn is_symlink(path: impl AsRef<Path>) -> bool {
    symlink_metadata(path).is_ok_and(|metadata| metadata.is_symlink())
}

/// Replaces a file durably, by way of a temporary file whose name ends in `suffix`. A lack of
/// descriptors leaves the file as it was.
pub fn replace(path: &Path, suffix: &str, bytes: &[u8]) -> Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(suffix);
    // A copy of the directory may have left a read-only file or a link under that name.
    let _ = remove_file(&temporary);
    let directory = open(path.parent().expect("a file has its directory"))?;
    let mut file = create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    rename(&temporary, path)?;
    directory.sync_all()
}

/// Appends whole lines to a file, which may be new, and syncs the file and its directory.
pub fn append_lines(path: &Path, lines: &str) -> Result<()> {
    let mut file = open_with(path, File::options().read(true).append(true).create(true))?;
    // A crash or an editor may have left the last line without its newline.
    let mut last_byte = [0];
    let bytes_read = file.read_at(&mut last_byte, file.metadata()?.len().saturating_sub(1))?;
    let separator = if bytes_read == 1 && last_byte != *b"\n" { "\n" } else { "" };

    file.write_all(format!("{separator}{lines}").as_bytes())?;
    file.sync_all()?;
    sync_directory(path.parent().expect("a file has its directory"))
}

/// Makes the names in a directory durable.
pub fn sync_directory(path: &Path) -> Result<()> {
    open(path)?.sync_all()
}
