//! Examines all files of a directory. Each file costs one to three system calls, and a partition
//! may have 400,000 files, so several threads share the work on a large directory.

use std::ffi::OsStr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, readlinkat, statat};
use rustix::io::Errno;
use smallvec::SmallVec;

use crate::disk::listed::Listed;
use crate::disk::plain::read_at;
use crate::disk::plan::DiskError;
use crate::disk::{dirfd, errors, parallel};
use crate::units::{ByteCount, Position};

/// The smallest number of entries that is worth a thread.
const CHUNK_ENTRIES_MIN: usize = 4096;
const THREADS_MAX: usize = 4;
/// The length of the longest chain of symbolic links that Linux follows.
const LINKS_MAX: usize = 40;

/// A name in a directory, before its file is examined.
struct Entry {
    inode: u64,
    /// The name of a segment's file fits inline. Reading and freeing 400,000 heap allocations in
    /// another order than they were made would cost 0.2 s.
    name: SmallVec<u8, 32>,
}

/// Returns the entries of a directory, sorted by name. The call blocks.
///
/// # Errors
/// Those of [`Disk::list`](crate::disk::Disk::list).
pub fn list_directory(directory: &Path) -> Result<Vec<Listed>, DiskError> {
    list_with(directory, "")
}

/// Implements [`Disk::list_with`](crate::disk::Disk::list_with).
pub(super) fn list_with(directory: &Path, part: &str) -> Result<Vec<Listed>, DiskError> {
    list_matching(directory, part).map_err(errors::of_errno)
}

/// Implements [`Disk::length`](crate::disk::Disk::length).
pub(crate) fn entry_length(directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
    let directory = open_by_path(directory).map_err(errors::of_errno)?;
    let listed = stat_entry(directory.as_fd(), OsStr::new(name)).map_err(errors::of_errno)?;
    Ok(listed.map_or(ByteCount(0), |entry| entry.length))
}

/// Implements [`Disk::sample`](crate::disk::Disk::sample).
pub(super) fn sample(
    directory: &Path,
    places: &[(String, Position)],
    length: usize,
) -> Vec<Option<Box<[u8]>>> {
    let Ok(directory) = open_by_path(directory) else { return vec![None; places.len()] };
    let samples_by_chunk = map_chunks(directory.as_fd(), places, |directory, chunk| {
        let samples = chunk.iter().map(|(name, at)| read_sample(directory, name, *at, length));
        samples.collect::<Vec<_>>()
    });
    samples_by_chunk.into_iter().flatten().collect()
}

fn read_sample(
    directory: BorrowedFd<'_>,
    name: &str,
    at: Position,
    length: usize,
) -> Option<Box<[u8]>> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file = openat(directory, name, flags, Mode::empty()).ok()?;
    let mut bytes = vec![0; length].into_boxed_slice();
    read_at(&file, at, &mut bytes).ok()?;
    Some(bytes)
}

/// Lists the entries whose names contain `part`.
fn list_matching(directory: &Path, part: &str) -> rustix::io::Result<Vec<Listed>> {
    let mut directory = Dir::new(open_by_path(directory)?)?;
    let mut entries = Vec::new();
    for entry in &mut directory {
        let entry = entry?;
        let name = entry.file_name();
        let is_self_or_parent = name == c"." || name == c"..";
        if !is_self_or_parent && name.to_string_lossy().contains(part) {
            entries.push(Entry { inode: entry.ino(), name: name.to_bytes().into() });
        }
    }

    // The names come in the order of their hashes, but the device stores inodes by number.
    entries.sort_unstable_by_key(|entry| entry.inode);
    let listed_by_chunk = map_chunks(directory.fd()?, &entries, stat_entries);

    let mut listed = Vec::with_capacity(entries.len());
    drop(entries);
    for chunk in listed_by_chunk {
        listed.append(&mut chunk?);
    }
    // Each chunk is sorted already, and the stable sort merges such runs.
    listed.sort();
    Ok(listed)
}

/// Divides `items` into one chunk for each thread, and returns the chunks' results in order.
fn map_chunks<T: Sync, U: Send>(
    directory: BorrowedFd<'_>,
    items: &[T],
    work: impl Fn(BorrowedFd<'_>, &[T]) -> U + Sync,
) -> Vec<U> {
    let chunk_length = items.len().div_ceil(THREADS_MAX).max(CHUNK_ENTRIES_MIN);
    let chunks = items.chunks(chunk_length);
    parallel::map(chunks.enumerate(), THREADS_MAX, |(number, chunk)| {
        // Threads would contend for one descriptor, so each further chunk tries to open its own.
        if 0 < number
            && let Ok(own_descriptor) = open_directory(directory, Path::new("."))
        {
            return work(own_descriptor.as_fd(), chunk);
        }
        work(directory, chunk)
    })
}

fn open_by_path(directory: &Path) -> rustix::io::Result<OwnedFd> {
    let resolved = dirfd::resolve(directory);
    open_directory(resolved.descriptor(), &resolved.path)
}

fn open_directory(base: BorrowedFd<'_>, path: &Path) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::io::retry_on_intr(|| openat(base, path, flags, Mode::empty()))
}

/// Examines the entries, and returns those that still exist, sorted by name.
fn stat_entries(directory: BorrowedFd<'_>, entries: &[Entry]) -> rustix::io::Result<Vec<Listed>> {
    let mut listed = Vec::with_capacity(entries.len());
    for entry in entries {
        // Another program may have removed one of its files since the name was read.
        if let Some(existing) = stat_entry(directory, OsStr::from_bytes(&entry.name))? {
            listed.push(existing);
        }
    }
    listed.sort_unstable();
    Ok(listed)
}

/// Examines one entry. Returns `None` if it doesn't exist.
fn stat_entry(directory: BorrowedFd<'_>, name: &OsStr) -> rustix::io::Result<Option<Listed>> {
    let mut stat = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => stat,
        Err(Errno::NOENT) => return Ok(None),
        Err(errno) => return Err(errno),
    };
    let is_link = FileType::from_raw_mode(stat.st_mode).is_symlink();
    if is_link && let Ok(target) = statat(directory, name, AtFlags::empty()) {
        stat = target;
    }
    let is_alias = is_link && leads_to_other_name(directory, name);

    let file_type = FileType::from_raw_mode(stat.st_mode);
    let length = if file_type.is_file() { u64::try_from(stat.st_size).unwrap_or(0) } else { 0 };
    let subsecond_ms = i64::try_from(stat.st_mtime_nsec / 1_000_000).unwrap_or(0);
    Ok(Some(Listed {
        name: name.to_string_lossy().into_owned(),
        length: ByteCount(length),
        is_directory: file_type.is_dir(),
        is_file: file_type.is_file(),
        is_alias,
        modified_ms: stat.st_mtime.saturating_mul(1000).saturating_add(subsecond_ms),
    }))
}

/// Whether the chain of symbolic links that begins at `link` ends at another file name.
fn leads_to_other_name(directory: BorrowedFd<'_>, link: &OsStr) -> bool {
    let mut path = PathBuf::from(link);
    for _ in 0..LINKS_MAX {
        let Ok(target) = readlinkat(directory, &path, []) else { break };
        path = path.with_file_name(OsStr::from_bytes(target.to_bytes()));
    }
    path.file_name() != Some(link)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_directory_of_several_shares_is_listed_and_sampled_whole_and_in_order() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let names: Vec<_> =
            (0..2 * CHUNK_ENTRIES_MIN + 1).map(|number| format!("{number:05}")).collect();
        for name in names.iter().rev() {
            fs::write(directory.path().join(name), name).expect("it is ours");
        }
        let listed = list_directory(directory.path()).expect("it exists");
        assert!(listed.iter().map(|entry| &entry.name).eq(&names));

        let mut places: Vec<_> = names.iter().map(|name| (name.clone(), Position(1))).collect();
        let mut expected: Vec<_> =
            names.iter().map(|name| Some(name.as_bytes()[1..].into())).collect();
        // One file is too short for its sample, and another is absent.
        places[7] = (names[7].clone(), Position(2));
        expected[7] = None;
        places[CHUNK_ENTRIES_MIN] = ("absent".to_owned(), Position(1));
        expected[CHUNK_ENTRIES_MIN] = None;
        assert_eq!(sample(directory.path(), &places, 4), expected);
    }
}
