//! Listing a directory, for both real disks. Each entry costs a system call, and a partition may
//! have 400,000, so a large directory is looked at by several threads.

use std::fs::{self, DirEntry};
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::Path;
use std::{io, thread};

use crate::disk::errors;
use crate::disk::plan::{DiskError, Listed};
use crate::units::ByteCount;

/// Entries that are worth a thread.
const SHARE_MIN: usize = 4096;
const THREADS_MAX: usize = 4;

/// The entries of a directory, sorted by name: blocks.
///
/// # Errors
/// As [`Disk::list`](crate::disk::Disk::list).
pub fn list_directory(directory: &Path) -> Result<Vec<Listed>, DiskError> {
    let listed = fs::read_dir(directory).and_then(Iterator::collect).and_then(look_at_all);
    listed.map_err(|error| error.raw_os_error().map_or(errors::input_output(), errors::classify))
}

fn look_at_all(mut entries: Vec<DirEntry>) -> io::Result<Vec<Listed>> {
    // Names come in the order of their hashes; this is the order of the device.
    entries.sort_unstable_by_key(DirEntry::ino);
    let mut shares = entries.chunks(entries.len().div_ceil(THREADS_MAX).max(SHARE_MIN));
    let own = shares.next().unwrap_or_default();
    let mut listed = thread::scope(|scope| {
        let begin =
            |share| (share, thread::Builder::new().spawn_scoped(scope, move || look_at(share)));
        let others = Vec::from_iter(shares.map(begin));
        let mut listed = look_at(own)?;
        for (share, thread) in others {
            listed.append(&mut match thread {
                Ok(thread) => thread.join().expect("looking doesn't panic")?,
                // The process may have no more threads.
                Err(_) => look_at(share)?,
            });
        }
        io::Result::Ok(listed)
    })?;
    // A merge sort: the shares are sorted already.
    listed.sort();
    Ok(listed)
}

fn look_at(entries: &[DirEntry]) -> io::Result<Vec<Listed>> {
    let mut listed = Vec::with_capacity(entries.len());
    for entry in entries {
        let metadata = match entry.metadata() {
            Ok(link) if link.is_symlink() => fs::metadata(entry.path()).unwrap_or(link),
            Ok(metadata) => metadata,
            // Somebody else's file, gone since its name was read.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        let whole_seconds_ms = metadata.mtime().saturating_mul(1000);
        listed.push(Listed {
            name: entry.file_name().to_string_lossy().into_owned(),
            length: ByteCount(if metadata.is_file() { metadata.len() } else { 0 }),
            is_directory: metadata.is_dir(),
            is_file: metadata.is_file(),
            modified_ms: whole_seconds_ms.saturating_add(metadata.mtime_nsec() / 1_000_000),
        });
    }
    listed.sort_unstable();
    Ok(listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_several_shares_is_listed_whole_and_in_order() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let names = Vec::from_iter((0..2 * SHARE_MIN + 1).map(|number| format!("{number:05}")));
        for name in names.iter().rev() {
            fs::write(directory.path().join(name), "").expect("it is ours");
        }
        let listed = list_directory(directory.path()).expect("it exists");
        assert!(listed.iter().map(|it| &it.name).eq(&names));
    }
}
