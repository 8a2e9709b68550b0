//! Whether a shard's thread still runs: it may hang in a system call, or be gone.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::ring::SocketSet;
use crate::shard::pending_writes::WriteAges;

/// When a shard last gave a sign of life; cheap to clone, readable from any thread.
#[derive(Clone, Debug)]
pub struct Watchdog {
    origin: Instant,
    beat_ms: Arc<AtomicU64>,
    writes: Arc<Mutex<WriteAges>>,
    /// The shard's connections.
    pub sockets: SocketSet,
}

impl Watchdog {
    /// How often a shard that runs calls [`Watchdog::beat`].
    pub const EVERY: Duration = Duration::from_millis(250);

    /// The shard runs.
    pub fn beat(&self) {
        let ms = u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.beat_ms.store(ms, Ordering::Relaxed);
    }

    /// The shard's writes in flight at its last beat. Do not hold the guard across a wait.
    pub fn writes(&self) -> MutexGuard<'_, WriteAges> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Time since the last beat.
    pub fn silence(&self) -> Duration {
        let beat = Duration::from_millis(self.beat_ms.load(Ordering::Relaxed));
        self.origin.elapsed().saturating_sub(beat)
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
