//! Asks the kernel which pages of a file are in memory, with mincore(2).
//!
//! cachestat(2) would need no mapping, but it exists only since Linux 6.5, and it also counts the
//! pages that the device has yet to deliver.

use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::LazyLock;

use memmap2::{MmapOptions, MmapRaw};

use crate::units::{u64_of, usize_of};

/// The number of pages that one call asks about.
const PAGES_PER_CALL: usize = 1024;

/// The length of each mapping. No segment is half as long.
const MAPPED_BYTES: u64 = 4 << 30;

/// Whether the process may call `mincore`. A seccomp filter can refuse it.
static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
    // SAFETY: the range is empty, so the kernel writes nothing.
    unsafe { libc::mincore(std::ptr::null_mut(), 0, [0].as_mut_ptr()) == 0 }
});

/// A mapping of a file, which is never accessed and serves only for questions about its pages. Like
/// a descriptor, it keeps a deleted file on the disk.
pub(crate) struct Residency {
    mapping: MmapRaw,
    /// For a file that the user may not write, the kernel reports every page as present.
    is_hidden: bool,
}

impl Residency {
    /// Returns `None` if the kernel refuses `mincore` or cannot map the file.
    pub fn of(file: BorrowedFd<'_>) -> Option<Residency> {
        if !*IS_ALLOWED {
            return None;
        }
        let length = usize_of(MAPPED_BYTES);
        let mapping = MmapOptions::new().len(length).map_raw_read_only(file.as_raw_fd()).ok()?;
        let mut beyond_end = [0];
        read_states(&mapping, MAPPED_BYTES - page_bytes(), &mut beyond_end).ok()?;
        Some(Residency { mapping, is_hidden: is_present(beyond_end[0]) })
    }

    /// Returns the parts of a range that may not be in memory, in order.
    pub fn holes(&self, range: Range<u64>) -> Vec<Range<u64>> {
        if self.is_hidden || MAPPED_BYTES < range.end {
            return vec![range];
        }
        let page_bytes = page_bytes();
        let start = range.start - range.start % page_bytes;
        let mut states = [0; PAGES_PER_CALL];
        let mut holes: Vec<Range<u64>> = Vec::new();
        for first in (start..range.end).step_by(PAGES_PER_CALL * usize_of(page_bytes)) {
            let count = usize_of((range.end - first).div_ceil(page_bytes)).min(PAGES_PER_CALL);
            if read_states(&self.mapping, first, &mut states[..count]).is_err() {
                return vec![range];
            }
            for page in (0..count).filter(|&page| !is_present(states[page])) {
                let page_start = first + u64_of(page) * page_bytes;
                let hole = page_start.max(range.start)..(page_start + page_bytes).min(range.end);
                match holes.last_mut() {
                    Some(previous) if previous.end == hole.start => previous.end = hole.end,
                    _ => holes.push(hole),
                }
            }
        }
        holes
    }
}

fn page_bytes() -> u64 {
    u64_of(rustix::param::page_size())
}

/// Fills `states` with one byte for each page of the mapping from `at` on.
fn read_states(mapping: &MmapRaw, at: u64, states: &mut [u8]) -> io::Result<()> {
    let length = states.len() * rustix::param::page_size();
    assert!(usize_of(at) + length <= mapping.len());
    let start = mapping.as_mut_ptr().wrapping_add(usize_of(at));
    // SAFETY: the kernel accesses no mapped page. It writes one byte for each page of the range to
    // `states`, which has that many and is borrowed for the call.
    let result = unsafe { libc::mincore(start.cast(), length, states.as_mut_ptr()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn is_present(state: u8) -> bool {
    state & 1 == 1
}
