//! File ranges that the page cache holds go to their sockets by `sendfile`, on the ring's thread.
//!
//! Every splice of the ring is a kernel worker's, which pays only where the device is waited for.
//! A reader of cold data finds some ranges cached too, by read-ahead, and sending those would have
//! the shard start the next read. So the ring splices a file until many of its ranges in a row
//! were cached.

use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::sync::OnceLock;

use rustix::io::Errno;

use crate::ring::affinity::is_allowed;
use crate::ring::disk::RingDisk;
use crate::ring::inline::read_without_waiting;
use crate::ring::limits::page_bytes;
use crate::ring::setup::errno_of;
use crate::ring::splice::Source;
use crate::units::{ByteCount, Position, u64_of, usize_of};

const SPLICED_FIRST: u32 = 16;
/// Of one range; the ring sends the rest.
const BYTES_MAX: u64 = 2 << 20;
/// Since Linux 6.5; `libc` does not name it for every target.
const SYS_CACHESTAT: libc::c_long = 451;

impl RingDisk {
    /// Sends what can go without waiting, and returns how much that was. A real error comes again
    /// in the ring.
    pub(crate) fn send_cached(
        &mut self,
        source: &Source,
        (at, length): (Position, ByteCount),
        socket: BorrowedFd<'_>,
    ) -> ByteCount {
        let (id, file) = match source {
            Source::Own(id) => (Some(*id), self.descriptor_of(*id).cloned()),
            Source::Lent(file) => (None, Some(file.clone())),
        };
        let length = length.0.min(BYTES_MAX);
        let Some(file) = file.filter(|_| self.inline.sends_cached && 0 < length) else {
            return ByteCount(0);
        };
        let in_a_row = self.inline.cached_in_a_row.entry(id).or_default();
        *in_a_row = if is_cached(&file, at.0, length) { in_a_row.saturating_add(1) } else { 0 };
        let send = || rustix::fs::sendfile(socket, &file, Some(&mut { at.0 }), usize_of(length));
        let sent = (SPLICED_FIRST < *in_a_row).then(send).and_then(Result::ok);
        self.counters.inline_sends += u64::from(sent.is_some());
        ByteCount(u64_of(sent.unwrap_or(0)))
    }
}

/// Whether the kernel has the call, and no filter forbids it.
pub(super) fn can_be_asked() -> bool {
    static FOUND: OnceLock<bool> = OnceLock::new();
    *FOUND.get_or_init(|| is_allowed(|| cached_pages(-1, 0, 1) == Err(Errno::BADF)))
}

/// Pages count as cached while they are being read, so the last byte is tried too.
fn is_cached(file: &OwnedFd, at: u64, length: u64) -> bool {
    let last = at + length - 1;
    let pages = last / page_bytes() - at / page_bytes() + 1;
    cached_pages(file.as_raw_fd(), at, length) == Ok(pages)
        && read_without_waiting(file, last, &mut [0])
}

fn cached_pages(descriptor: libc::c_int, at: u64, length: u64) -> rustix::io::Result<u64> {
    let (range, mut counts) = ([at, length], [0_u64; 5]);
    // SAFETY: the kernel reads `struct cachestat_range` and writes `struct cachestat`, which are
    // two and five `u64`; it checks the descriptor, and changes nothing else.
    match unsafe { libc::syscall(SYS_CACHESTAT, descriptor, &range, &mut counts, 0) } {
        0 => Ok(counts[0]),
        _ => Err(Errno::from_raw_os_error(errno_of(&std::io::Error::last_os_error()))),
    }
}
