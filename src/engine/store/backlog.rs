//! The memory of unfinished appends whose results were dropped, and its limit.
//!
//! A shard may subtract an append just before its caller has added it, so the sums are signed.

use std::sync::atomic::{AtomicIsize, Ordering};

use super::queue::ADMITTED_BYTES_MAX;

/// Beyond this sum for a store, the logs that have more than an even share take no appends.
const BYTES_MAX: isize = 64 << 20;

/// The backlog of a whole store.
#[derive(Default)]
pub(super) struct Backlog {
    bytes: AtomicIsize,
    /// The number of logs that have a part of it.
    logs: AtomicIsize,
}

/// One log's part of a [`Backlog`].
#[derive(Default)]
pub(super) struct Part(AtomicIsize);

impl Backlog {
    pub fn add(&self, part: &Part, bytes: isize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let before = part.0.fetch_add(bytes, Ordering::Relaxed);
        let change = isize::from(0 < before + bytes) - isize::from(0 < before);
        if change != 0 {
            self.logs.fetch_add(change, Ordering::Relaxed);
        }
    }

    /// Whether a log must refuse an append of this size. One without a backlog never does.
    pub fn refuses(&self, part: &Part, bytes: usize) -> bool {
        // An append may be larger than the whole limit, and must not be refused for that.
        let bytes = bytes.min(ADMITTED_BYTES_MAX).cast_signed();
        if self.bytes.load(Ordering::Relaxed) + bytes <= BYTES_MAX {
            return false;
        }
        let own_bytes = part.0.load(Ordering::Relaxed);
        let share = BYTES_MAX / self.logs.load(Ordering::Relaxed).max(1);
        0 < own_bytes && share < own_bytes + bytes
    }
}
