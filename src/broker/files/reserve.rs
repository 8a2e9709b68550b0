//! `uringlog-reserve`: space that the server holds while it runs, and gives up itself. A stop and a
//! recovery both write, and on a full disk nobody could delete a topic until they are over.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{FallocateFlags, Mode, OFlags};

use crate::disk::plain::FILE_MODE;
use crate::units::ByteCount;

const FILE_NAME: &str = "uringlog-reserve";

/// With less free space than so many reserves, the space is needed for records and recovery.
const ROOM_FACTOR: u64 = 4;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Makes it, unless it is there or space is short.
///
/// # Errors
/// As the system says; nothing is left of the file then.
pub(crate) fn hold(root: &Path, bytes: ByteCount) -> io::Result<()> {
    let found = fs::symlink_metadata(root.join(FILE_NAME));
    // A copy may have made it sparse, or put something else in its place.
    let is_wanted = found.map_or(true, |it| it.is_file() && it.blocks() * BLOCK_BYTES < bytes.0);
    if bytes.0 == 0 || !is_wanted || is_short(root, bytes) {
        return Ok(());
    }
    allocate(root, bytes).inspect_err(|_| release(root))
}

/// Before a start writes anything.
pub(crate) fn release_if_short(root: &Path) {
    let found = fs::symlink_metadata(root.join(FILE_NAME));
    if found.is_ok_and(|it| it.is_file() && is_short(root, ByteCount(it.len()))) {
        tracing::warn!("the disk is nearly full: {FILE_NAME} makes room for this start");
        release(root);
    }
}

/// Removes it. Where that fails, so will the next write, and say why.
pub(crate) fn release(root: &Path) {
    let path = root.join(FILE_NAME);
    if fs::symlink_metadata(&path).is_ok_and(|it| it.is_file()) {
        let _ = fs::remove_file(path);
    }
}

fn is_short(root: &Path, bytes: ByteCount) -> bool {
    let free = rustix::fs::statvfs(root).map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize));
    free / ROOM_FACTOR < bytes.0
}

fn allocate(root: &Path, bytes: ByteCount) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::open(root.join(FILE_NAME), flags, Mode::from(FILE_MODE))?;
    rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes.0)?;
    rustix::fs::fsync(file)?;
    fs::File::open(root)?.sync_all()
}
