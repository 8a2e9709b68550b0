//! Fault injection for tests. Any thread may set faults in a [`FaultHook`], and every disk that has
//! the hook obeys them.
//!
//! A disk asks the hook once for each write and each sync, just before that step would run. There
//! are five faults:
//!
//! - *Stall*: the plan waits before its sync until [`FaultHook::release_syncs`], and no part of the
//!   sync happens earlier. The ring then submits the sync as a chain of its own. The plain-file
//!   disk sets the plan aside and runs others meanwhile.
//! - *Delay*: the plan waits before its sync for a given time. The plain-file disk sleeps, as it
//!   would on a slow device, but [`FaultHook::end_delays`] wakes it. The simulated disk has no
//!   clock and ignores delays.
//! - *Fail*: the step isn't carried out, and fails with a given errno.
//! - *Short*: only the first bytes are written, and then the step fails with a given errno.
//! - *Panic*: the thread that asks panics, as it would at a failed assertion.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

/// The faults that are set to happen. All clones of a hook share them.
#[derive(Clone, Debug, Default)]
pub struct FaultHook {
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    syncs_stalled: AtomicBool,
    /// The number of syncs that are being stalled or delayed now.
    syncs_waiting: AtomicU64,
    /// Counts the writes until one fails.
    write_countdown: Countdown,
    /// The number of bytes that the failing write still writes.
    short_write_bytes: AtomicU64,
    /// Counts the syncs until one fails.
    sync_countdown: Countdown,
    /// One sync in this many is delayed. With 0, none is.
    delay_every: AtomicU64,
    delay_micros: AtomicU64,
    syncs_begun: AtomicU64,
    /// Whether [`FaultHook::end_delays`] has cut the most recently set delays short.
    delays_ended: Mutex<bool>,
    delays_ended_changed: Condvar,
    /// Counts the logs that are opened or created. When it fires, the hook begins to stall syncs.
    opening_countdown: Countdown,
    /// Counts the writes, syncs and delays until one panics.
    panic_countdown: Countdown,
}

/// Counts events, and fires once when a set number of them has happened.
#[derive(Debug, Default)]
struct Countdown {
    /// The number of events up to and including the one that fires. It is 0 if nothing is set.
    events_left: AtomicU64,
    errno: AtomicI32,
}

impl Countdown {
    fn set(&self, nth: u64, errno: i32) {
        assert!(0 < nth, "the next one is number 1");
        self.errno.store(errno, Ordering::SeqCst);
        self.events_left.store(nth, Ordering::SeqCst);
    }

    /// Counts one event. Returns the errno if this event fires the countdown.
    fn count_down(&self) -> Option<i32> {
        let decrement = |left: u64| left.checked_sub(1);
        let previous = self.events_left.try_update(Ordering::SeqCst, Ordering::SeqCst, decrement);
        (previous == Ok(1)).then(|| self.errno.load(Ordering::SeqCst))
    }
}

/// The fault that a disk must inject into a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteFault {
    /// The write runs normally.
    None,
    /// The write is cut short, and then fails.
    Short {
        /// The largest number of bytes that are written. With 0, the write fails as a whole.
        bytes: u64,
        /// The error of the write.
        errno: i32,
    },
}

/// The fault that a disk must inject into a sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncFault {
    /// The sync runs normally.
    None,
    /// The sync waits for [`FaultHook::release_syncs`].
    Stall,
    /// The sync begins this much later.
    Delay(Duration),
    /// The sync fails with this errno.
    Fail(i32),
}

impl FaultHook {
    /// Creates a hook with no fault set.
    pub fn new() -> FaultHook {
        FaultHook::default()
    }

    /// Makes every further sync wait for [`FaultHook::release_syncs`] before it begins.
    pub fn stall_syncs(&self) {
        self.state.syncs_stalled.store(true, Ordering::SeqCst);
    }

    /// Stalls syncs as soon as the `nth` log from now (1 is the next) is opened or created.
    pub fn stall_syncs_from_opening(&self, nth: u64) {
        self.state.opening_countdown.set(nth, 0);
    }

    /// Lets all stalled syncs go.
    pub fn release_syncs(&self) {
        self.state.syncs_stalled.store(false, Ordering::SeqCst);
    }

    /// Whether syncs are stalled.
    pub fn is_stalling(&self) -> bool {
        self.state.syncs_stalled.load(Ordering::SeqCst)
    }

    /// The number of syncs that are being stalled or delayed now. A test can poll it.
    pub fn syncs_waiting(&self) -> u64 {
        self.state.syncs_waiting.load(Ordering::SeqCst)
    }

    /// The `nth` write from now (1 is the next) fails with `errno` and writes nothing.
    pub fn fail_write(&self, nth: u64, errno: i32) {
        self.short_write(nth, 0, errno);
    }

    /// The `nth` write from now (1 is the next) writes `bytes`, then fails with `errno`.
    pub fn short_write(&self, nth: u64, bytes: u64, errno: i32) {
        self.state.short_write_bytes.store(bytes, Ordering::SeqCst);
        self.state.write_countdown.set(nth, errno);
    }

    /// The `nth` sync from now (1 is the next) fails with `errno`.
    pub fn fail_sync(&self, nth: u64, errno: i32) {
        self.state.sync_countdown.set(nth, errno);
    }

    /// The `nth` write, sync or delay from now (1 is the next) panics.
    pub fn panic_at(&self, nth: u64) {
        self.state.panic_countdown.set(nth, 0);
    }

    fn panic_if_due(&self) {
        assert!(self.state.panic_countdown.count_down().is_none(), "an injected panic");
    }

    /// Delays one sync in `every` by `delay`. If `every` is 0, no further sync is delayed.
    pub fn delay_syncs(&self, every: u64, delay: Duration) {
        let micros = u64::try_from(delay.as_micros()).expect("a delay of less than 500,000 years");
        self.state.delay_micros.store(micros, Ordering::SeqCst);
        if every != 0 {
            *self.state.delays_ended.lock().expect("nobody panics with it") = false;
        }
        self.state.delay_every.store(every, Ordering::SeqCst);
    }

    /// Stops delaying syncs, and wakes those that are sleeping in a plain-file disk.
    pub fn end_delays(&self) {
        self.state.delay_every.store(0, Ordering::SeqCst);
        *self.state.delays_ended.lock().expect("nobody panics with it") = true;
        self.state.delays_ended_changed.notify_all();
    }

    /// The number of syncs that have begun, delayed or not.
    pub fn syncs(&self) -> u64 {
        self.state.syncs_begun.load(Ordering::SeqCst)
    }

    /// A shard calls this before it opens or creates a log.
    pub fn before_opening(&self) {
        if self.state.opening_countdown.count_down().is_some() {
            self.stall_syncs();
        }
    }

    /// Returns the fault for the next write. A disk calls this before each write step.
    pub fn before_write(&self) -> WriteFault {
        self.panic_if_due();
        let Some(errno) = self.state.write_countdown.count_down() else { return WriteFault::None };
        let bytes = self.state.short_write_bytes.load(Ordering::SeqCst);
        WriteFault::Short { bytes, errno }
    }

    /// Returns the fault for the next sync. A disk calls this before each sync of a file.
    pub fn before_sync(&self) -> SyncFault {
        self.panic_if_due();
        if let Some(errno) = self.state.sync_countdown.count_down() {
            return SyncFault::Fail(errno);
        }
        if self.is_stalling() {
            return SyncFault::Stall;
        }
        let sync_number = self.state.syncs_begun.fetch_add(1, Ordering::SeqCst) + 1;
        let every = self.state.delay_every.load(Ordering::SeqCst);
        if every != 0 && sync_number.is_multiple_of(every) {
            let micros = self.state.delay_micros.load(Ordering::SeqCst);
            return SyncFault::Delay(Duration::from_micros(micros));
        }
        SyncFault::None
    }

    /// Blocks the thread for a [`SyncFault::Delay`], or until [`FaultHook::end_delays`].
    pub fn sleep(&self, delay: Duration) {
        self.panic_if_due();
        self.sync_waits();
        let ended = self.state.delays_ended.lock().expect("nobody panics with it");
        let guard =
            self.state.delays_ended_changed.wait_timeout_while(ended, delay, |ended| !*ended);
        drop(guard);
        self.sync_goes_on();
    }

    /// A disk calls this when it begins to stall or delay a sync.
    pub fn sync_waits(&self) {
        self.state.syncs_waiting.fetch_add(1, Ordering::SeqCst);
    }

    /// A disk calls this when a stalled or delayed sync continues, or is abandoned.
    pub fn sync_goes_on(&self) {
        let before = self.state.syncs_waiting.fetch_sub(1, Ordering::SeqCst);
        assert!(0 < before, "only a sync that waits can go on");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nth_write_is_hit_and_no_other() {
        let hook = FaultHook::new();
        hook.short_write(2, 7, 28);
        assert_eq!(hook.before_write(), WriteFault::None);
        assert_eq!(hook.before_write(), WriteFault::Short { bytes: 7, errno: 28 });
        assert_eq!(hook.before_write(), WriteFault::None);
    }

    #[test]
    fn syncs_are_held_failed_and_delayed() {
        let hook = FaultHook::new();
        hook.stall_syncs();
        assert_eq!(hook.before_sync(), SyncFault::Stall);
        hook.fail_sync(1, 5);
        assert_eq!(hook.before_sync(), SyncFault::Fail(5), "a failure goes before holding");
        hook.release_syncs();
        hook.delay_syncs(2, Duration::from_millis(3));
        assert_eq!(hook.before_sync(), SyncFault::None);
        assert_eq!(hook.before_sync(), SyncFault::Delay(Duration::from_millis(3)));
        assert_eq!(hook.before_sync(), SyncFault::None);
    }
}
