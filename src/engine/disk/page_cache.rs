//! Tests whether the page cache has a range of a file, and loads exact ranges into it without a
//! copy. The kernel's own read-ahead is turned off, because no scheduler could limit it.
//!
//! `POSIX_FADV_WILLNEED` allocates single pages, which costs more CPU than sending them does. So
//! [`load`] maps the aligned parts of 2 MiB and asks for huge pages. No code accesses that mapping.
//! `MADV_POPULATE_READ` loads it, and returns an error where an access would raise `SIGBUS`.

use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

use memmap2::{MmapOptions, MmapRaw};
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv2};

use crate::disk::fs;
use crate::sys::residency::Residency;
use crate::sys::usage::device_reads;
use crate::units::{Position, u64_of, usize_of};

/// The size and the alignment of the ranges that load at the least cost.
pub(crate) const HUGE_PAGE_BYTES: u64 = 2 << 20;
/// Huge pages are requested only with this page size. With larger pages, a huge page has up to
/// 512 MiB, and the kernel would read that much.
const SMALL_PAGE_BYTES: usize = 4 << 10;

/// A range that was found in memory counts as present for this long. The kernel may evict it at any
/// moment, and does so while a response waits for a slow reader.
pub(crate) const PRESENT_FOR: Duration = Duration::from_millis(50);

/// One byte in this many is sampled for its presence.
const TEST_EVERY_BYTES: usize = 256 << 10;
/// The samples avoid the end of a range. A header walk, or the remainder of a direct write, leaves
/// single pages there.
const UNTESTED_END_BYTES: u64 = 12 << 10;

/// The kernel may cut a `POSIX_FADV_WILLNEED` down to this length.
const ADVICE_BYTES_MIN: usize = 128 << 10;

/// The place from which [`load`] has got a range. For several parts, the greater one counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Source {
    Memory,
    Device,
}

/// The result of [`presence`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    /// The page cache has all of the range.
    Whole,
    /// A read of the range may wait for the device.
    Partial,
    /// The file system can't tell.
    Unknown,
}

/// Turns off the kernel's read-ahead for an open file. A file system that cannot tell what the page
/// cache lacks keeps it, because nothing would be loaded in its place.
pub(crate) fn stop_read_ahead(file: BorrowedFd<'_>) {
    // A read beyond the end of any segment starts no I/O.
    if read_without_waiting(file, 1 << 40).is_ok() {
        let _ = fadvise(file, 0, None, Advice::Random);
    }
}

/// Whether samples show that a read of the range would wait for the device. Returns `false` if the
/// file system can't tell. The kernel loads the first missing page that is tested.
pub(crate) fn lacks(file: BorrowedFd<'_>, range: Range<Position>) -> bool {
    let tested = range.start.0..range.end.0.saturating_sub(UNTESTED_END_BYTES);
    let mut samples = tested.rev().step_by(TEST_EVERY_BYTES);
    samples.any(|at| read_without_waiting(file, at) == Err(Errno::AGAIN))
}

/// Tests every page of a range, because direct writes between buffered ones leave small holes.
/// Where the kernel refuses that test, samples decide, and the first missing one is loaded.
pub(crate) fn presence(file: BorrowedFd<'_>, range: Range<u64>) -> Presence {
    presence_by(Residency::of(file).as_ref(), file, range)
}

/// Like [`presence`], for a caller that keeps the result of [`Residency::of`].
pub(crate) fn presence_by(
    residency: Option<&Residency>,
    file: BorrowedFd<'_>,
    range: Range<u64>,
) -> Presence {
    if let Some(residency) = residency {
        return if residency.holes(range).is_empty() { Presence::Whole } else { Presence::Partial };
    }

    let length = range.end - range.start;
    let parts = length.div_ceil(u64_of(TEST_EVERY_BYTES));
    for part in 0..parts {
        // Header walks leave single pages at both ends, so each sample is the middle of its part.
        match read_without_waiting(file, range.start + length * (2 * part + 1) / (2 * parts)) {
            Ok(1) => {}
            Err(Errno::AGAIN) => return Presence::Partial,
            Ok(_) | Err(_) => return Presence::Unknown,
        }
    }
    Presence::Whole
}

/// Fills `bytes`, and returns whether it has. It gives up rather than wait for the device, unless
/// the file system can't tell what the page cache lacks.
pub(crate) fn read_unless_cold(file: BorrowedFd<'_>, at: Position, bytes: &mut [u8]) -> bool {
    let length = bytes.len();
    let outcome = match preadv2(file, &mut [IoSliceMut::new(bytes)], at.0, ReadWriteFlags::NOWAIT) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => pread(file, bytes, at.0),
        outcome => outcome,
    };
    outcome == Ok(length)
}

/// Waits until the page cache has a range.
///
/// # Errors
/// The device fails, or the file ends before the range.
pub(crate) fn load(file: BorrowedFd<'_>, range: Range<u64>) -> io::Result<Source> {
    // On a busy processor, the device may have finished before this thread gets to wait for it.
    let reads_before = device_reads();
    let mut source = load_pages(file, range.clone())?;
    // That load has waited only for samples, and a hole may lie between them.
    let holes = Residency::of(file).map(|residency| residency.holes(range));
    for hole in holes.unwrap_or_default() {
        source = source.max(load_small_pages(file, hole)?);
    }
    Ok(if device_reads() == reads_before { source } else { Source::Device })
}

/// Loads a range. The result names the device only if a read has had to wait for it.
fn load_pages(file: BorrowedFd<'_>, range: Range<u64>) -> io::Result<Source> {
    let whole = range.start.next_multiple_of(HUGE_PAGE_BYTES)..huge_page_start(range.end);
    if whole.is_empty() || rustix::param::page_size() != SMALL_PAGE_BYTES {
        return load_small_pages(file, range);
    }
    let mapping = map_huge_pages(file, whole.clone());
    let mut source = load_small_pages(file, range.start..whole.start)?;
    for at in whole.clone().step_by(usize_of(HUGE_PAGE_BYTES)) {
        let end = at + HUGE_PAGE_BYTES;
        // The fault loads less if its own page is in memory, or if the kernel has no huge pages.
        let is_loaded = mapping.as_ref().is_ok_and(|mapping| fault_in(mapping, at - whole.start))
            && [at.midpoint(end), end - 1]
                .iter()
                .all(|&at| read_without_waiting(file, at) == Ok(1));
        if !is_loaded {
            source = source.max(load_small_pages(file, at..end)?);
        }
    }
    Ok(source.max(load_small_pages(file, whole.end..range.end)?))
}

/// The start of the huge page that holds a position.
pub(crate) fn huge_page_start(at: u64) -> u64 {
    at - at % HUGE_PAGE_BYTES
}

fn load_small_pages(file: BorrowedFd<'_>, range: Range<u64>) -> io::Result<Source> {
    let mut source = Source::Memory;
    if range.is_empty() {
        return Ok(source);
    }
    // The first advice makes the longest requests, and the others add what the kernel cut off.
    fadvise(file, range.start, NonZeroU64::new(range.end - range.start), Advice::WillNeed)?;
    for at in range.clone().step_by(ADVICE_BYTES_MIN).skip(1) {
        let length = (range.end - at).min(u64_of(ADVICE_BYTES_MIN));
        fadvise(file, at, NonZeroU64::new(length), Advice::WillNeed)?;
    }
    for at in range.rev().step_by(ADVICE_BYTES_MIN) {
        if read_without_waiting(file, at) == Ok(1) {
            continue;
        }
        source = Source::Device;
        if rustix::io::retry_on_intr(|| pread(file, &mut [0], at))? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(source)
}

/// Maps an aligned range so that a fault loads one huge page.
fn map_huge_pages(file: BorrowedFd<'_>, range: Range<u64>) -> io::Result<MmapRaw> {
    let length = usize_of(range.end - range.start);
    // After a hundred such faults on one open file, newer kernels read only the page that faults.
    let reopened = fs::open(format!("/proc/self/fd/{}", file.as_raw_fd()));
    let descriptor = reopened.as_ref().map_or(file.as_raw_fd(), AsRawFd::as_raw_fd);
    let mapping =
        MmapOptions::new().offset(range.start).len(length).map_raw_read_only(descriptor)?;
    drop(reopened);
    // Without this advice the kernel would read a second huge page.
    mapping.advise(memmap2::Advice::Random)?;
    mapping.advise(memmap2::Advice::HugePage)?;
    Ok(mapping)
}

fn fault_in(mapping: &MmapRaw, at: u64) -> bool {
    mapping.advise_range(memmap2::Advice::PopulateRead, usize_of(at), SMALL_PAGE_BYTES).is_ok()
}

/// Reads one byte. Returns 0 at the end of the file, and `EAGAIN` if the byte is not in memory.
fn read_without_waiting(file: BorrowedFd<'_>, at: u64) -> rustix::io::Result<usize> {
    let bytes_read = preadv2(file, &mut [IoSliceMut::new(&mut [0])], at, ReadWriteFlags::NOWAIT)?;
    confirm_end(file, at, bytes_read)
}

/// Linux 5.9 and 5.10 may read nothing from a missing page, as they do at the end of the file.
fn confirm_end(file: BorrowedFd<'_>, at: u64, bytes_read: usize) -> rustix::io::Result<usize> {
    if bytes_read == 0 && at < rustix::fs::fstat(file)?.st_size.unsigned_abs() {
        return Err(Errno::AGAIN);
    }
    Ok(bytes_read)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn huge_pages_still_load_whole_after_many_loads() {
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(&vec![1; usize_of(HUGE_PAGE_BYTES)]).expect("it is written");
        file.sync_all().expect("it is synced");
        stop_read_ahead(file.as_fd());
        let loads_whole = |_| {
            fadvise(&file, 0, None, Advice::DontNeed).expect("its pages are evicted");
            map_huge_pages(file.as_fd(), 0..HUGE_PAGE_BYTES)
                .is_ok_and(|mapping| fault_in(&mapping, 0))
                && !lacks(file.as_fd(), Position(0)..Position(HUGE_PAGE_BYTES))
        };
        let outcomes = Vec::from_iter((0..160).map(loads_whole));
        // A kernel without huge pages loads none whole.
        let mostly_whole =
            |part: &[bool]| part.len() < 2 * part.iter().filter(|&&whole| whole).count();
        assert_eq!(mostly_whole(&outcomes[140..]), mostly_whole(&outcomes[..20]), "{outcomes:?}");
    }

    #[test]
    fn a_load_brings_all_of_a_range_and_knows_when_it_was_there() {
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(&vec![1; 8 << 20]).expect("it is written");
        file.sync_all().expect("it is synced");
        stop_read_ahead(file.as_fd());
        let can_tell = read_without_waiting(file.as_fd(), 0) == Ok(1);
        for range in [4_096..140_000, 1 << 20..7 << 20, 2 << 20..6 << 20] {
            fadvise(&file, 0, None, Advice::DontNeed).expect("its pages are evicted");
            let first = load(file.as_fd(), range.clone()).expect("it is there");
            assert_eq!(presence(file.as_fd(), range.clone()), Presence::Whole);
            let second = load(file.as_fd(), range).expect("it is there");
            assert_eq!((first, second == Source::Memory), (Source::Device, can_tell));
        }
    }

    #[test]
    fn reading_nothing_before_the_end_means_a_missing_page() {
        let file = tempfile::tempfile().expect("a temporary file");
        file.set_len(100).expect("it grows");
        assert_eq!(confirm_end(file.as_fd(), 99, 1), Ok(1));
        assert_eq!(confirm_end(file.as_fd(), 99, 0), Err(Errno::AGAIN));
        assert_eq!(confirm_end(file.as_fd(), 100, 0), Ok(0));
    }

    #[test]
    fn a_file_that_has_shrunk_is_an_error_and_no_signal() {
        let file = tempfile::tempfile().expect("a temporary file");
        for range in [1_000..8 << 20, HUGE_PAGE_BYTES..2 * HUGE_PAGE_BYTES] {
            file.set_len(8 << 20).expect("it grows");
            load(file.as_fd(), range.clone()).expect("the file has the range");
            file.set_len(1 << 20).expect("it shrinks");
            assert!(load(file.as_fd(), range).is_err());
        }
    }
}
