//! Who writes to a directory while a tool reads it.

use std::fs;
use std::os::linux::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{major, minor};

use crate::disk::BLOCK_BYTES;
use crate::format::root_files;
use crate::units::u64_of;

/// Says which process holds the `.lock` of a log directory. Asked without touching the file:
/// `/proc/locks` names its inode.
pub fn of(directory: &Path) -> Option<String> {
    let lock = fs::metadata(directory.join(root_files::LOCK)).ok()?;
    let locks = fs::read_to_string("/proc/locks").ok()?;
    let held = holder(&locks, lock.st_dev(), lock.st_ino())?;
    Some(format!(
        "process {held} holds this directory: what it writes while this looks may seem damaged"
    ))
}

/// Says which process holds the lock of the log directory that contains a partition's folder.
pub fn of_partition(folder: &Path) -> Option<String> {
    of(std::path::absolute(folder).ok()?.parent()?)
}

/// Whether a `.log` that ended inside a batch at `length` bytes is one that a server is writing.
/// Whole blocks reach the file first, and the rest of the batch follows.
pub fn is_being_written(log: &Path, length: u64) -> bool {
    let Ok(log) = std::path::absolute(log) else { return false };
    let Some(folder) = log.parent().filter(|it| of_partition(it).is_some()) else { return false };
    let mut others = fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path());
    let is_newest = !others.any(|it| it.extension() == log.extension() && log < it);
    let has_grown = fs::metadata(&log).is_ok_and(|it| length < it.len());
    has_grown || (is_newest && length.is_multiple_of(u64_of(BLOCK_BYTES)))
}

fn holder(locks: &str, device: u64, inode: u64) -> Option<String> {
    // On btrfs and overlayfs `stat` names another anonymous device than the list does.
    let name = match major(device) {
        0 => format!(":{inode}"),
        major => format!("{major:02x}:{:02x}:{inode}", minor(device)),
    };
    locks.lines().find_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [_, _, _, "WRITE", process, file, ..] = words[..] else { return None };
        file.ends_with(&name).then(|| process.to_owned())
    })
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
        assert_eq!(holder(locks, disk, 131).as_deref(), Some("2089"));
        assert_eq!(holder(locks, anonymous, 132).as_deref(), Some("411"));
        assert_eq!(holder(locks, disk, 133), None, "it only waits");
        assert_eq!(holder(locks, other, 131), None);
    }
}
