//! Asks the file system about the blocks of a file (`FS_IOC_FIEMAP`, linux/fiemap.h).

use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};

/// `FIEMAP_EXTENT_DELALLOC` and `FIEMAP_EXTENT_UNWRITTEN`.
const NOT_ON_DEVICE: u32 = 0x4 | 0x800;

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

#[repr(C)]
struct Request {
    header: Header,
    extent: Extent,
}

/// Whether the file system says that no write to this range of a file has reached the device.
pub(crate) fn is_unwritten(file: &OwnedFd, range: Range<u64>) -> bool {
    let (start, length) = (range.start, range.end - range.start);
    let header = Header { start, length, extent_count: 1, ..Header::default() };
    let mut request = Request { header, extent: Extent::default() };
    let fiemap = libc::_IOWR::<Header>(b'f'.into(), 11);
    // SAFETY: the kernel writes the header and at most `extent_count` extents after it. `request`
    // has room for these and outlives the call; the borrow keeps the descriptor open.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), fiemap, &raw mut request) };
    let Request { header, extent: Extent { logical, length, flags, .. } } = request;
    let covers = logical <= range.start && range.end <= logical.saturating_add(length);
    result == 0 && header.mapped_extents == 1 && covers && flags & NOT_ON_DEVICE != 0
}
