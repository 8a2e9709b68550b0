//! Finds the process that may be writing to a directory while a tool reads the directory.

use std::fs;
use std::os::linux::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{major, minor};

use crate::disk::{BLOCK_BYTES, lock};
use crate::format::root_files;
use crate::units::u64_of;

/// Returns a warning that names the process which holds the `.lock` of a log directory.
///
/// This function does not open the lock file. It looks for the file's inode in `/proc/locks`.
pub fn of(directory: &Path) -> Option<String> {
    let lock = fs::metadata(directory.join(root_files::LOCK)).ok()?;
    let locks = fs::read_to_string("/proc/locks").ok()?;
    let process = owner(&locks, lock.st_dev(), lock.st_ino())?;
    Some(format!(
        "process {process} holds this directory: what it writes while this looks may seem damaged"
    ))
}

/// Returns the warning of [`of`] for the log directory that contains a partition's folder.
pub fn of_partition(folder: &Path) -> Option<String> {
    of(std::path::absolute(folder).ok()?.parent()?)
}

/// Whether a server is still writing a `.log` that ended inside a batch at `length` bytes.
///
/// A server writes the whole blocks of a batch first, and the rest of the batch afterwards.
pub fn is_being_written(log: &Path, length: u64) -> bool {
    let Ok(log) = std::path::absolute(log) else { return false };
    let Some(folder) = log.parent() else { return false };
    let is_locked = of_partition(folder).is_some();
    if !is_locked {
        return false;
    }

    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut siblings = entries.map(|entry| entry.path());
    let has_newer_segment =
        siblings.any(|sibling| sibling.extension() == log.extension() && log < sibling);
    let has_grown = fs::metadata(&log).is_ok_and(|metadata| length < metadata.len());
    let ends_with_block = length.is_multiple_of(u64_of(BLOCK_BYTES));
    has_grown || (!has_newer_segment && ends_with_block)
}

/// Returns the id of the process that has a write lock on a file. `locks` is the text of
/// `/proc/locks`.
fn owner(locks: &str, device: u64, inode: u64) -> Option<String> {
    let file_id = match major(device) {
        // On btrfs and overlayfs, `stat` and `/proc/locks` name different anonymous devices.
        0 => format!(":{inode}"),
        major => format!("{major:02x}:{:02x}:{inode}", minor(device)),
    };
    let mut named_by_length = None;
    for line in locks.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, kind, _, "WRITE", process, file, _, end] = words[..] else { continue };
        if !file.ends_with(&file_id) {
            continue;
        }
        if kind != "OFDLCK" {
            return Some(process.to_owned());
        }
        // The OFD lock begins at byte 1, so its last byte is also its length.
        named_by_length = Some(end.parse().map_or(0, lock::pid_in_length).to_string());
    }
    named_by_length
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_is_that_of_the_file() {
        let locks = "1: POSIX  ADVISORY  WRITE 2089 fe:00:131 0 EOF\n\
                     2: POSIX  ADVISORY  READ 7 fe:00:132 0 EOF\n\
                     2: -> POSIX  ADVISORY  WRITE 8 fe:00:133 0 EOF\n\
                     3: FLOCK  ADVISORY  WRITE 411 fe:00:132 0 EOF\n";
        let [disk, other, anonymous] = [254, 7, 0].map(|major| rustix::fs::makedev(major, 0));
        assert_eq!(owner(locks, disk, 131).as_deref(), Some("2089"));
        assert_eq!(owner(locks, anonymous, 132).as_deref(), Some("411"));
        assert_eq!(owner(locks, disk, 133), None, "it only waits");
        assert_eq!(owner(locks, other, 131), None);
    }

    #[test]
    fn a_holder_that_has_read_its_lock_file_is_still_named() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let _lock = lock::DirectoryLock::acquire(directory.path()).expect("it is free");
        fs::read(directory.path().join(root_files::LOCK)).expect("it is readable");
        let warning = of(directory.path()).expect("it is locked");
        assert!(warning.starts_with(&format!("process {} ", std::process::id())), "{warning}");
    }
}
