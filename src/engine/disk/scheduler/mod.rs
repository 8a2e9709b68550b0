//! The I/O scheduler of a data directory. It keeps the device's queue short, so that durable
//! appends do not wait behind *background work*, which no acknowledgement waits for.
//!
//! Background work asks for a [`Permit`] before each transfer, and its completions teach the
//! scheduler the device. Appends never ask and take no lock: each shard only counts them in its
//! [`Meter`]. From those counts the scheduler also sets how much durable work is in flight.
//!
//! The decisions are pure: `window` and `queue` for background work, `read_ahead` and `speed` for
//! readers, and `depth`, `burst` and `bandwidth` for appends. This file adds the clock, the lock
//! and the wake-ups.

mod window;

mod queue;

mod lag;

pub(crate) mod read_ahead;

mod speed;

mod trials;

pub(crate) mod depth;

pub(crate) mod burst;

pub(crate) mod bandwidth;

mod rounds;

mod meter;

mod transfers;

#[cfg(test)]
mod simulation;

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

pub use self::lag::Lag;
pub(crate) use self::meter::Meter;
pub use self::queue::{Class, REQUEST_BYTES_MIN, Request};
use self::queue::{Grant, Queue};
pub use self::transfers::SequentialReader;
use self::window::Foreground;
use crate::tasks;

/// A waiting request looks at the queue this often, in case the requests in flight hang.
const RECHECK_EVERY: Duration = Duration::from_millis(500);

/// The scheduler of one data directory.
#[derive(Debug)]
pub struct Scheduler {
    origin: Instant,
    state: Mutex<State>,
    published: rounds::Published,
    /// Whether the appends are another process's, and so must be assumed.
    assumes_appends: bool,
}

#[derive(Default, Debug)]
struct State {
    queue: Queue<oneshot::Sender<Permit>>,
    shards: Vec<Arc<Meter>>,
    background: Meter,
    depth: depth::Depth,
    speed: speed::Speed,
}

/// The permission to transfer [`Permit::bytes`]. Dropping it makes room for the next request.
#[derive(Debug)]
pub struct Permit {
    /// This is `None` once the grant has ended.
    scheduler: Option<Arc<Scheduler>>,
    grant: Grant,
}

/// The scheduler's figures for monitoring.
#[derive(Clone, Copy, Debug)]
pub struct SchedulerStats {
    /// The device's latency when it was last used, if it has been.
    pub latency: Option<Duration>,
    /// The time during which any background work has waited.
    pub waited: Duration,
}

impl Scheduler {
    /// Creates the scheduler for the shards of this process.
    pub fn new() -> Arc<Scheduler> {
        Scheduler::with_assumption(false)
    }

    /// Creates a scheduler for a directory that another process appends to.
    pub fn beside_server() -> Arc<Scheduler> {
        Scheduler::with_assumption(true)
    }

    fn with_assumption(assumes_appends: bool) -> Arc<Scheduler> {
        Arc::new(Scheduler {
            origin: Instant::now(),
            state: Mutex::default(),
            published: rounds::Published::default(),
            assumes_appends,
        })
    }

    /// Returns the meter for a new shard.
    pub(crate) fn add_shard(&self) -> Arc<Meter> {
        let meter = Arc::<Meter>::default();
        self.lock().shards.push(meter.clone());
        meter
    }

    /// The time on the scheduler's clock.
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_micros()).expect("an uptime")
    }

    /// Whether any shard has made a durable append lately.
    pub fn has_appends(&self) -> bool {
        self.foreground(&self.lock(), self.now_us()).is_appending
    }

    /// Notes that a reader's load, which began at `start_us`, has got `bytes` from the device.
    pub(crate) fn note_load(&self, bytes: u64, start_us: u64) {
        let mut state = self.lock();
        let now_us = self.now_us();
        state.speed.record(bytes, now_us - start_us, now_us);
    }

    /// Whether the device is so fast that the processor would limit reads through the page cache.
    pub(crate) fn is_device_fast(&self) -> bool {
        self.lock().speed.is_fast()
    }

    /// Waits until the request, or its first piece, may start. Dropping the future withdraws it.
    pub async fn acquire(self: &Arc<Self>, request: Request) -> Permit {
        let mut receiver = self.enqueue(request);
        loop {
            match tokio::time::timeout(RECHECK_EVERY, &mut receiver).await {
                Ok(permit) => return permit.expect("the queue drops no request"),
                Err(_) => self.dispatch(),
            }
        }
    }

    /// Like [`Scheduler::acquire`], for a thread that may block.
    pub fn acquire_blocking(self: &Arc<Self>, request: Request) -> Permit {
        let mut receiver = pin!(tokio::task::unconstrained(self.enqueue(request)));
        let waker = tasks::unparking_waker();
        loop {
            if let Poll::Ready(permit) = receiver.as_mut().poll(&mut Context::from_waker(&waker)) {
                return permit.expect("the queue drops no request");
            }
            std::thread::park_timeout(RECHECK_EVERY);
            self.dispatch();
        }
    }

    /// The figures for monitoring.
    pub fn stats(&self) -> SchedulerStats {
        let state = self.lock();
        let meters = state.shards.iter().map(Arc::as_ref).chain([&state.background]);
        let latencies = meters.filter_map(Meter::latency);
        let newest_us = latencies.clone().map(|latency| latency.sampled_us).max().unwrap_or(0);
        let current = latencies.filter(|latency| latency.is_recent(newest_us));
        SchedulerStats {
            latency: current.map(|latency| Duration::from_micros(latency.lowest_us)).min(),
            waited: Duration::from_micros(state.queue.waited_us()),
        }
    }

    fn enqueue(self: &Arc<Self>, request: Request) -> oneshot::Receiver<Permit> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.lock();
        let now_us = self.now_us();
        let foreground = self.foreground(&state, now_us);
        state.queue.push(sender, request, now_us, foreground);
        drop(state);
        self.dispatch();
        receiver
    }

    /// Hands out all permits for which there is room.
    fn dispatch(self: &Arc<Self>) {
        loop {
            let mut state = self.lock();
            let started = state.queue.grant(self.now_us());
            drop(state);

            let Some((sender, grant)) = started else { return };
            if let Err(mut unwanted) = sender.send(Permit { scheduler: Some(self.clone()), grant })
            {
                // The permit's destructor would recurse once for each withdrawn request.
                unwanted.scheduler = None;
                self.lock().queue.release(grant);
            }
        }
    }

    fn foreground(&self, state: &State, now_us: u64) -> Foreground {
        let mut latencies = state.shards.iter().filter_map(|meter| meter.latency());
        Foreground {
            bytes: state.shards.iter().map(|meter| meter.bytes()).sum(),
            is_appending: self.assumes_appends
                || latencies.any(|latency| latency.is_recent(now_us)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Permit {
    /// The bytes that may be transferred, which may be fewer than were asked for.
    pub fn bytes(&self) -> u64 {
        self.grant.bytes
    }

    /// Notes that only so many of the bytes will be transferred.
    pub(crate) fn shorten(&mut self, bytes: u64) {
        assert!(bytes <= self.grant.bytes);
        self.grant.bytes = bytes;
    }

    /// Reports that the device has just transferred the bytes, in one trip.
    pub fn complete(mut self) {
        let Some(scheduler) = self.scheduler.take() else { return };
        let mut state = scheduler.lock();
        let now_us = scheduler.now_us();
        let foreground = scheduler.foreground(&state, now_us);
        state.background.add_latency(self.grant.age_us(now_us), now_us);
        state.queue.complete(self.grant, now_us, foreground);
        drop(state);
        scheduler.dispatch();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(scheduler) = self.scheduler.take() {
            scheduler.lock().queue.release(self.grant);
            scheduler.dispatch();
        }
    }
}
