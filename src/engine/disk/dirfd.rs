//! The data directories that this process has open, so that it stays in them whatever becomes of
//! their names.
//!
//! All code names files by the operator's path, which is also what messages show. Just before a
//! system call, [`resolve`] turns a path below an open directory into that directory's descriptor
//! and the rest of the path. If the directory is renamed, a link to it is switched or something is
//! mounted over it, the calls still reach the directory that was opened.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, Stat};

/// One entry for each [`OpenDirectory`].
static OPEN: RwLock<Vec<Arc<Entry>>> = RwLock::new(Vec::new());

/// While it exists, paths that begin with its path lead into the directory that was opened.
#[derive(Debug)]
pub(crate) struct OpenDirectory(Arc<Entry>);

/// A path as the `*at` system calls take it. It keeps its directory's descriptor open.
#[derive(Debug)]
pub(crate) struct At {
    directory: Option<Arc<Entry>>,
    /// Relative to [`At::descriptor`], unless it is absolute.
    pub path: PathBuf,
}

/// The identity of a file, which no other file has while this one is open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inode {
    device: u64,
    number: u64,
}

#[derive(Debug)]
struct Entry {
    path: PathBuf,
    descriptor: OwnedFd,
    /// The descriptor's name under `/proc`, if that is mounted.
    link: Option<PathBuf>,
}

impl OpenDirectory {
    /// Opens a directory. `None` if this process has one open by the same path, which can lead to
    /// only one of them.
    ///
    /// # Errors
    /// As the system says.
    pub fn new(path: &Path) -> io::Result<Option<OpenDirectory>> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let descriptor = rustix::fs::open(path, flags, Mode::empty())?;
        let own = Inode::of(&descriptor)?;
        let link = PathBuf::from(format!("/proc/self/fd/{}", descriptor.as_raw_fd()));
        let link = Some(link).filter(|it| Inode::at(it) == Ok(own));
        let entry = Arc::new(Entry { path: path.to_owned(), descriptor, link });
        let mut open = OPEN.write().unwrap_or_else(PoisonError::into_inner);
        if open.iter().any(|it| it.path == path) {
            return Ok(None);
        }
        open.push(entry.clone());
        Ok(Some(OpenDirectory(entry)))
    }
}

impl Drop for OpenDirectory {
    fn drop(&mut self) {
        OPEN.write().unwrap_or_else(PoisonError::into_inner).retain(|it| !Arc::ptr_eq(it, &self.0));
    }
}

/// Splits a path at the innermost open directory that it lies in. Any other path stays as it is.
pub(crate) fn resolve(path: &Path) -> At {
    let open = OPEN.read().unwrap_or_else(PoisonError::into_inner);
    let above = open.iter().filter_map(|it| Some((it, path.strip_prefix(&it.path).ok()?)));
    match above.min_by_key(|(_, rest)| rest.as_os_str().len()) {
        Some((entry, rest)) => {
            let rest = if rest.as_os_str().is_empty() { Path::new(".") } else { rest };
            At { directory: Some(entry.clone()), path: rest.to_owned() }
        }
        None => At { directory: None, path: path.to_owned() },
    }
}

impl At {
    /// The directory in which the lookup of [`At::path`] begins.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.directory.as_ref().map_or(CWD, |it| it.descriptor.as_fd())
    }

    /// A path to the same file for calls that take no descriptor, valid while `self` exists.
    /// Without `/proc` it is the operator's path.
    pub fn whole_path(&self) -> PathBuf {
        match &self.directory {
            Some(entry) => entry.link.as_ref().unwrap_or(&entry.path).join(&self.path),
            None => self.path.clone(),
        }
    }
}

impl Inode {
    /// The identity of an open file.
    pub fn of(file: impl AsFd) -> rustix::io::Result<Inode> {
        rustix::fs::fstat(file).map(Inode::from)
    }

    /// The identity of the file that a path leads to.
    pub fn at(path: &Path) -> rustix::io::Result<Inode> {
        let at = resolve(path);
        rustix::fs::statat(at.descriptor(), &at.path, AtFlags::empty()).map(Inode::from)
    }
}

impl From<Stat> for Inode {
    fn from(stat: Stat) -> Inode {
        Inode { device: stat.st_dev, number: stat.st_ino }
    }
}
