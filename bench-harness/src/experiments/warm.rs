//! Memory that a run's files and buffers may take.
//!
//! A virtual machine's host takes freed memory back, and the first touch of such a page costs ten
//! times what a copy to it costs, whoever makes it. So as much as the run will write is touched
//! before, and given back just ahead of the files.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use memmap2::{Advice, MmapMut};

use crate::cell::Context;
use crate::measure::{self, usize_of};
use crate::parameters::{Parameter, number, scaled};

/// Huge pages are touched and given back in a fraction of the time.
const PIECE_BYTES: u64 = 8 << 20;
const PAGE_BYTES: usize = 4096;
/// Free memory that the files find ahead of them: a quarter of all, within these bounds. What waits
/// for seconds goes back to the host.
const AHEAD_BYTES: (u64, u64) = (32 << 20, 256 << 20);
/// Never touches more than this, or than a quarter of the memory.
const BYTES_MAX: u64 = 4 << 30;
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The host takes memory back 2 s after files are deleted, and its disk stands still meanwhile.
pub const REST: Parameter = number(
    "rest_ms",
    scaled(0, 2500, 5000),
    0..=60_000,
    "ms",
    "pause before a load whose p99 counts",
);

/// For a quiet machine, as long as [`REST`] says.
pub fn rest(context: &Context) {
    thread::sleep(Duration::from_millis(context.parameters.number(REST.name)));
}

/// For work that is over before the host takes the memory back.
pub fn touch_and_free(bytes: u64) {
    drop(touched(bytes.min(bytes_max())));
}

/// Keeps glibc from giving the buffers of large responses back to the kernel after each burst,
/// which would be half of a consumer's time: it raises its thresholds to the largest block yet
/// freed.
pub fn keep_heap() {
    const BLOCK_BYTES: usize = 31 << 20;
    drop(std::hint::black_box(Vec::<u8>::with_capacity(BLOCK_BYTES)));
}

fn bytes_max() -> u64 {
    let number = |path: &str| {
        let text = fs::read_to_string(path).ok()?;
        text.split_whitespace().find_map(|word| word.parse::<u64>().ok())
    };
    let machine = number("/proc/meminfo").map(|kib| kib << 10);
    let container = number("/sys/fs/cgroup/memory.max");
    [machine, container].into_iter().flatten().map(|bytes| bytes / 4).fold(BYTES_MAX, u64::min)
}

/// As much of it as can be had.
fn touched(bytes: u64) -> Vec<MmapMut> {
    let piece = |_| {
        let mut piece = MmapMut::map_anon(usize_of(PIECE_BYTES)).ok()?;
        // Without huge pages it only takes longer.
        let _ = piece.advise(Advice::HugePage);
        piece.iter_mut().step_by(PAGE_BYTES).for_each(|byte| *byte = 1);
        Some(piece)
    };
    (0..bytes.div_ceil(PIECE_BYTES)).map_while(piece).collect()
}

struct Shared {
    used: AtomicU64,
    is_over: AtomicBool,
    cpu: Mutex<Duration>,
}

/// Touched memory, and the thread that gives it back.
pub struct Warm {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Warm {
    /// Touches memory for `bytes` of files.
    pub fn touch(bytes: u64) -> Warm {
        let ahead = (bytes / 4).clamp(AHEAD_BYTES.0, AHEAD_BYTES.1);
        let total = (bytes + ahead).min(bytes_max());
        let mut pieces = touched(total);
        let shared = Shared {
            used: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
            cpu: Mutex::default(),
        };
        let shared = Arc::new(shared);
        let its = shared.clone();
        let thread = thread::spawn(move || {
            while !its.is_over.load(Ordering::Relaxed) {
                let used = its.used.load(Ordering::Relaxed) + ahead;
                pieces.truncate(usize_of(total.saturating_sub(used) / PIECE_BYTES));
                *its.cpu.lock().expect("nobody panics with it") = measure::thread_cpu();
                thread::sleep(LOOK_EVERY);
            }
        });
        Warm { shared, thread: Some(thread) }
    }

    /// The files hold so many bytes by now.
    pub fn used(&self, bytes: u64) {
        self.shared.used.store(bytes, Ordering::Relaxed);
    }

    /// CPU time that giving back took so far.
    pub fn cpu(&self) -> Duration {
        *self.shared.cpu.lock().expect("nobody panics with it")
    }
}

impl Drop for Warm {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // One that panicked has said so.
            let _ = thread.join();
        }
    }
}
