//! Write-behind on a shard: its settings, the test whether a file system supports it, the limit on
//! unwritten bytes, and the timer that writes the cached batches to their segments.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use rustix::fs::{AtFlags, StatxFlags, statx};
use tokio::sync::watch;

use super::PlanRunner;
use crate::disk::plain::file_system_type;
use crate::disk::{BLOCK_BYTES, dirfd};
use crate::log::CacheLimits;
use crate::shard::runtime::now;
use crate::units::{ByteCount, byte_count, u64_of};

/// The interval at which the logs are asked to write out their cached batches, while any log has
/// unwritten bytes.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// The magic numbers of ext4 and XFS. Other file systems refuse `O_DIRECT`, ignore it, or make it
/// slow.
const DIRECT_FILE_SYSTEMS: [u32; 2] = [0xef53, 0x5846_5342];

/// Lets the device mode acknowledge an append when the commit journal has it, and write its segment
/// later, in large direct writes. The segment files lag by up to two seconds. After a crash they
/// are complete only once the directory has been opened again.
///
/// It takes effect on ext4 and XFS, with a commit journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct WriteBehind {
    /// Memory for the batches that wait for their file, and for readers at the end of a log.
    pub cache_bytes_max: ByteCount,
    /// Whether the plain-file engine also bypasses the page cache. The ring always does.
    pub is_direct_on_plain_files: bool,
    /// See `CacheLimits::unwritten_ms_max`. Only a server raises it.
    pub unwritten_ms_max: u64,
}

impl WriteBehind {
    /// Returns the default settings for a write cache of at most `cache_bytes_max`.
    pub fn new(cache_bytes_max: ByteCount) -> WriteBehind {
        let CacheLimits { unwritten_ms_max, .. } = CacheLimits::new(cache_bytes_max);
        WriteBehind { cache_bytes_max, is_direct_on_plain_files: false, unwritten_ms_max }
    }

    pub(super) fn limits(self) -> CacheLimits {
        let WriteBehind { cache_bytes_max, unwritten_ms_max, .. } = self;
        let page_bytes = byte_count(rustix::param::page_size());
        let defaults = CacheLimits::new(cache_bytes_max).with_page_size(page_bytes);
        CacheLimits { unwritten_ms_max, ..defaults }
    }
}

/// The reason why a directory cannot use direct writes. Its segments are then written through the
/// page cache, before each acknowledgement.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoDirectWrites {
    /// The file system is not one of those on which direct writes work well.
    #[error("the file system is neither ext4 nor XFS")]
    FileSystem,
    /// The mount does not support direct I/O, like ext4 with `data=journal`.
    #[error("the file system is mounted without direct I/O")]
    Unsupported,
    /// The device's sectors are larger than a block of the cache.
    #[error("direct I/O needs an alignment of {0} bytes here")]
    Alignment(u32),
}

/// Checks that segments can be written by direct I/O on the file system of this regular file.
///
/// # Errors
/// The reason why they cannot.
pub fn check_direct_writes(file: &Path) -> Result<(), NoDirectWrites> {
    let is_supported =
        file_system_type(file).is_some_and(|magic| DIRECT_FILE_SYSTEMS.contains(&magic));
    if !is_supported {
        return Err(NoDirectWrites::FileSystem);
    }

    // Before Linux 6.1 the kernel does not report the alignment. The journal's own probe is then
    // the only test.
    let Some(alignment) = direct_io_alignment(file) else { return Ok(()) };
    if alignment == 0 {
        return Err(NoDirectWrites::Unsupported);
    }
    if u64_of(BLOCK_BYTES) < u64::from(alignment) {
        return Err(NoDirectWrites::Alignment(alignment));
    }
    Ok(())
}

/// Returns the alignment that direct I/O on a file needs, if the kernel reports it. Zero means that
/// the file does not support direct I/O.
fn direct_io_alignment(file: &Path) -> Option<u32> {
    let resolved = dirfd::resolve(file);
    let status =
        statx(resolved.descriptor(), &resolved.path, AtFlags::empty(), StatxFlags::DIOALIGN)
            .ok()?;
    if status.stx_mask & StatxFlags::DIOALIGN.bits() == 0 {
        return None;
    }
    Some(status.stx_dio_offset_align.max(status.stx_dio_mem_align))
}

/// Runs the write-out timer. It does not wake up while no log has unwritten bytes.
pub(crate) async fn write_out_periodically(runner: Rc<PlanRunner>) {
    loop {
        runner.unwritten_begun.notified().await;
        while runner.partitions.logs().has_unwritten() {
            tokio::time::sleep(CHECK_EVERY).await;
            if runner.partitions.is_stopped() {
                return;
            }
            runner.in_turn(|logs| logs.write_out(now()));
        }
    }
}

impl PlanRunner {
    /// Limits the unwritten bytes to the shard's share of what the reserve covers.
    pub(super) fn apply_unwritten_limit(&self) {
        let Some(directory) = self.host.directory() else { return };
        if let Some(limit) = *directory.unwritten_limit().borrow() {
            self.partitions.logs_mut().limit_unwritten(limit);
        }
    }
}

/// Applies each change of the limit on unwritten bytes.
pub(crate) async fn follow_unwritten_limit(
    runner: Rc<PlanRunner>,
    mut limit: watch::Receiver<Option<ByteCount>>,
) {
    while limit.changed().await.is_ok() {
        runner.apply_unwritten_limit();
    }
}
