//! The system's allocator, counting for the whole process or for the threads of shards.

use std::alloc::{GlobalAlloc, Layout, System};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

pub struct Counting;

static COUNT: AtomicU64 = AtomicU64::new(0);
static LARGEST: AtomicU64 = AtomicU64::new(0);
static HELD: AtomicU64 = AtomicU64::new(0);
static PEAK: AtomicU64 = AtomicU64::new(0);
/// Whether [`COUNT`] and [`LARGEST`] ignore all threads but those of shards.
static IS_FOR_SHARDS: AtomicBool = AtomicBool::new(false);

/// Called before the heap grows past [`ALARM_BYTES`]: a refused allocation aborts without a panic.
pub static ALARM: OnceLock<fn()> = OnceLock::new();
const ALARM_BYTES: u64 = 3 << 30;

/// Keeps the other tests of this program waiting: what they allocate would be counted too.
pub fn alone() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Leaves the threads other than shards out of [`allocations`] and [`take_largest`] during some
/// work. They allocate by the clock, so their share grows on a busy machine.
pub fn on_shards<T>(work: impl FnOnce() -> T) -> T {
    IS_FOR_SHARDS.store(true, Ordering::Relaxed);
    let outcome = catch_unwind(AssertUnwindSafe(work));
    IS_FOR_SHARDS.store(false, Ordering::Relaxed);
    outcome.unwrap_or_else(|panic| resume_unwind(panic))
}

/// Allocations and reallocations so far.
pub fn allocations() -> u64 {
    COUNT.load(Ordering::Relaxed)
}

/// Bytes of the largest allocation since the last call.
pub fn take_largest() -> u64 {
    LARGEST.swap(0, Ordering::Relaxed)
}

/// By how many bytes the heap of all threads grew at most during some work.
pub fn growth<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let before = HELD.load(Ordering::Relaxed);
    PEAK.store(before, Ordering::Relaxed);
    (work(), PEAK.load(Ordering::Relaxed) - before)
}

/// Bytes in use, of all threads.
pub fn held() -> u64 {
    HELD.load(Ordering::Relaxed)
}

/// Asks the kernel for the thread's name, because the standard library may allocate for that.
fn is_shard() -> bool {
    let mut name = [0_u8; 16];
    // SAFETY: the kernel writes at most 16 bytes to `name`, which outlives the call.
    unsafe { libc::prctl(libc::PR_GET_NAME, name.as_mut_ptr()) };
    name.starts_with(b"shard-")
}

fn raise(most: &AtomicU64, bytes: u64) {
    if most.load(Ordering::Relaxed) < bytes {
        most.fetch_max(bytes, Ordering::Relaxed);
    }
}

fn counted(bytes: usize) {
    let bytes = bytes as u64;
    if !IS_FOR_SHARDS.load(Ordering::Relaxed) || is_shard() {
        COUNT.fetch_add(1, Ordering::Relaxed);
        raise(&LARGEST, bytes);
    }
    let before = HELD.fetch_add(bytes, Ordering::Relaxed);
    raise(&PEAK, before + bytes);
    if (before..before + bytes).contains(&ALARM_BYTES)
        && let Some(alarm) = ALARM.get()
    {
        alarm();
    }
}

// SAFETY: every call is passed on to the system's allocator as it came; counting allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        counted(layout.size());
        // SAFETY: the caller keeps `GlobalAlloc::alloc`'s contract, which is the system's.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        counted(layout.size());
        // SAFETY: the caller keeps `GlobalAlloc::alloc_zeroed`'s contract, which is the system's.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        HELD.fetch_sub(layout.size() as u64, Ordering::Relaxed);
        // SAFETY: `memory` came from the system's allocator, with this layout.
        unsafe { System.dealloc(memory, layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        HELD.fetch_sub(layout.size() as u64, Ordering::Relaxed);
        counted(size);
        // SAFETY: `memory` came from the system's allocator, with this layout.
        unsafe { System.realloc(memory, layout, size) }
    }
}
