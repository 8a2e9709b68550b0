//! The memory that the process has used, as the kernel counts it.
//!
//! Each kind of state has its own share of the budget, but the shares of several kinds may not fit
//! together. So no state grows while the process is nearly full, whatever has filled it.

use std::cell::Cell;
use std::fs;
use std::time::{Duration, Instant};

use crate::config::MemoryBudget;
use crate::internals::heap;
use crate::units::u64_of;

/// How long a thread trusts a measurement. State grows by a few megabytes at most in that time.
const TRUSTED: Duration = Duration::from_millis(20);

/// How long a thread trusts the measurement of a full process, which includes trimming the heap.
const TRUSTED_WHEN_FULL: Duration = Duration::from_millis(500);

/// The resident memory of the process.
#[derive(Clone, Copy, Debug)]
pub struct Resident {
    /// All of it.
    pub bytes: u64,
    /// The part that no file backs, which the kernel can't reclaim.
    pub anonymous_bytes: u64,
}

#[derive(Clone, Copy)]
struct Measurement {
    is_full: bool,
    trusted_until: Instant,
}

thread_local! {
    static LAST: Cell<Option<Measurement>> = const { Cell::new(None) };
}

impl Resident {
    /// `None` without `/proc`.
    pub fn read() -> Option<Resident> {
        let text = fs::read_to_string("/proc/self/statm").ok()?;
        let page_bytes = u64_of(rustix::param::page_size());
        let mut sizes = text.split(' ').map(|pages| Some(pages.parse::<u64>().ok()? * page_bytes));
        let bytes = sizes.nth(1)??;
        let file_bytes = sizes.next()??;
        Some(Resident { bytes, anonymous_bytes: bytes.saturating_sub(file_bytes) })
    }
}

/// Whether the process has used so much memory that no state may grow.
pub fn is_full(budget: &MemoryBudget) -> bool {
    let Some(limit) = budget.growth_ends_at_bytes() else { return false };
    let now = Instant::now();
    if let Some(last) = LAST.get().filter(|last| now < last.trusted_until) {
        return last.is_full;
    }
    let is_at_limit = || Resident::read().is_some_and(|used| limit <= used.anonymous_bytes);
    let mut is_full = is_at_limit();
    if is_full {
        // The allocator may still hold the memory of state that was deleted.
        heap::trim_heap();
        is_full = is_at_limit();
    }
    let trusted_until = now + if is_full { TRUSTED_WHEN_FULL } else { TRUSTED };
    LAST.set(Some(Measurement { is_full, trusted_until }));
    is_full
}
