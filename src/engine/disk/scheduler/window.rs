//! The rule for the *window*: the bytes of background work that may be in flight.
//!
//! By Little's law, a device that delivers `rate` answers within `target` if at most
//! `rate * target` bytes are in flight. The target is a little above the device's own *latency*, so
//! the window grows while the device has bandwidth left, and stops growing once a queue forms.
//!
//! The window's own queue would inflate the latency. So the latency comes from *probes*, small
//! requests that run without other background work. A busy processor delays probes as it delays
//! other requests, and so leaves most of the window.

use crate::disk::page_cache::HUGE_PAGE_BYTES;

/// The smallest window, and the size of a probe. Smaller reads would use up the requests that a
/// cloud volume allows before its bandwidth.
pub const WINDOW_BYTES_MIN: u64 = 128 << 10;
const WINDOW_BYTES_MAX: u64 = 32 << 20;

/// The window is adjusted after a *round* of this many completions, or of this duration.
const ROUND_SAMPLES: usize = 8;
const ROUND_US_MAX: u64 = 100_000;

/// A probe empties the queue, so the next one waits this long and this many round trips.
const PROBE_EVERY_US: u64 = 250_000;
const PROBE_EVERY_TRIPS: u64 = 16;

/// Lower targets would cost a fast device more in wake-ups than they save its producers.
const TARGET_US_MIN: u64 = 1_000;
const IDLE_TARGET_US_MIN: u64 = 4_000;
/// The most that the target exceeds the latency. Two schedulers on one device take each other's
/// queue for latency, and would otherwise outbid each other.
const QUEUE_US_MAX: u64 = 25_000;

/// The work of the shards that does not pass through the scheduler.
#[derive(Clone, Copy, Default, Debug)]
pub struct Foreground {
    /// The bytes that have completed so far.
    pub bytes: u64,
    /// Whether durable appends have been made lately.
    pub is_appending: bool,
}

/// The completion of one background request.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub latency_us: u64,
    /// The background bytes that completed while the request was in flight, its own included.
    pub delivered: u64,
    pub is_probe: bool,
}

/// The window, and the measurements from which it follows.
#[derive(Debug)]
pub struct Window {
    bytes: u64,
    /// An estimate of the foreground's bytes in the device's queue.
    foreground_queue: u64,
    /// The latencies of the last two probes. The lower one counts, since noise only adds time.
    probes_us: [u64; 2],
    next_probe_us: u64,
    round: Vec<Sample>,
    round_start_us: u64,
    /// [`Foreground::bytes`] at the start of the round.
    foreground_before: u64,
}

impl Window {
    /// Begins with the smallest window, and with a probe.
    pub fn new(now_us: u64, foreground: Foreground) -> Window {
        Window {
            bytes: WINDOW_BYTES_MIN,
            foreground_queue: 0,
            probes_us: [u64::MAX; 2],
            next_probe_us: now_us,
            round: Vec::new(),
            round_start_us: now_us,
            foreground_before: foreground.bytes,
        }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The further window of readers that their logs outrun. A device shares its bandwidth by the
    /// bytes in its queue, so those readers can get four times as much as the producers.
    pub fn extra_bytes(&self) -> u64 {
        (4 * self.foreground_queue).min(WINDOW_BYTES_MAX)
    }

    pub fn is_probe_due(&self, now_us: u64) -> bool {
        self.next_probe_us <= now_us
    }

    /// Notes that a probe has ended, even if it has not reached the device.
    pub fn postpone_probe(&mut self, now_us: u64) {
        self.next_probe_us = now_us + PROBE_EVERY_US;
    }

    pub fn record(&mut self, sample: Sample, now_us: u64, foreground: Foreground) {
        if sample.is_probe {
            self.probes_us = [self.probes_us[1], sample.latency_us];
            self.next_probe_us = now_us + PROBE_EVERY_US.max(PROBE_EVERY_TRIPS * self.latency_us());
            return;
        }
        self.round.push(sample);
        if ROUND_SAMPLES <= self.round.len() || self.round_start_us + ROUND_US_MAX <= now_us {
            self.end_round(now_us, foreground);
        }
    }

    fn latency_us(&self) -> u64 {
        self.probes_us[0].min(self.probes_us[1])
    }

    fn end_round(&mut self, now_us: u64, foreground: Foreground) {
        let trip_us = self.median(|sample| sample.latency_us);
        // A device that has become faster need not wait for the next probe.
        self.probes_us[1] = self.probes_us[1].min(trip_us);
        self.next_probe_us =
            self.next_probe_us.min(now_us + PROBE_EVERY_US.max(PROBE_EVERY_TRIPS * trip_us));

        let round_us = (now_us - self.round_start_us).max(trip_us).max(1);
        let foreground_bytes = foreground.bytes - self.foreground_before;
        self.foreground_queue = foreground_bytes.saturating_mul(trip_us) / round_us;

        let target_us = target_us(self.latency_us(), foreground);
        let within_target =
            self.median(|sample| sample.delivered * target_us / sample.latency_us.max(1));
        // Two fifths of the foreground's queue yield a good quarter of the device.
        let fair_share = self.foreground_queue * 2 / 5;
        let wanted = for_huge_pages(within_target, foreground).max(fair_share).min(2 * self.bytes);
        self.bytes = wanted.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);

        self.round.clear();
        self.round_start_us = now_us;
        self.foreground_before = foreground.bytes;
    }

    fn median(&mut self, value: impl Fn(&Sample) -> u64) -> u64 {
        let middle = self.round.len() / 2;
        let (_, sample, _) = self.round.select_nth_unstable_by_key(middle, &value);
        value(sample)
    }
}

/// The time in which the device is to answer. Twice the latency keeps a device busy all the time.
fn target_us(latency_us: u64, foreground: Foreground) -> u64 {
    if foreground.is_appending {
        (latency_us + (latency_us / 2).min(QUEUE_US_MAX)).max(TARGET_US_MIN)
    } else {
        (latency_us + latency_us.min(QUEUE_US_MAX)).max(IDLE_TARGET_US_MIN)
    }
}

/// Widens the window of a fast device without appends, up to twofold. Its rate depends on pieces of
/// a whole huge page, and the lower rate of smaller pieces would keep the window small.
fn for_huge_pages(bytes: u64, foreground: Foreground) -> u64 {
    if foreground.is_appending || bytes < HUGE_PAGE_BYTES {
        return bytes;
    }
    bytes.max((2 * bytes).min(4 * HUGE_PAGE_BYTES))
}
