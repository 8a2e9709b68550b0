//! Decides whether the process has memory for more state.
//!
//! Each kind of state has its own portion of the budget, but the portions of several kinds may not
//! fit together. So two sums are limited as well: the *estimate* of all state, which has to leave
//! room for buffers that are empty now, and the *measured* memory of the whole process. When either
//! reaches its limit, the process is *full* and refuses new state.
//!
//! Running clients and an operator's commands need a little more. So some state may grow by further
//! *steps* of a sixteenth of the budget: existing groups and ids by one, and a `Growth` by two or
//! three, at a low rate.

use std::cell::Cell;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::config::{MemoryBudget, MemoryUse};
use crate::internals::heap;
use crate::units::{u64_of, usize_of};

/// The time for which a thread reuses a measurement. State grows by a few megabytes at most in that
/// time.
const REUSE_FOR: Duration = Duration::from_millis(20);

/// The interval at which a thread trims the heap of a full process, which takes milliseconds.
const TRIM_EVERY: Duration = Duration::from_millis(500);
/// A step is the limit on the measured memory divided by this number.
const STEP_DIVISOR: u64 = 12;
/// The kernel's memory for the inodes, directory entries and open files of a partition. A cgroup's
/// own figures mix it with caches that can be dropped, and with other processes.
const PARTITION_KERNEL_BYTES: u64 = 8 << 10;
/// The kernel's memory for a socket without its buffers.
const SOCKET_KERNEL_BYTES: u64 = 5 << 10;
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

/// One shard's part of the estimate. It counts until it is dropped.
#[derive(Default)]
pub(crate) struct Estimate(StateSize);

/// An amount of state.
#[derive(Clone, Copy, Default)]
pub(crate) struct StateSize {
    pub partitions: u64,
    pub connections: u64,
    /// The memory of all other kinds.
    pub other_bytes: u64,
}

static PARTITIONS: AtomicU64 = AtomicU64::new(0);
static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
static OTHER_BYTES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static LAST_MEASUREMENT: Cell<Option<Measurement>> = const { Cell::new(None) };
    static LAST_TRIM: Cell<Option<Instant>> = const { Cell::new(None) };
    static PRODUCERS: Cell<Option<Allowance>> = const { Cell::new(None) };
    static SEGMENTS: Cell<Option<Allowance>> = const { Cell::new(None) };
    static METADATA: Cell<Option<Allowance>> = const { Cell::new(None) };
    static SHARE_PARTITIONS: Cell<Option<Allowance>> = const { Cell::new(None) };
}

impl Estimate {
    pub fn set(&mut self, new: StateSize) {
        let old = std::mem::replace(&mut self.0, new);
        // If an amount shrinks, the difference wraps around and the addition subtracts.
        PARTITIONS.fetch_add(new.partitions.wrapping_sub(old.partitions), Ordering::Relaxed);
        CONNECTIONS.fetch_add(new.connections.wrapping_sub(old.connections), Ordering::Relaxed);
        OTHER_BYTES.fetch_add(new.other_bytes.wrapping_sub(old.other_bytes), Ordering::Relaxed);
    }
}

impl Drop for Estimate {
    fn drop(&mut self) {
        self.set(StateSize::default());
    }
}

impl StateSize {
    /// The sum of all estimates.
    pub fn of_process() -> StateSize {
        StateSize {
            partitions: PARTITIONS.load(Ordering::Relaxed),
            connections: CONNECTIONS.load(Ordering::Relaxed),
            other_bytes: OTHER_BYTES.load(Ordering::Relaxed),
        }
    }

    /// The memory of this state, including the kernel's.
    pub fn bytes(self) -> u64 {
        self.partitions * u64_of(MemoryUse::Partitions.unit_bytes())
            + self.connections * u64_of(MemoryUse::Connections.unit_bytes())
            + self.other_bytes
    }

    fn kernel_bytes(self) -> u64 {
        self.partitions * PARTITION_KERNEL_BYTES + self.connections * SOCKET_KERNEL_BYTES
    }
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
        let kernel_bytes =
            self.anonymous_bytes / PAGE_TABLES_DIVISOR + StateSize::of_process().kernel_bytes();
        self.anonymous_bytes + kernel_bytes
    }
}

/// Whether the process has used so much memory that new state is refused.
pub fn is_full(budget: &MemoryBudget) -> bool {
    room_bytes(budget, 0) == 0
}

/// Whether the measured memory alone makes the process full. Only that keeps stored state unloaded.
pub(crate) fn is_measured_full(budget: &MemoryBudget) -> bool {
    budget.growth_ends_at_bytes().is_some_and(|limit| limit <= used_bytes(limit))
}

/// Whether the broker may have so many partitions in all.
pub(crate) fn admits_partitions(budget: &MemoryBudget, partitions: u64) -> bool {
    let state = StateSize { partitions, ..StateSize::of_process() };
    budget.state_bytes_max().is_none_or(|limit| state.bytes() <= limit) && !is_measured_full(budget)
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
    // An operator must be able to change a config after clients have taken all that they may.
    let steps = if matches!(growth, Growth::Metadata) { 3 } else { 2 };
    if room_bytes(budget, steps) < bytes {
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
    let Some(state_max) = budget.state_bytes_max() else { return usize::MAX };
    let beyond = full_bytes / STEP_DIVISOR * steps;
    let by_measurement = (full_bytes + beyond).saturating_sub(used_bytes(full_bytes));
    let by_estimate = (state_max + beyond).saturating_sub(StateSize::of_process().bytes());
    usize_of(by_measurement.min(by_estimate))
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
