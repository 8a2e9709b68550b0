//! The operations on the reserve's file that need no state. A start uses them before it has a
//! [`Reserve`](super::Reserve).

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{FallocateFlags, OFlags, fallocate};

use super::PIECE_BYTES;
use super::space::{free_bytes, is_full, is_out_of_space, unused_bytes};
use crate::disk::fs::{self, File};
use crate::disk::plain::file_system_type;
use crate::format::root_files::RESERVE;
use crate::logger;
use crate::units::{ByteCount, u64_of};

/// A start and a stop write a few small files for each partition.
const ROOM_PER_ENTRY_BYTES: u64 = 16 << 10;

/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;

const XFS_MAGIC: u32 = 0x5846_5342;

/// Frees the space that a start needs, if the disk lacks it. Returns the bytes that the file has
/// held until now, which [`Reserve::adopt`](super::Reserve::adopt) takes back.
pub fn make_room_to_start(root: &Path) -> ByteCount {
    let found_bytes = reserved_bytes(root).unwrap_or(0);
    // A copy of the directory may have left a file that this user can remove, but not shorten.
    let is_denied = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    if open(root, OFlags::empty()).is_err_and(is_denied) {
        remove(root);
    }
    if 0 < make_room(root, 0, 0) {
        logger::warn!("the disk is full: {RESERVE} makes room for this start");
    }
    ByteCount(found_bytes)
}

/// Frees at most `bytes` of the file. Returns the number of freed bytes.
pub(crate) fn give_up(root: &Path, bytes: u64) -> u64 {
    let reserved_bytes = reserved_bytes(root).unwrap_or(0);
    let freed_bytes = bytes.min(reserved_bytes);
    if freed_bytes == 0 {
        return 0;
    }
    match shorten(root, reserved_bytes - freed_bytes) {
        Ok(()) => freed_bytes,
        Err(error) => {
            logger::warn!("cannot use {RESERVE}: {error}");
            0
        }
    }
}

/// Whether the file still has space to free records with.
pub(crate) fn is_usable(root: &Path) -> bool {
    reserved_bytes(root).is_some_and(|bytes| PIECE_BYTES <= bytes)
}

/// Shortens the file until the disk has room for a start or a stop, and for `extra_bytes`. The file
/// keeps `kept_bytes`. Returns the number of freed bytes.
pub(super) fn make_room(root: &Path, extra_bytes: u64, kept_bytes: u64) -> u64 {
    let spare_bytes = reserved_bytes(root).unwrap_or(0).saturating_sub(kept_bytes);
    if spare_bytes == 0 {
        return 0;
    }
    let entries = fs::read_dir(root).map_or(0, Iterator::count);
    let room_bytes = PIECE_BYTES + u64_of(entries) * ROOM_PER_ENTRY_BYTES + extra_bytes;
    let mut step_bytes = room_bytes.saturating_sub(free_bytes(root));
    if step_bytes == 0 && !can_grow(root) {
        step_bytes = room_bytes;
    }

    let mut freed_bytes = 0;
    while 0 < step_bytes {
        let unused_before = unused_bytes(root);
        let bytes = give_up(root, step_bytes.min(spare_bytes - freed_bytes));
        freed_bytes += bytes;
        // Freed blocks may first have to fill up the part of the disk that only root may use. But
        // if another program has taken them, it would take all further ones too.
        let is_taken = unused_bytes(root) < unused_before + bytes / 2;
        let is_over = bytes == 0 || is_taken || can_grow(root);
        step_bytes = if is_over { 0 } else { room_bytes };
    }
    freed_bytes
}

/// The bytes for which the file has blocks, or `None` if something else has its name. A copy of the
/// directory may have made the file sparse.
pub(super) fn reserved_bytes(root: &Path) -> Option<u64> {
    match fs::symlink_metadata(root.join(RESERVE)) {
        Ok(metadata) if metadata.is_file() => {
            Some(metadata.len().min(metadata.blocks() * SECTOR_BYTES))
        }
        Ok(_) => None,
        Err(_) => Some(0),
    }
}

/// Creates the file if it is missing, and durably gives it the blocks for `length` bytes.
pub(super) fn allocate(root: &Path, length: u64) -> io::Result<()> {
    let file = open(root, OFlags::CREATE)?;
    fallocate(&file, FallocateFlags::empty(), 0, length)?;
    file.sync_all()?;
    fs::sync_directory(root)
}

pub(super) fn shorten(root: &Path, length: u64) -> io::Result<()> {
    let file = open(root, OFlags::empty())?;
    let is_xfs = file_system_type(root) == Some(XFS_MAGIC);
    file.set_len(length)?;
    // Other file systems reuse freed blocks only after a commit. XFS offers them at once, so a
    // sync would only give other programs the time to take them.
    if is_xfs { Ok(()) } else { file.sync_all() }
}

/// Removes the file. An error is ignored: the next write fails too, and reports why.
pub(super) fn remove(root: &Path) {
    let path = root.join(RESERVE);
    if fs::symlink_metadata(&path).is_ok_and(|metadata| metadata.is_file()) {
        let _ = fs::remove_file(path);
    }
}

pub(super) fn open(root: &Path, extra_flags: OFlags) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | extra_flags;
    Ok(fs::open_flags(root.join(RESERVE), flags)?)
}

/// Tries whether this process gets further blocks. `statvfs` shows neither a user's quota nor the
/// blocks that root may use.
fn can_grow(root: &Path) -> bool {
    let Ok(file) = open(root, OFlags::empty()) else { return true };
    let Ok(length) = file.metadata().map(|metadata| metadata.len()) else { return true };
    let result = fallocate(&file, FallocateFlags::empty(), length, PIECE_BYTES / 2);
    // A file that stays longer does no harm, and the next `maintain` shortens it.
    let _ = if is_full(root) { shorten(root, length) } else { file.set_len(length) };
    !result.is_err_and(|errno| is_out_of_space(&errno.into()))
}
