//! Tells other threads whether a shard's thread still runs. It may hang in a system call, or may
//! have ended.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::ring::SocketSet;

/// The time of a shard's last sign of life, or *beat*. The handle is cheap to clone, and any thread
/// can read it.
#[derive(Clone, Debug)]
pub struct Watchdog {
    /// The time at which the watchdog was created.
    origin: Instant,
    /// The time of the last beat, in milliseconds since `origin`.
    beat_ms: Arc<AtomicU64>,
    writes: Arc<Mutex<WriteAges>>,
    /// The shard's connections.
    pub sockets: SocketSet,
}

/// A shard's report at one beat.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct WriteAges {
    /// The age of the oldest plan.
    pub oldest: u32,
    /// The age of the oldest plan that producers may be waiting for.
    pub oldest_awaited: u32,
    /// The number of beats since a plan last completed. It also rises while no plan is in flight.
    pub beats_without_completion: u32,
    /// The number of syncs and journal records that have completed. Unlike other writes, which may
    /// end in the page cache, these show that the device responds.
    pub syncs: u64,
}

impl Watchdog {
    /// The interval at which a running shard calls [`Watchdog::beat`].
    pub const EVERY: Duration = Duration::from_millis(250);

    /// Records that the shard is running now.
    pub fn beat(&self) {
        let ms = u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.beat_ms.store(ms, Ordering::Relaxed);
    }

    /// The shard's writes in flight at its last beat. Do not hold the guard across a wait.
    pub fn writes(&self) -> MutexGuard<'_, WriteAges> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time since the last beat.
    pub fn silence(&self) -> Duration {
        let last_beat = Duration::from_millis(self.beat_ms.load(Ordering::Relaxed));
        self.origin.elapsed().saturating_sub(last_beat)
    }
}

impl Default for Watchdog {
    fn default() -> Watchdog {
        Watchdog {
            origin: Instant::now(),
            beat_ms: Arc::default(),
            writes: Arc::default(),
            sockets: SocketSet::default(),
        }
    }
}
