//! Asks the kernel which pages of a file are in memory, with mincore(2).
//!
//! cachestat(2) would need no mapping, but it exists only since Linux 6.5, and it also counts the
//! pages that the device has yet to deliver.

use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};

use memmap2::MmapOptions;
use rustix::fs::{OFlags, fcntl_getfl};

use crate::units::{u64_of, usize_of};

/// A range that lies beyond the end of any segment.
const BEYOND_END: Range<u64> = 1 << 40..(1 << 40) + 1;

/// Returns the bytes of the pages of a range that are not in memory. Returns `None` if the kernel
/// does not tell, as under a seccomp filter.
pub(crate) fn absent_bytes(file: BorrowedFd<'_>, range: Range<u64>) -> Option<u64> {
    // For a file that the user may not write, the kernel reports every page as present.
    let is_writable = fcntl_getfl(file).ok()?.contains(OFlags::RDWR);
    if !is_writable && count_absent(file, BEYOND_END)? == 0 {
        return None;
    }
    count_absent(file, range)
}

fn count_absent(file: BorrowedFd<'_>, range: Range<u64>) -> Option<u64> {
    let page_bytes = rustix::param::page_size();
    let start = range.start - range.start % u64_of(page_bytes);
    let length = usize_of(range.end - start);
    // Nothing accesses the mapping, so it loads no page and raises no signal.
    let mut options = MmapOptions::new();
    let mapping = options.offset(start).len(length).map_raw_read_only(file.as_raw_fd()).ok()?;
    let mut states = vec![0_u8; length.div_ceil(page_bytes)];
    // SAFETY: the kernel accesses no mapped page. It writes one byte for each page of the mapping
    // to `states`, which has that many and is borrowed for the call.
    let result = unsafe { libc::mincore(mapping.as_mut_ptr().cast(), length, states.as_mut_ptr()) };
    let absent_pages = states.iter().filter(|state| *state & 1 == 0).count();
    (result == 0).then(|| u64_of(absent_pages * page_bytes))
}
