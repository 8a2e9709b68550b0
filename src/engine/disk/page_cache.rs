//! Reads from the page cache without waiting for the device, and loads exact ranges into it. The
//! kernel's own read-ahead is mostly turned off, because no scheduler could limit it.

use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::BorrowedFd;

use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv2};

use crate::sys::residency::absent_bytes;
use crate::sys::usage::device_reads;
use crate::units::{Position, u64_of};

/// The kernel may cut a `POSIX_FADV_WILLNEED` down to this length.
const ADVICE_BYTES_MIN: usize = 128 << 10;

/// The place from which [`load`] has got a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    Memory,
    Device,
}

/// Turns off the kernel's read-ahead for an open file.
pub(crate) fn stop_read_ahead(file: BorrowedFd<'_>) {
    let _ = fadvise(file, 0, None, Advice::Random);
}

/// Turns the kernel's read-ahead on again.
pub(crate) fn allow_read_ahead(file: BorrowedFd<'_>) {
    let _ = fadvise(file, 0, None, Advice::Normal);
}

/// Fills `bytes` if the page cache has them, and returns whether it has. Otherwise the kernel may
/// begin to load them.
pub(crate) fn read(file: BorrowedFd<'_>, at: Position, bytes: &mut [u8]) -> bool {
    without_device(|| read_without_wait(file, at, bytes))
}

/// Whether the page cache has the first and the last byte of a range, as [`read`] tells.
pub(crate) fn has_ends(file: BorrowedFd<'_>, range: Range<Position>) -> bool {
    let ends = [range.start, Position(range.end.0 - 1)];
    without_device(|| ends.into_iter().all(|at| read_without_wait(file, at, &mut [0])))
}

/// A read that must not wait still starts the device, and succeeds if that answers at once.
fn without_device(read: impl FnOnce() -> bool) -> bool {
    let reads_before = device_reads();
    read() && device_reads() == reads_before
}

fn read_without_wait(file: BorrowedFd<'_>, at: Position, bytes: &mut [u8]) -> bool {
    let length = bytes.len();
    match preadv2(file, &mut [IoSliceMut::new(bytes)], at.0, ReadWriteFlags::NOWAIT) {
        // Some file systems, such as tmpfs and NFS, know no reads that must not wait.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
            let is_present = absent_bytes(file, at.0..at.0 + u64_of(length)) == Some(0);
            is_present && pread(file, bytes, at.0) == Ok(length)
        }
        outcome => outcome == Ok(length),
    }
}

/// Waits until the page cache has a range, without copying it.
///
/// # Errors
/// The device fails, or the file ends before the range.
pub(crate) fn load(file: BorrowedFd<'_>, range: Range<u64>) -> io::Result<Source> {
    // On a busy processor, the device may have finished before this thread gets to wait for it.
    let reads_before = device_reads();
    // The first advice makes the longest requests, and the others add what the kernel cut off.
    fadvise(file, range.start, NonZeroU64::new(range.end - range.start), Advice::WillNeed)?;
    for at in range.clone().step_by(ADVICE_BYTES_MIN).skip(1) {
        let length = (range.end - at).min(u64_of(ADVICE_BYTES_MIN));
        fadvise(file, at, NonZeroU64::new(length), Advice::WillNeed)?;
    }

    let mut has_waited = false;
    for at in range.rev().step_by(ADVICE_BYTES_MIN) {
        if read_without_wait(file, Position(at), &mut [0]) {
            continue;
        }
        has_waited = true;
        if rustix::io::retry_on_intr(|| pread(file, &mut [0], at))? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let has_used_device = has_waited || device_reads() != reads_before;
    Ok(if has_used_device { Source::Device } else { Source::Memory })
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn a_load_brings_all_of_a_range_and_knows_when_it_was_there() {
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(&vec![1; 8 << 20]).expect("it is written");
        file.sync_all().expect("it is synced");
        stop_read_ahead(file.as_fd());
        for range in [4_096..140_000, 1 << 20..7 << 20] {
            fadvise(&file, 0, None, Advice::DontNeed).expect("its pages are evicted");
            // On tmpfs the pages are the file.
            let was_evicted = absent_bytes(file.as_fd(), range.clone()) != Some(0);
            let first = load(file.as_fd(), range.clone()).expect("it is there");
            assert_eq!(first == Source::Device, was_evicted);
            let mut bytes = vec![0; range.clone().count()];
            pread(&file, &mut bytes, range.start).expect("it is there");
            assert!(read(file.as_fd(), Position(range.start), &mut bytes));
            assert_eq!(absent_bytes(file.as_fd(), 7 << 20..8 << 20) != Some(0), was_evicted);
            assert_eq!(load(file.as_fd(), range).expect("it is there"), Source::Memory);
        }
    }

    #[test]
    fn a_file_that_has_shrunk_is_an_error() {
        let file = tempfile::tempfile().expect("a temporary file");
        file.set_len(1 << 20).expect("it grows");
        assert!(load(file.as_fd(), 1_000..8 << 20).is_err());
        assert!(!read(file.as_fd(), Position((1 << 20) - 1), &mut [0; 2]));
    }
}
