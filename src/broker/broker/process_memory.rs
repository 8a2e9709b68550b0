//! Measures the memory that the process uses, as the kernel counts it.
//!
//! Each kind of state has its own portion of the budget, but the portions of several kinds may not
//! fit together. So the growth of all state ends in steps, whatever has filled the process:
//!
//! ```text
//! 0                    3/4: full              + 1/32                  + 1/16            budget
//! | all state may grow | existing groups and  | only `Growth`, at a   | buffers that fill    |
//! |                    | ids, and `Growth`    | low rate              | later, and the code  |
//! ```

use std::cell::Cell;
use std::fs;
use std::time::{Duration, Instant};

use crate::config::MemoryBudget;
use crate::internals::KernelMemory;
use crate::internals::heap;
use crate::units::{u64_of, usize_of};

/// The time for which a thread reuses a measurement. State grows by a few megabytes at most in that
/// time.
const REUSE_FOR: Duration = Duration::from_millis(20);

/// The interval at which a thread trims the heap of a full process, which takes milliseconds.
const TRIM_EVERY: Duration = Duration::from_millis(500);
/// One step beyond a full process is the memory of a full process divided by this number.
const STEP_DIVISOR: u64 = 24;
/// The kernel's page tables and stacks take about the anonymous memory divided by this number.
const PAGE_TABLES_DIVISOR: u64 = 64;
/// In a full process, each kind of [`Growth`] may take this much in a second on each shard.
const GROWTH_BYTES_PER_SECOND: usize = 32 << 10;

/// State that running clients and an operator's commands add to now and then. Each kind has its
/// own rate in a full process, so that a flood of one does not stop the others.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Growth {
    Producers,
    Segments,
    Metadata,
    SharePartitions,
}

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
    used_bytes: u64,
    taken_at: Instant,
}

/// The bytes that one kind of [`Growth`] may still take in the current second.
#[derive(Clone, Copy)]
struct Allowance {
    bytes: usize,
    granted_at: Instant,
}

thread_local! {
    static LAST_MEASUREMENT: Cell<Option<Measurement>> = const { Cell::new(None) };
    static LAST_TRIM: Cell<Option<Instant>> = const { Cell::new(None) };
    static PRODUCERS: Cell<Option<Allowance>> = const { Cell::new(None) };
    static SEGMENTS: Cell<Option<Allowance>> = const { Cell::new(None) };
    static METADATA: Cell<Option<Allowance>> = const { Cell::new(None) };
    static SHARE_PARTITIONS: Cell<Option<Allowance>> = const { Cell::new(None) };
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

    /// The memory that the kernel can't reclaim, including its own memory for the process.
    pub fn unreclaimable_bytes(&self) -> u64 {
        let kernel_bytes = self.anonymous_bytes / PAGE_TABLES_DIVISOR + KernelMemory::total_bytes();
        self.anonymous_bytes + kernel_bytes
    }
}

/// Whether the process has used so much memory that new state is refused.
pub fn is_full(budget: &MemoryBudget) -> bool {
    room_bytes(budget, 0) == 0
}

/// The bytes by which existing groups and transactional ids may grow.
pub(crate) fn room_for_existing(budget: &MemoryBudget) -> usize {
    room_bytes(budget, 1)
}

/// Whether state of this kind may grow by so many bytes. A full process counts them if so.
pub(crate) fn admits(budget: &MemoryBudget, growth: Growth, bytes: usize) -> bool {
    if !is_full(budget) {
        return true;
    }
    if room_bytes(budget, 2) < bytes {
        return false;
    }
    let slot = match growth {
        Growth::Producers => &PRODUCERS,
        Growth::Segments => &SEGMENTS,
        Growth::Metadata => &METADATA,
        Growth::SharePartitions => &SHARE_PARTITIONS,
    };
    let allowance = match slot.get() {
        Some(current) if current.granted_at.elapsed() < Duration::from_secs(1) => current,
        _ => Allowance { bytes: GROWTH_BYTES_PER_SECOND, granted_at: Instant::now() },
    };
    let Some(bytes_left) = allowance.bytes.checked_sub(bytes) else { return false };
    slot.set(Some(Allowance { bytes: bytes_left, ..allowance }));
    true
}

/// The memory that is left before the process is so many steps beyond full.
fn room_bytes(budget: &MemoryBudget, steps: u64) -> usize {
    let Some(full_bytes) = budget.growth_ends_at_bytes() else { return usize::MAX };
    let limit = full_bytes + full_bytes / STEP_DIVISOR * steps;
    usize_of(limit.saturating_sub(used_bytes(full_bytes)))
}

fn used_bytes(full_bytes: u64) -> u64 {
    if let Some(last) = LAST_MEASUREMENT.get()
        && last.taken_at.elapsed() < REUSE_FOR
    {
        return last.used_bytes;
    }
    let measure = || Resident::read().map_or(0, |resident| resident.unreclaimable_bytes());
    let mut used_bytes = measure();
    let is_trim_due = LAST_TRIM.get().is_none_or(|time| TRIM_EVERY <= time.elapsed());
    if full_bytes <= used_bytes && is_trim_due {
        // The allocator may still hold the memory of state that was deleted.
        heap::trim_heap();
        LAST_TRIM.set(Some(Instant::now()));
        used_bytes = measure();
    }
    LAST_MEASUREMENT.set(Some(Measurement { used_bytes, taken_at: Instant::now() }));
    used_bytes
}
