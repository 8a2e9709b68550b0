//! Errors of the kernel's own writeback that the last process has left behind.
//!
//! Linux keeps such an error with the file until somebody has seen it, and reports it to the next
//! sync, even one of a new process long after the disk has recovered. Recovery does not need it: it
//! reads what the device has, or writes the bytes again. So the error is collected beforehand, and
//! does not take the partition offline.

use std::path::Path;

use rustix::fs::OFlags;

use crate::disk::faults::FaultHook;
use crate::disk::fs;
use crate::disk::plain::{Extents, PlainDisk};
use crate::format::names::{FileKind, SegmentFile};
use crate::logger;
use crate::ring::{is_unwritten, stays_unwritten, take_writeback_error};
use crate::units::Offset;

/// A disk for a recovery or a replay. The blocks of a failed write read as they would after a
/// reboot, and can be written again.
pub fn recovery_disk(files_max: usize, faults: Option<FaultHook>) -> PlainDisk {
    PlainDisk::new(files_max, faults).for_recovery(Extents { is_unwritten, stays_unwritten })
}

/// Collects the errors of a folder's files that may not be synced: those of the segment before
/// `recovery_point` and later ones. Says whether a `.log` had one. Blocks.
pub fn collect(folder: &Path, recovery_point: Option<Offset>) -> bool {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let files =
        Vec::from_iter(entries.filter_map(|it| SegmentFile::parse(it.file_name().to_str()?)));
    let logs = files.iter().filter(|it| it.kind == FileKind::Log).map(|it| it.base);
    let first = logs.filter(|base| Some(*base) < recovery_point).max().unwrap_or_default();
    let mut has_failed = false;
    for name in files.iter().filter(|it| first <= it.base) {
        let path = folder.join(name.to_string());
        // Recovery names what is wrong with a file that can't be opened, or is a pipe.
        if let Ok(file) = fs::open_flags(&path, OFlags::RDONLY | OFlags::NONBLOCK)
            && let Err(error) = take_writeback_error(&file)
        {
            logger::warn!(
                "{}: an earlier write has failed ({error}); it is checked",
                path.display()
            );
            has_failed |= name.kind == FileKind::Log;
        }
    }
    has_failed
}
