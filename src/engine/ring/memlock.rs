//! The process's share of locked memory (`RLIMIT_MEMLOCK`), for rings and registered buffers.
//!
//! All processes of a user share that limit, and some kernels, such as 6.18, refuse a new ring once
//! it is used up. So a process takes at most half of it. Buffers get at most a quarter, because an
//! unregistered buffer only costs some CPU.

use std::io;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use io_uring::IoUring;
use rustix::io::Errno;

use crate::ring::error::{self, RingError};
use crate::ring::limits;
use crate::ring::setup::RingOptions;

/// The smallest submission queue that saves memory: a ring takes two pages in any case.
const ENTRIES_MIN: u32 = 32;
/// The largest submission queue that the kernel grants.
const ENTRIES_MAX: u32 = 32_768;
const SQE_BYTES: u64 = 64;
const CQE_BYTES: u64 = 16;
const SQ_INDEX_BYTES: u64 = 4;
/// An upper bound on the heads, tails and flags before the completion queue.
const HEADER_BYTES: u64 = 512;

static USAGE: Mutex<Usage> = Mutex::new(Usage { rings: 0, buffers: 0 });

#[derive(Clone, Copy, Debug)]
struct Usage {
    rings: u64,
    buffers: u64,
}

/// Counts locked memory as used until it is dropped.
#[derive(Debug)]
pub(crate) struct Charge(Usage);

impl Charge {
    /// Counts a ring. Its size should come from [`RingOptions::within`].
    pub fn for_ring(bytes: u64) -> Charge {
        let rings = if ring_limit().is_some() { bytes } else { 0 };
        usage().rings += rings;
        Charge(Usage { rings, buffers: 0 })
    }

    /// Counts a buffer, unless it would exceed the process's share.
    pub fn for_buffer(bytes: u64) -> io::Result<Charge> {
        let limit = limits::pinned_bytes_max().unwrap_or(u64::MAX);
        let mut usage = usage();
        let buffers = usage.buffers + bytes;
        if limit / 4 < buffers || limit / 2 < buffers + usage.rings {
            return Err(io::Error::other("the process has used its share of locked memory"));
        }
        usage.buffers = buffers;
        Ok(Charge(Usage { rings: 0, buffers: bytes }))
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut usage = usage();
        usage.rings -= self.0.rings;
        usage.buffers -= self.0.buffers;
    }
}

impl RingOptions {
    /// The locked memory that the ring takes on a kernel that counts rings.
    #[doc(hidden)]
    pub fn locked_bytes(&self) -> u64 {
        ring_bytes(self.entries, self.cq_entries)
    }

    /// Shortens the queues until they fit into `bytes`, or until shorter ones save nothing.
    #[doc(hidden)]
    #[must_use]
    pub fn within(mut self, bytes: u64) -> RingOptions {
        while bytes < self.locked_bytes() {
            let Some(halved) = self.halved() else { break };
            self = halved;
        }
        self
    }

    /// The options with queues of half the length, unless those would save nothing.
    pub(super) fn halved(&self) -> Option<RingOptions> {
        if self.entries <= ENTRIES_MIN {
            return None;
        }
        Some(RingOptions {
            entries: self.entries / 2,
            cq_entries: self.cq_entries / 2,
            ..self.clone()
        })
    }
}

/// The bytes that further rings of this process may take.
pub fn room_for_rings() -> u64 {
    let Some(limit) = ring_limit() else { return u64::MAX };
    let Usage { rings, buffers } = *usage();
    (limit / 2).saturating_sub(rings + buffers)
}

/// Checks that `count` further rings of the smallest size fit into the process's share.
///
/// # Errors
/// The error of a kernel that lacks the memory, with its remedy.
pub fn check_room(count: u64) -> Result<(), RingError> {
    let smallest = RingOptions::default().within(0).locked_bytes();
    if room_for_rings() / count < smallest {
        return Err(error::diagnose(Errno::NOMEM.raw_os_error(), None));
    }
    Ok(())
}

/// The warning for an operator whose rings have only this many entries.
pub fn shortened_warning(entries: u32) -> String {
    format!(
        "locked memory is short, so io_uring gets queues of {entries} entries; a higher limit \
         (ulimit -l, systemd: LimitMEMLOCK=) allows longer ones"
    )
}

/// The bytes of the registered buffers of all rings.
pub(super) fn buffer_bytes() -> u64 {
    usage().buffers
}

/// The memory of a ring: the submission entries, and both queues.
pub(crate) fn ring_bytes(entries: u32, cq_entries: u32) -> u64 {
    let entries = u64::from(entries).next_power_of_two();
    let cq_entries = u64::from(cq_entries).next_power_of_two();
    let queues = HEADER_BYTES + cq_entries * CQE_BYTES + entries * SQ_INDEX_BYTES;
    let page = limits::page_bytes();
    (entries * SQE_BYTES).next_multiple_of(page) + queues.next_multiple_of(page)
}

/// The limit that rings count against, unless the kernel is known not to count them.
fn ring_limit() -> Option<u64> {
    static ARE_RINGS_FREE: OnceLock<bool> = OnceLock::new();
    let limit = limits::pinned_bytes_max()?;
    let are_rings_free = *ARE_RINGS_FREE.get_or_init(|| grants_ring_beyond(limit));
    (!are_rings_free).then_some(limit)
}

/// Whether the kernel grants a ring that alone exceeds the limit. No ring exceeds 3 MiB by much, so
/// with a higher limit all rings count, to be safe.
fn grants_ring_beyond(limit: u64) -> bool {
    let mut sizes = (0..=ENTRIES_MAX.ilog2()).map(|exponent| 1 << exponent);
    let entries = sizes.find(|entries| limit < ring_bytes(*entries, 2 * entries));
    entries.is_some_and(|entries| IoUring::new(entries).is_ok())
}

fn usage() -> MutexGuard<'static, Usage> {
    USAGE.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ring_gets_the_longest_queues_that_fit() {
        let entries = |bytes| RingOptions::default().within(bytes).entries;
        let full = RingOptions::default().locked_bytes();
        assert_eq!(entries(full), 1024);
        assert_eq!(entries(full - 1), 512);
        assert_eq!(entries(0), ENTRIES_MIN);
    }
}
