//! `uringlog-reserve`: space that the server holds while it runs, and gives up itself. A stop and a
//! recovery both write, and on a full disk nobody could delete a topic until they are over.
//!
//! It also covers the acknowledged records that only the journals have: a replay has to find room
//! for them. The shards leave no more unwritten than it covers.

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

/// Enough for the files of a new segment.
const ROLL_BYTES: u64 = 1 << 20;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Makes it `bytes` long unless space is short, and up to `extra` longer as far as there is room.
/// Returns how much it holds beyond `bytes`.
///
/// # Errors
/// As the system says; nothing is left of the file then.
pub(crate) fn hold(root: &Path, bytes: ByteCount, extra: ByteCount) -> io::Result<ByteCount> {
    let held = match fs::symlink_metadata(root.join(FILE_NAME)) {
        // A copy may have made it sparse, or put something else in its place.
        Ok(found) if found.is_file() => found.len().min(found.blocks() * BLOCK_BYTES),
        Ok(_) => return Ok(ByteCount(0)),
        Err(_) => 0,
    };
    let wanted = bytes.0.saturating_add(extra.0).min(free_bytes(root) / ROOM_FACTOR);
    if bytes.0 <= wanted && held < wanted {
        match allocate(root, ByteCount(wanted)) {
            Ok(()) => return Ok(ByteCount(wanted - bytes.0)),
            // Records may depend on what it holds already.
            Err(_) if bytes.0 <= held => {}
            Err(error) => {
                release(root);
                return Err(error);
            }
        }
    }
    Ok(ByteCount(held.saturating_sub(bytes.0).min(extra.0)))
}

/// Gives up the space for so many unwritten bytes and for a roll after them, but keeps `bytes`.
pub(crate) fn spend(root: &Path, bytes: ByteCount, unwritten: ByteCount) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = fs::File::from(rustix::fs::open(root.join(FILE_NAME), flags, Mode::empty())?);
    let held = file.metadata()?.len();
    file.set_len(held.saturating_sub(unwritten.0 + ROLL_BYTES).max(bytes.0).min(held))?;
    // A file system with a journal reuses freed blocks only after a commit.
    file.sync_all()
}

/// Before a start writes anything.
pub(crate) fn release_if_short(root: &Path) {
    let found = fs::symlink_metadata(root.join(FILE_NAME));
    if found.is_ok_and(|it| it.is_file() && free_bytes(root) / ROOM_FACTOR < it.len()) {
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

fn free_bytes(root: &Path) -> u64 {
    rustix::fs::statvfs(root).map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize))
}

fn allocate(root: &Path, bytes: ByteCount) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::open(root.join(FILE_NAME), flags, Mode::from(FILE_MODE))?;
    rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes.0)?;
    rustix::fs::fsync(file)?;
    fs::File::open(root)?.sync_all()
}
