//! Clears the errors of the kernel's writeback that the previous process has left behind.
//!
//! Linux keeps such an error with the file until a process has seen it. The next sync reports it,
//! even in a new process and long after the disk has recovered. Recovery does not need the error:
//! it reads what the device has, or writes the bytes again. So the error is collected before
//! recovery, and does not take the partition offline.

use std::path::Path;

use rustix::fs::OFlags;

use crate::disk::faults::FaultHook;
use crate::disk::fs;
use crate::disk::plain::{Extents, PlainDisk};
use crate::format::names::{FileKind, SegmentFile};
use crate::logger;
use crate::ring::{is_unwritten, stays_unwritten, take_writeback_error};
use crate::units::Offset;

/// Returns a disk for a recovery or a replay. On this disk, the blocks of a failed write read as
/// they would after a reboot, and can be written again.
pub fn recovery_disk(files_max: usize, faults: Option<FaultHook>) -> PlainDisk {
    PlainDisk::new(files_max, faults).for_recovery(Extents { is_unwritten, stays_unwritten })
}

/// Collects and logs the writeback errors of a partition's files that may not be synced: those of
/// the last segment that begins before `recovery_point`, and of all later segments. Returns whether
/// a `.log` had an error. This blocks.
pub fn collect(folder: &Path, recovery_point: Option<Offset>) -> bool {
    let files = segment_files(folder);
    let first_unsynced = match recovery_point {
        Some(recovery_point) => files
            .iter()
            .filter(|file| file.kind == FileKind::Log && file.base < recovery_point)
            .map(|file| file.base)
            .max()
            .unwrap_or_default(),
        None => Offset(0),
    };

    let mut has_log_failed = false;
    for name in files.iter().filter(|file| first_unsynced <= file.base) {
        let path = folder.join(name.to_string());
        // Recovery reports a file that cannot be opened, and a named pipe in place of a file.
        // Opening such a pipe would hang without `NONBLOCK`.
        if let Ok(file) = fs::open_flags(&path, OFlags::RDONLY | OFlags::NONBLOCK)
            && let Err(error) = take_writeback_error(&file)
        {
            logger::warn!(
                "{}: an earlier write has failed ({error}); it is checked",
                path.display()
            );
            has_log_failed |= name.kind == FileKind::Log;
        }
    }
    has_log_failed
}

/// Lists the segment files in a folder. A folder or an entry that cannot be read is skipped.
fn segment_files(folder: &Path) -> Vec<SegmentFile> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    entries.flatten().filter_map(|entry| SegmentFile::parse(entry.file_name().to_str()?)).collect()
}
