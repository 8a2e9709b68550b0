//! Counts the bytes that the block device under a directory writes, whichever process causes them.

use std::fs;
use std::path::Path;

/// The position of the written sectors in Linux's `Documentation/block/stat.rst`.
const WRITTEN_SECTORS_FIELD: usize = 6;
/// The kernel counts sectors of this size on every device.
const SECTOR_BYTES: u64 = 512;

/// Returns `None` for a file system without a block device of its own, such as tmpfs or btrfs.
pub fn written_bytes(directory: &Path) -> Option<u64> {
    let device = rustix::fs::stat(directory).ok()?.st_dev;
    let major = rustix::fs::major(device);
    let minor = rustix::fs::minor(device);
    let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    let sectors: u64 = stat.split_whitespace().nth(WRITTEN_SECTORS_FIELD)?.parse().ok()?;
    Some(sectors * SECTOR_BYTES)
}
