//! Measures the memory that the process uses, as the kernel counts it.
//!
//! Each kind of state has its own portion of the budget, but the portions of several kinds may not
//! fit together. So no state may grow while the process is nearly full, whatever has filled it.

use std::cell::Cell;
use std::fs;
use std::time::{Duration, Instant};

use crate::config::MemoryBudget;
use crate::internals::heap;
use crate::units::u64_of;

/// The time for which a thread reuses a measurement. State grows by a few megabytes at most in that
/// time.
const REUSE_FOR: Duration = Duration::from_millis(20);

/// The time for which a thread reuses the measurement of a full process. It is longer, because such
/// a measurement includes trimming the heap.
const REUSE_FOR_WHEN_FULL: Duration = Duration::from_millis(500);

/// The resident memory of the process.
#[derive(Clone, Copy, Debug)]
pub struct Resident {
    /// All resident memory.
    pub bytes: u64,
    /// The part that no file backs, which the kernel can't reclaim.
    pub anonymous_bytes: u64,
}

#[derive(Clone, Copy)]
struct Measurement {
    is_full: bool,
    valid_until: Instant,
}

thread_local! {
    static LAST_MEASUREMENT: Cell<Option<Measurement>> = const { Cell::new(None) };
}

impl Resident {
    /// Reads the current figures. Returns `None` if `/proc` is not available.
    pub fn read() -> Option<Resident> {
        let text = fs::read_to_string("/proc/self/statm").ok()?;
        let page_bytes = u64_of(rustix::param::page_size());

        // The file lists numbers of pages: virtual, resident, and resident with a backing file.
        let mut fields = text.split(' ').skip(1);
        let bytes = fields.next()?.parse::<u64>().ok()? * page_bytes;
        let file_bytes = fields.next()?.parse::<u64>().ok()? * page_bytes;
        Some(Resident { bytes, anonymous_bytes: bytes.saturating_sub(file_bytes) })
    }
}

/// Whether the process has used so much memory that no state may grow.
pub fn is_full(budget: &MemoryBudget) -> bool {
    let Some(limit) = budget.growth_ends_at_bytes() else { return false };
    let now = Instant::now();
    if let Some(last) = LAST_MEASUREMENT.get()
        && now < last.valid_until
    {
        return last.is_full;
    }

    let is_at_limit = || Resident::read().is_some_and(|used| limit <= used.anonymous_bytes);
    let mut is_full = is_at_limit();
    if is_full {
        // The allocator may still hold the memory of state that was deleted.
        heap::trim_heap();
        is_full = is_at_limit();
    }

    let reuse_for = if is_full { REUSE_FOR_WHEN_FULL } else { REUSE_FOR };
    LAST_MEASUREMENT.set(Some(Measurement { is_full, valid_until: now + reuse_for }));
    is_full
}
