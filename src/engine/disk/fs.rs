//! The functions of `std::fs` for files of a data directory. They stay in the directory that was
//! opened, even if its path leads elsewhere by now: see [`dirfd`](super::dirfd).
//!
//! The `tidy` test keeps `std::fs` out of the code that works on a data directory.
#![cfg_attr(not(feature = "server"), expect(dead_code, reason = "the broker uses the rest"))]

use std::fs::{self, OpenOptions, ReadDir};
pub(crate) use std::fs::{File, Metadata};
use std::io::Result;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, StatVfs};

use super::dirfd::resolve;
use super::plain::FILE_MODE;

/// Makes any call that takes a path.
pub(crate) fn with_path<T>(path: impl AsRef<Path>, call: impl FnOnce(PathBuf) -> T) -> T {
    let at = resolve(path.as_ref());
    call(at.whole_path())
}

/// Opens a file with the flags of `open(2)`, and `O_CLOEXEC`.
pub(crate) fn open_flags(path: impl AsRef<Path>, flags: OFlags) -> rustix::io::Result<File> {
    let (at, flags) = (resolve(path.as_ref()), flags | OFlags::CLOEXEC);
    rustix::fs::openat(at.descriptor(), &at.path, flags, Mode::from(FILE_MODE)).map(File::from)
}

pub(crate) fn open_with(path: impl AsRef<Path>, options: &OpenOptions) -> Result<File> {
    with_path(path, |it| options.open(it))
}

pub(crate) fn open(path: impl AsRef<Path>) -> Result<File> {
    with_path(path, File::open)
}

pub(crate) fn create(path: impl AsRef<Path>) -> Result<File> {
    with_path(path, File::create)
}

pub(crate) fn create_new(path: impl AsRef<Path>) -> Result<File> {
    with_path(path, File::create_new)
}

pub(crate) fn read(path: impl AsRef<Path>) -> Result<Vec<u8>> {
    with_path(path, fs::read)
}

/// The paths of the entries are not the operator's, so join their names to `path` instead.
pub(crate) fn read_dir(path: impl AsRef<Path>) -> Result<ReadDir> {
    with_path(path, fs::read_dir)
}

pub(crate) fn read_link(path: impl AsRef<Path>) -> Result<PathBuf> {
    with_path(path, fs::read_link)
}

pub(crate) fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    with_path(from, |from| with_path(to, |to| fs::rename(from, to)))
}

pub(crate) fn remove_file(path: impl AsRef<Path>) -> Result<()> {
    with_path(path, fs::remove_file)
}

pub(crate) fn remove_dir_all(path: impl AsRef<Path>) -> Result<()> {
    with_path(path, fs::remove_dir_all)
}

pub(crate) fn create_dir_all(path: impl AsRef<Path>) -> Result<()> {
    with_path(path, fs::create_dir_all)
}

pub(crate) fn metadata(path: impl AsRef<Path>) -> Result<Metadata> {
    with_path(path, fs::metadata)
}

pub(crate) fn symlink_metadata(path: impl AsRef<Path>) -> Result<Metadata> {
    with_path(path, fs::symlink_metadata)
}

pub(crate) fn statvfs(path: impl AsRef<Path>) -> rustix::io::Result<StatVfs> {
    with_path(path, rustix::fs::statvfs)
}

pub(crate) fn exists(path: impl AsRef<Path>) -> bool {
    metadata(path).is_ok()
}

pub(crate) fn is_file(path: impl AsRef<Path>) -> bool {
    metadata(path).is_ok_and(|it| it.is_file())
}

pub(crate) fn is_dir(path: impl AsRef<Path>) -> bool {
    metadata(path).is_ok_and(|it| it.is_dir())
}

pub(crate) fn is_symlink(path: impl AsRef<Path>) -> bool {
    symlink_metadata(path).is_ok_and(|it| it.is_symlink())
}
