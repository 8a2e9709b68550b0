//! Keeps the data directories open, so that the process stays in them even if their names change.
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

use crate::sys::process::Process;

/// The process-wide registry, with one entry for each [`OpenDirectory`].
static REGISTRY: RwLock<Vec<Arc<Entry>>> = RwLock::new(Vec::new());

/// An open directory. While this value exists, every path that begins with the directory's path
/// leads into the directory that was opened.
#[derive(Debug)]
pub(crate) struct OpenDirectory {
    entry: Arc<Entry>,
}

/// A path in the form that the `*at` system calls take: a directory's descriptor and a path from
/// there. The descriptor stays open while this value exists.
#[derive(Debug)]
pub(crate) struct At {
    /// The open directory that the path lies in, if any.
    directory: Option<Arc<Entry>>,
    /// The path, which is either absolute or relative to [`At::descriptor`].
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
    opener: Process,
    path: PathBuf,
    descriptor: OwnedFd,
    /// The descriptor's path under `/proc`. It is `None` if `/proc` is not mounted.
    proc_path: Option<PathBuf>,
}

impl OpenDirectory {
    /// Opens a directory. Returns `None` if this process has already opened one by the same path,
    /// because a path can lead to only one directory.
    ///
    /// # Errors
    /// Those of `open` and `fstat`.
    pub fn new(path: &Path) -> io::Result<Option<OpenDirectory>> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let descriptor = rustix::fs::open(path, flags, Mode::empty())?;
        let inode = Inode::of(&descriptor)?;
        let proc_path = PathBuf::from(format!("/proc/self/fd/{}", descriptor.as_raw_fd()));
        let is_proc_usable = Inode::at(&proc_path) == Ok(inode);
        let proc_path = is_proc_usable.then_some(proc_path);
        let opener = Process::current();
        let entry = Arc::new(Entry { opener, path: path.to_owned(), descriptor, proc_path });

        let mut registry = REGISTRY.write().unwrap_or_else(PoisonError::into_inner);
        // A forked child never drops the directories of its parent's threads.
        registry.retain(|other| other.opener.is_current());
        if registry.iter().any(|other| other.path == path) {
            return Ok(None);
        }
        registry.push(entry.clone());
        Ok(Some(OpenDirectory { entry }))
    }
}

impl Drop for OpenDirectory {
    fn drop(&mut self) {
        // In a forked child, a thread of the parent may seem to hold the registry's lock.
        if !self.entry.opener.is_current() {
            return;
        }
        let mut registry = REGISTRY.write().unwrap_or_else(PoisonError::into_inner);
        registry.retain(|entry| !Arc::ptr_eq(entry, &self.entry));
    }
}

/// Splits a path at the innermost open directory that it lies in. Any other path stays as it is.
pub(crate) fn resolve(path: &Path) -> At {
    let registry = REGISTRY.read().unwrap_or_else(PoisonError::into_inner);
    let ancestors = registry.iter().filter_map(|entry| {
        let rest = path.strip_prefix(&entry.path).ok()?;
        Some((entry, rest))
    });
    let Some((innermost, rest)) = ancestors.min_by_key(|(_, rest)| rest.as_os_str().len()) else {
        return At { directory: None, path: path.to_owned() };
    };
    let rest = if rest.as_os_str().is_empty() { Path::new(".") } else { rest };
    At { directory: Some(innermost.clone()), path: rest.to_owned() }
}

impl At {
    /// The directory in which the lookup of [`At::path`] begins.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.directory.as_ref().map_or(CWD, |entry| entry.descriptor.as_fd())
    }

    /// Returns a path to the same file, for calls that take no descriptor. The path is valid while
    /// `self` exists. If `/proc` is not mounted, this is the operator's path.
    pub fn whole_path(&self) -> PathBuf {
        let Some(entry) = &self.directory else { return self.path.clone() };
        let directory_path = entry.proc_path.as_ref().unwrap_or(&entry.path);
        directory_path.join(&self.path)
    }
}

impl Inode {
    /// The identity of an open file.
    pub fn of(file: impl AsFd) -> rustix::io::Result<Inode> {
        rustix::fs::fstat(file).map(Inode::from)
    }

    /// The identity of the file that a path leads to.
    pub fn at(path: &Path) -> rustix::io::Result<Inode> {
        let resolved = resolve(path);
        rustix::fs::statat(resolved.descriptor(), &resolved.path, AtFlags::empty()).map(Inode::from)
    }
}

impl From<Stat> for Inode {
    fn from(stat: Stat) -> Inode {
        Inode { device: stat.st_dev, number: stat.st_ino }
    }
}
