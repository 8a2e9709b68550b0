//! The completions that the scheduler learns of without a lock: those of a shard's own writes.

use std::sync::atomic::{AtomicU64, Ordering};

use super::rounds::Tally;

/// The lowest latency counts for one to two periods of this length.
const PERIOD_US: u64 = 1_000_000;

/// Counters that one thread at a time changes, and that any thread reads. Each meter has its own
/// cache lines, so that the shards do not slow each other.
#[derive(Default, Debug)]
#[repr(align(128))]
pub struct Meter {
    pub tally: Tally,
    bytes: AtomicU64,
    /// The time of the latest sample of the latency, or 0.
    sampled_us: AtomicU64,
    lowest_us: AtomicU64,
    previous_lowest_us: AtomicU64,
}

/// The lowest recent latency. Queues and a busy processor only add time, so it is the device's own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Latency {
    pub lowest_us: u64,
    pub sampled_us: u64,
}

impl Meter {
    pub fn add_bytes(&self, bytes: u64) {
        self.bytes.store(self.bytes() + bytes, Ordering::Relaxed);
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn add_latency(&self, latency_us: u64, now_us: u64) {
        let sampled_us = self.sampled_us.load(Ordering::Relaxed);
        let mut lowest_us = self.lowest_us.load(Ordering::Relaxed);
        if sampled_us == 0 || sampled_us / PERIOD_US != now_us / PERIOD_US {
            let previous_us = if sampled_us == 0 { u64::MAX } else { lowest_us };
            self.previous_lowest_us.store(previous_us, Ordering::Relaxed);
            lowest_us = u64::MAX;
        }
        self.lowest_us.store(lowest_us.min(latency_us), Ordering::Relaxed);
        self.sampled_us.store(now_us.max(1), Ordering::Relaxed);
    }

    pub fn latency(&self) -> Option<Latency> {
        let sampled_us = self.sampled_us.load(Ordering::Relaxed);
        let previous_us = self.previous_lowest_us.load(Ordering::Relaxed);
        let lowest_us = self.lowest_us.load(Ordering::Relaxed).min(previous_us);
        (sampled_us != 0).then_some(Latency { lowest_us, sampled_us })
    }
}

impl Latency {
    pub fn is_recent(&self, now_us: u64) -> bool {
        now_us < self.sampled_us + PERIOD_US
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latency_ignores_delays_and_follows_a_slower_device() {
        let meter = Meter::default();
        assert_eq!(meter.latency(), None);
        let after = |latency_us, now_ms: u64| {
            meter.add_latency(latency_us, now_ms * 1_000);
            meter.latency().expect("there is a sample").lowest_us
        };
        assert_eq!(after(1_000, 100), 1_000);
        assert_eq!(after(50_000, 200), 1_000);
        assert_eq!(after(10_000, 1_100), 1_000);
        assert_eq!(after(10_000, 2_100), 10_000);
        assert_eq!(after(100, 2_200), 100);
    }
}
