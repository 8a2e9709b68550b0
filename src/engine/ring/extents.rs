//! Asks the file system about the blocks of a file (`FS_IOC_FIEMAP`, linux/fiemap.h).

use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};

const FIEMAP_FLAG_SYNC: u32 = 0x1;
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

#[repr(C)]
struct Request {
    header: Header,
    extent: Extent,
}

/// Whether the file system says that no write to this range of a file has reached the device.
pub(crate) fn is_unwritten(file: &OwnedFd, range: Range<u64>) -> bool {
    let Ok(Some(extent)) = first_extent(file, &range, 0) else { return false };
    let covers = extent.logical <= range.start && range.end <= extent.end();
    covers && extent.flags & (FIEMAP_EXTENT_DELALLOC | FIEMAP_EXTENT_UNWRITTEN) != 0
}

/// Whether a block of a range that was just written counts as unwritten even after its writeback.
/// Only a range with an unwritten extent is written back, and the file's next sync still reports
/// the errors of that.
pub(crate) fn stays_unwritten(file: &OwnedFd, range: Range<u64>) -> bool {
    // XFS keeps many dirty pages over unwritten extents, and looks the extent up at each writeback.
    let is_xfs = || {
        rustix::fs::fstatfs(file).is_ok_and(|it| u32::try_from(it.f_type) == Ok(XFS_SUPER_MAGIC))
    };
    let ask = |flags| has_unwritten(file, range.clone(), flags);
    // The first writeback may only report an earlier failure.
    let ask_after_writeback = || ask(FIEMAP_FLAG_SYNC).or_else(|_| ask(FIEMAP_FLAG_SYNC));
    // Any other error means that the file system or a seccomp filter has no answer.
    let has_failed = |it: io::Error| matches!(it.raw_os_error(), Some(libc::EIO | libc::ENOMEM));
    ask(0).unwrap_or_else(has_failed) && !is_xfs() && ask_after_writeback().unwrap_or(true)
}

fn has_unwritten(file: &OwnedFd, mut range: Range<u64>, flags: u32) -> io::Result<bool> {
    while !range.is_empty()
        && let Some(extent) = first_extent(file, &range, flags)?
        && range.start < extent.end()
        && extent.logical < range.end
    {
        if extent.flags & FIEMAP_EXTENT_UNWRITTEN != 0 {
            return Ok(true);
        }
        range.start = extent.end();
    }
    Ok(false)
}

fn first_extent(file: &OwnedFd, range: &Range<u64>, flags: u32) -> io::Result<Option<Extent>> {
    let start = range.start;
    let length = range.end - range.start;
    let header = Header { start, length, flags, extent_count: 1, ..Header::default() };
    let mut request = Request { header, extent: Extent::default() };
    let fiemap = libc::_IOWR::<Header>(b'f'.into(), 11);
    // SAFETY: the kernel writes the header and at most `extent_count` extents after it. `request`
    // has room for these and outlives the call; the borrow keeps the descriptor open.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), fiemap, &raw mut request) };
    match result {
        0 => Ok((request.header.mapped_extents == 1).then_some(request.extent)),
        _ => Err(io::Error::last_os_error()),
    }
}
