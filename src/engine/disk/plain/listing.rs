//! Looking at all files of a directory. Each costs a system call or three, and a partition may have
//! 400,000, so a large directory is looked at by several threads.

use std::ffi::OsStr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, readlinkat, statat};
use rustix::io::{Errno, Result as Outcome};
use smallvec::SmallVec;

use crate::disk::listed::Listed;
use crate::disk::plain::read_at;
use crate::disk::plan::DiskError;
use crate::disk::{dirfd, errors, parallel};
use crate::units::{ByteCount, Position};

/// Entries that are worth a thread.
const SHARE_MIN: usize = 4096;
const THREADS_MAX: usize = 4;
/// Linux follows no more in a row.
const LINKS_MAX: usize = 40;

/// That of a segment's file needs no allocation: following and freeing 400,000 in another order
/// than they were made costs 0.2 s.
type Name = SmallVec<[u8; 32]>;

/// The entries of a directory, sorted by name: blocks.
///
/// # Errors
/// As [`Disk::list`](crate::disk::Disk::list).
pub fn list_directory(directory: &Path) -> Result<Vec<Listed>, DiskError> {
    list_with(directory, "")
}

/// As [`Disk::list_with`](crate::disk::Disk::list_with).
pub(super) fn list_with(directory: &Path, part: &str) -> Result<Vec<Listed>, DiskError> {
    list(directory, part).map_err(|errno| errors::classify(errno.raw_os_error()))
}

/// As [`Disk::length`](crate::disk::Disk::length).
pub(crate) fn entry_length(directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
    let entry = [(0, Name::from_slice(name.as_bytes()))];
    let found = open_by_path(directory).and_then(|it| look_at(it.as_fd(), &entry));
    let found = found.map_err(|errno| errors::classify(errno.raw_os_error()))?;
    Ok(found.first().map_or(ByteCount(0), |it| it.length))
}

/// As [`Disk::sample`](crate::disk::Disk::sample).
pub(super) fn sample(
    directory: &Path,
    places: &[(String, Position)],
    length: usize,
) -> Vec<Option<Box<[u8]>>> {
    let Ok(directory) = open_by_path(directory) else { return vec![None; places.len()] };
    let shares = in_shares(directory.as_fd(), places, |directory, share| {
        let read = |(name, at): &(String, Position)| {
            let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
            let file = openat(directory, name, flags, Mode::empty()).ok()?;
            let mut bytes = vec![0; length].into_boxed_slice();
            read_at(&file, *at, &mut bytes).ok().map(|()| bytes)
        };
        Vec::from_iter(share.iter().map(read))
    });
    shares.into_iter().flatten().collect()
}

fn list(directory: &Path, part: &str) -> Outcome<Vec<Listed>> {
    let mut directory = Dir::new(open_by_path(directory)?)?;
    let mut entries = Vec::new();
    for entry in &mut directory {
        let entry = entry?;
        let name = entry.file_name();
        if ![c".", c".."].contains(&name) && name.to_string_lossy().contains(part) {
            entries.push((entry.ino(), Name::from_slice(name.to_bytes())));
        }
    }
    // Names come in the order of their hashes; this is the order of the device.
    entries.sort_unstable_by_key(|(inode, _)| *inode);
    let shares = in_shares(directory.fd()?, &entries, look_at);
    let mut listed = Vec::with_capacity(entries.len());
    drop(entries);
    for share in shares {
        listed.append(&mut share?);
    }
    // A merge sort: the shares are sorted already.
    listed.sort();
    Ok(listed)
}

/// Divides the entries among threads, and returns the results of their shares in order.
fn in_shares<T: Sync, U: Send>(
    directory: BorrowedFd<'_>,
    all: &[T],
    work: impl Fn(BorrowedFd<'_>, &[T]) -> U + Sync,
) -> Vec<U> {
    let shares = all.chunks(all.len().div_ceil(THREADS_MAX).max(SHARE_MIN));
    parallel::map(shares.enumerate(), THREADS_MAX, |(number, share)| {
        // Each share has its own descriptor, if one is left: threads would contend for one.
        let own = (0 < number).then(|| open(directory, Path::new("."))).and_then(Result::ok);
        work(own.as_ref().map_or(directory, AsFd::as_fd), share)
    })
}

fn open_by_path(directory: &Path) -> Outcome<OwnedFd> {
    let at = dirfd::resolve(directory);
    open(at.descriptor(), &at.path)
}

fn open(within: BorrowedFd<'_>, directory: &Path) -> Outcome<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::io::retry_on_intr(|| openat(within, directory, flags, Mode::empty()))
}

fn look_at(directory: BorrowedFd<'_>, entries: &[(u64, Name)]) -> Outcome<Vec<Listed>> {
    let mut listed = Vec::with_capacity(entries.len());
    for name in entries.iter().map(|(_, name)| OsStr::from_bytes(name)) {
        let (found, is_alias) = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(link) if FileType::from_raw_mode(link.st_mode).is_symlink() => (
                statat(directory, name, AtFlags::empty()).unwrap_or(link),
                is_alias(directory, name),
            ),
            // Somebody else's file, gone since its name was read.
            Err(Errno::NOENT) => continue,
            found => (found?, false),
        };
        let kind = FileType::from_raw_mode(found.st_mode);
        let length = u64::try_from(found.st_size).ok().filter(|_| kind.is_file());
        let ms = i64::try_from(found.st_mtime_nsec / 1_000_000).unwrap_or(0);
        listed.push(Listed {
            name: name.to_string_lossy().into_owned(),
            length: ByteCount(length.unwrap_or(0)),
            is_directory: kind.is_dir(),
            is_file: kind.is_file(),
            is_alias,
            modified_ms: found.st_mtime.saturating_mul(1000).saturating_add(ms),
        });
    }
    listed.sort_unstable();
    Ok(listed)
}

/// Follows a chain of links to its end.
fn is_alias(directory: BorrowedFd<'_>, link: &OsStr) -> bool {
    let follow = |link: &PathBuf| {
        let target = readlinkat(directory, link, []).ok()?;
        Some(link.with_file_name(OsStr::from_bytes(target.to_bytes())))
    };
    let end = std::iter::successors(Some(PathBuf::from(link)), follow).take(LINKS_MAX + 1).last();
    end.is_some_and(|end| end.file_name() != Some(link))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_directory_of_several_shares_is_listed_and_sampled_whole_and_in_order() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let names = Vec::from_iter((0..2 * SHARE_MIN + 1).map(|number| format!("{number:05}")));
        for name in names.iter().rev() {
            fs::write(directory.path().join(name), name).expect("it is ours");
        }
        let listed = list_directory(directory.path()).expect("it exists");
        assert!(listed.iter().map(|it| &it.name).eq(&names));
        let mut places = Vec::from_iter(names.iter().map(|name| (name.clone(), Position(1))));
        let mut wanted = Vec::from_iter(names.iter().map(|it| Some(it.as_bytes()[1..].into())));
        // Too short, and absent.
        (places[7].1, places[SHARE_MIN].0) = (Position(2), "absent".to_owned());
        (wanted[7], wanted[SHARE_MIN]) = (None, None);
        assert_eq!(sample(directory.path(), &places, 4), wanted);
    }
}
