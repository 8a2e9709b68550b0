//! Decides from the readers' loads whether the device is *fast*: so fast that the processor, and
//! not the device, would limit reads through the page cache.
//!
//! The rate of all loads cannot show that, because it is the processor's own rate if that is the
//! limit. A queue or a busy processor only adds time, so single *quick* loads are the proof. A
//! throttled device also answers quickly until its allowance is spent, so the rate must not be low.

/// The latency of a shorter load says little about the bandwidth.
const SAMPLE_BYTES_MIN: u64 = 64 << 10;
/// A quick load takes at most this time, in which no volume on a network answers.
const QUICK_US: u64 = 750;
/// One quick load is no proof, since another reader may have asked for the same pages before it.
const QUICK_LOADS_MIN: u32 = 2;
/// The device is judged anew whenever loads have been in flight for this long.
const PERIOD_US: u64 = 1_000_000;
/// Below this rate the device is slow, whatever its latency.
const SLOW_BYTES_PER_US: u64 = 300;
/// The rate is judged without this much of the time, which the first loads may have lost.
const GRACE_US: u64 = 20_000;
/// From this rate on the device is fast, whatever its latency.
const FAST_BYTES_PER_US: u64 = 700;

/// The loads of the current period, and the verdict on the earlier ones.
#[derive(Default, Debug)]
pub struct Speed {
    /// This is `None` during the first period.
    was_fast: Option<bool>,
    quick_loads: u32,
    bytes: u64,
    /// The time during which any of the period's loads was in flight.
    busy_us: u64,
    last_completion_us: u64,
}

impl Speed {
    /// Notes a load that has just got `bytes` from the device.
    pub fn record(&mut self, bytes: u64, latency_us: u64, now_us: u64) {
        if bytes < SAMPLE_BYTES_MIN {
            return;
        }
        self.bytes += bytes;
        self.busy_us += latency_us.min(now_us - self.last_completion_us);
        self.last_completion_us = now_us;
        if latency_us <= QUICK_US {
            self.quick_loads += 1;
        }

        if PERIOD_US <= self.busy_us {
            let is_fast = FAST_BYTES_PER_US * self.busy_us <= self.bytes || self.is_quick();
            *self =
                Speed { was_fast: Some(is_fast), last_completion_us: now_us, ..Speed::default() };
        }
    }

    /// A device counts as slow until its loads have shown otherwise.
    pub fn is_fast(&self) -> bool {
        self.was_fast.unwrap_or(self.is_quick())
    }

    fn is_quick(&self) -> bool {
        let bytes_min = SLOW_BYTES_PER_US * self.busy_us.saturating_sub(GRACE_US);
        QUICK_LOADS_MIN <= self.quick_loads && bytes_min <= self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes loads of one size, one after the other, whose latencies follow a cycle.
    fn is_fast_after(speed: &mut Speed, loads: usize, bytes: u64, latencies_us: &[u64]) -> bool {
        for latency_us in latencies_us.iter().cycle().take(loads) {
            speed.record(bytes, *latency_us, speed.last_completion_us + latency_us);
        }
        speed.is_fast()
    }

    #[test]
    fn the_first_quick_loads_show_a_fast_device_and_small_ones_show_nothing() {
        let mut speed = Speed::default();
        assert!(!is_fast_after(&mut speed, 100, 4 << 10, &[50]));
        assert!(!is_fast_after(&mut speed, 2, 128 << 10, &[4_000, 200]));
        assert!(is_fast_after(&mut speed, 1, 128 << 10, &[200]));
    }

    #[test]
    fn the_verdict_follows_the_device() {
        let mut speed = Speed::default();
        for (name, bytes, latencies_us, is_fast) in [
            ("a cloud volume", 1 << 20, &[2_100][..], false),
            ("a local disk beside a busy processor", 1 << 20, &[500, 4_000, 2_000], true),
            ("a local disk under a throttle", 128 << 10, &[150, 150, 150, 5_000], false),
            ("a volume with a long latency and a wide link", 8 << 20, &[10_000], true),
        ] {
            assert_eq!(is_fast_after(&mut speed, 2_000, bytes, latencies_us), is_fast, "{name}");
        }
    }
}
