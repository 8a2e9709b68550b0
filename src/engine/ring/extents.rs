//! Asks the file system about the blocks of a file (`FS_IOC_FIEMAP`, linux/fiemap.h).
//!
//! An *extent* is a run of blocks. It is *unwritten* if its blocks are allocated but hold no data
//! yet, so that they read as zeros from the device.

use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};

const NO_FLAGS: u32 = 0;
/// Makes the kernel write the file back before it reports the extents.
const FIEMAP_FLAG_SYNC: u32 = 0x1;
/// The extent's data is only in the page cache, and has no blocks yet.
const FIEMAP_EXTENT_DELALLOC: u32 = 0x4;
const FIEMAP_EXTENT_UNWRITTEN: u32 = 0x800;
const XFS_SUPER_MAGIC: u32 = 0x5846_5342;

/// `struct fiemap`, without its extents.
#[repr(C)]
#[derive(Default)]
struct Header {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
}

/// `struct fiemap_extent`.
#[repr(C)]
#[derive(Default)]
struct Extent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved64: [u64; 2],
    flags: u32,
    reserved: [u32; 3],
}

impl Extent {
    fn end(&self) -> u64 {
        self.logical.saturating_add(self.length)
    }
}

/// A `struct fiemap` with room for one extent.
#[repr(C)]
struct Request {
    header: Header,
    extent: Extent,
}

/// Whether the file system says that no write to this range of a file has reached the device.
pub(crate) fn is_unwritten(file: &OwnedFd, range: Range<u64>) -> bool {
    let Ok(Some(extent)) = first_extent(file, &range, NO_FLAGS) else { return false };
    let covers_range = extent.logical <= range.start && range.end <= extent.end();
    let has_no_data = extent.flags & (FIEMAP_EXTENT_DELALLOC | FIEMAP_EXTENT_UNWRITTEN) != 0;
    covers_range && has_no_data
}

/// Whether a range that was just written has a block that the file system still reports as
/// unwritten after the range's writeback.
///
/// This function starts a writeback only if the range has an unwritten extent. The file's next sync
/// still reports any error of that writeback.
pub(crate) fn stays_unwritten(file: &OwnedFd, range: Range<u64>) -> bool {
    let may_be_unwritten = match has_unwritten_extent(file, range.clone(), NO_FLAGS) {
        Ok(has_unwritten) => has_unwritten,
        // Any other error means that the file system or a seccomp filter does not allow the query.
        Err(error) => matches!(error.raw_os_error(), Some(libc::EIO | libc::ENOMEM)),
    };
    if !may_be_unwritten {
        return false;
    }
    // XFS keeps many dirty pages over unwritten extents, and looks the extent up at each writeback.
    if is_on_xfs(file) {
        return false;
    }

    // The first writeback may only report an earlier failure, so an error gets a second attempt.
    for _ in 0..2 {
        if let Ok(has_unwritten) = has_unwritten_extent(file, range.clone(), FIEMAP_FLAG_SYNC) {
            return has_unwritten;
        }
    }
    true
}

fn is_on_xfs(file: &OwnedFd) -> bool {
    let Ok(file_system) = rustix::fs::fstatfs(file) else { return false };
    u32::try_from(file_system.f_type) == Ok(XFS_SUPER_MAGIC)
}

fn has_unwritten_extent(file: &OwnedFd, mut range: Range<u64>, flags: u32) -> io::Result<bool> {
    while !range.is_empty() {
        let Some(extent) = first_extent(file, &range, flags)? else { break };
        let overlaps_range = range.start < extent.end() && extent.logical < range.end;
        if !overlaps_range {
            break;
        }
        if extent.flags & FIEMAP_EXTENT_UNWRITTEN != 0 {
            return Ok(true);
        }
        range.start = extent.end();
    }
    Ok(false)
}

/// Returns the first extent that the file system reports for the range.
fn first_extent(file: &OwnedFd, range: &Range<u64>, flags: u32) -> io::Result<Option<Extent>> {
    let header = Header {
        start: range.start,
        length: range.end - range.start,
        flags,
        extent_count: 1,
        ..Header::default()
    };
    let mut request = Request { header, extent: Extent::default() };
    let fs_ioc_fiemap = libc::_IOWR::<Header>(b'f'.into(), 11);
    // SAFETY: the kernel writes the header and at most `extent_count` extents after it. `request`
    // has room for these and outlives the call; the borrow keeps the descriptor open.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), fs_ioc_fiemap, &raw mut request) };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    let has_extent = request.header.mapped_extents == 1;
    Ok(has_extent.then_some(request.extent))
}
