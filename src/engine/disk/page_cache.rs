//! Tests whether the page cache has a byte of a file, and loads ranges into it without a copy.
//!
//! `POSIX_FADV_WILLNEED` allocates single pages, which costs more CPU than sending them does. So
//! [`load`] maps the range and asks for huge pages. If the file system supports large folios, the
//! kernel then reads in folios of 2 MiB, whatever the device's `read_ahead_kb` is.
//!
//! No code accesses the mapping. `MADV_POPULATE_READ` loads it, and returns an error where an
//! access would raise `SIGBUS`.

use std::io::{self, IoSliceMut};
use std::ops::Range;
use std::os::fd::OwnedFd;

use memmap2::{Advice, MmapOptions};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use crate::units::{Position, usize_of};

/// Huge pages are requested only with this page size. With larger pages, a huge page has up to
/// 512 MiB, and the kernel would read that much.
const SMALL_PAGE_BYTES: usize = 4 << 10;

/// Whether the page cache lacks the byte at `at`, so that a read would wait for the device. Returns
/// `false` if the file system can't tell.
pub(crate) fn lacks(file: &OwnedFd, at: Position) -> bool {
    let mut byte = [0];
    let buffers = &mut [IoSliceMut::new(&mut byte)];
    preadv2(file, buffers, at.0, ReadWriteFlags::NOWAIT) == Err(Errno::AGAIN)
}

/// Waits until the page cache has a range. The kernel goes on to read a few megabytes after it.
///
/// # Errors
/// The device fails, the file ends before the range, or the kernel is older than Linux 5.14.
pub(crate) fn load(file: &OwnedFd, range: Range<Position>) -> io::Result<()> {
    let length = usize_of((range.end - range.start).0);
    let mapping = MmapOptions::new().offset(range.start.0).len(length).map_raw_read_only(file)?;
    mapping.advise(Advice::Sequential)?;
    if rustix::param::page_size() == SMALL_PAGE_BYTES {
        // A kernel without huge pages refuses, and reads ahead as for any sequential reader.
        let _ = mapping.advise(Advice::HugePage);
    }
    mapping.advise(Advice::PopulateRead)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_has_shrunk_is_an_error_and_no_signal() {
        let file = tempfile::tempfile().expect("a temporary file");
        file.set_len(8 << 20).expect("it grows");
        let descriptor = OwnedFd::from(file.try_clone().expect("a descriptor"));
        let range = Position(1_000)..Position(8 << 20);
        load(&descriptor, range.clone()).expect("the file has the range");
        file.set_len(1 << 20).expect("it shrinks");
        assert!(load(&descriptor, range).is_err());
    }
}
