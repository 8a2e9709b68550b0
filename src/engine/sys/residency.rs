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

/// No segment has a page this far after any of its bytes.
const BEYOND_END_BYTES: u64 = 4 << 30;

/// Whether the process may call `mincore`. A seccomp filter can refuse it.
static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
    // SAFETY: the range is empty, so the kernel writes nothing.
    unsafe { libc::mincore(std::ptr::null_mut(), 0, [0].as_mut_ptr()) == 0 }
});

/// Returns the parts of a range that are not in memory, in order. Returns `None` if the kernel
/// refuses the call or cannot map the file.
///
/// For a file that the user may not write, the kernel reports every page as present, even beyond
/// the file's end. The whole range then counts as missing.
pub(crate) fn holes(file: BorrowedFd<'_>, range: Range<u64>) -> Option<Vec<Range<u64>>> {
    if !*IS_ALLOWED {
        return None;
    }
    let page_bytes = u64_of(rustix::param::page_size());
    let start = range.start - range.start % page_bytes;
    let tested_bytes = (range.end - start).next_multiple_of(page_bytes);
    let length = usize_of(tested_bytes + BEYOND_END_BYTES);
    let mapping =
        MmapOptions::new().offset(start).len(length).map_raw_read_only(file.as_raw_fd()).ok()?;

    let mut states = [0; PAGES_PER_CALL];
    let mut holes: Vec<Range<u64>> = Vec::new();
    for first in (0..tested_bytes).step_by(PAGES_PER_CALL * usize_of(page_bytes)) {
        let count = usize_of((tested_bytes - first) / page_bytes).min(PAGES_PER_CALL);
        read_states(&mapping, first, &mut states[..count]).ok()?;
        for page in (0..count).filter(|&page| !is_present(states[page])) {
            let page_start = start + first + u64_of(page) * page_bytes;
            let hole = page_start.max(range.start)..(page_start + page_bytes).min(range.end);
            match holes.last_mut() {
                Some(previous) if previous.end == hole.start => previous.end = hole.end,
                _ => holes.push(hole),
            }
        }
    }

    if holes.is_empty() {
        read_states(&mapping, u64_of(length) - page_bytes, &mut states[..1]).ok()?;
        if is_present(states[0]) {
            holes.push(range);
        }
    }
    Some(holes)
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
