//! The rule for the *window*: the bytes of background work that may be in flight.
//!
//! By Little's law, a device that delivers `rate` answers within `target` if at most
//! `rate * target` bytes are in flight. One piece may fill the whole window.
//!
//! The target follows from *probes*, pieces of the smallest size that run without other background
//! work. A piece may take as many times as long as a probe as it raises the rate over that of a
//! probe. So pieces grow on a disk that seeks, and stay small where small ones get the bandwidth.

/// The smallest window, and the size of a probe. Smaller reads would use up the requests that a
/// cloud volume allows before its bandwidth.
pub const WINDOW_BYTES_MIN: u64 = 128 << 10;
const WINDOW_BYTES_MAX: u64 = 32 << 20;

/// The window is adjusted after a *round* of this many completions, or sooner if they take this
/// long and two round trips.
const ROUND_SAMPLES: usize = 8;
const ROUND_US_MAX: u64 = 30_000;

/// A probe empties the queue, so the next one waits this long and this many round trips.
const PROBE_EVERY_US: u64 = 250_000;
const PROBE_EVERY_TRIPS: u64 = 16;

/// The bounds of the target, in percent of a probe's latency. The lower one lets pieces show what
/// they gain. At the upper one, a disk that seeks has three fifths of its time for transfers.
const TARGET_PERCENT_MIN: u64 = 150;
const TARGET_PERCENT_MAX: u64 = 250;
/// Lower targets would cost a fast device more in wake-ups than they save its producers.
const TARGET_US_MIN: u64 = 1_000;
const IDLE_TARGET_US_MIN: u64 = 8_000;
/// The most that the target exceeds the latency. Two schedulers on one device take each other's
/// queue for latency, and would otherwise outbid each other.
const QUEUE_US_MAX: u64 = 15_000;
const IDLE_QUEUE_US_MAX: u64 = 60_000;
/// Without appends, the target is this many times as long.
const IDLE_FACTOR: u64 = 4;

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
    /// The latencies of the last three probes. The middle one counts, since a probe may be delayed,
    /// or may happen to need no seek.
    probes_us: [u64; 3],
    /// Whether `bytes` is meant for a time with appends.
    is_beside_appends: bool,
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
            probes_us: [u64::MAX; 3],
            is_beside_appends: foreground.is_appending,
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
        if foreground.is_appending && !self.is_beside_appends {
            self.bytes = (self.bytes / IDLE_FACTOR).max(WINDOW_BYTES_MIN);
        }
        self.is_beside_appends = foreground.is_appending;
        if sample.is_probe {
            let [_, older_us, last_us] = self.probes_us;
            let is_first = last_us == u64::MAX;
            self.probes_us = if is_first {
                [sample.latency_us; 3]
            } else {
                [older_us, last_us, sample.latency_us]
            };
            self.next_probe_us = now_us + PROBE_EVERY_US.max(PROBE_EVERY_TRIPS * self.latency_us());
            return;
        }
        self.round.push(sample);
        let end_us = self.round_start_us + ROUND_US_MAX.max(2 * sample.latency_us);
        if ROUND_SAMPLES <= self.round.len() || end_us <= now_us {
            self.end_round(now_us, foreground);
        }
    }

    fn latency_us(&self) -> u64 {
        let [first, second, third] = self.probes_us;
        third.clamp(first.min(second), first.max(second))
    }

    fn end_round(&mut self, now_us: u64, foreground: Foreground) {
        let trip_us = self.median(|sample| sample.latency_us);
        // A device that has become faster need not wait for the next probe.
        self.probes_us = self.probes_us.map(|probe_us| probe_us.min(trip_us));
        self.next_probe_us =
            self.next_probe_us.min(now_us + PROBE_EVERY_US.max(PROBE_EVERY_TRIPS * trip_us));

        let round_us = (now_us - self.round_start_us).max(trip_us).max(1);
        let foreground_bytes = foreground.bytes - self.foreground_before;
        self.foreground_queue = foreground_bytes.saturating_mul(trip_us) / round_us;

        let bytes_per_ms =
            self.median(|sample| sample.delivered * 1_000 / sample.latency_us.max(1));
        let target_us = target_us(bytes_per_ms, self.latency_us(), foreground);
        let within_target = bytes_per_ms * target_us / 1_000;
        // Two fifths of the foreground's queue yield a good quarter of the device.
        let fair_share = self.foreground_queue * 2 / 5;
        let wanted = within_target.max(fair_share).min(2 * self.bytes);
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

/// The time in which a device with this rate and this latency of a probe is to answer.
fn target_us(bytes_per_ms: u64, latency_us: u64, foreground: Foreground) -> u64 {
    let gain_percent = bytes_per_ms * latency_us / 1_000 * 100 / WINDOW_BYTES_MIN;
    let percent = gain_percent.clamp(TARGET_PERCENT_MIN, TARGET_PERCENT_MAX);
    let target_us = latency_us * percent / 100;
    if foreground.is_appending {
        target_us.clamp(TARGET_US_MIN, latency_us + QUEUE_US_MAX)
    } else {
        (IDLE_FACTOR * target_us).clamp(IDLE_TARGET_US_MIN, latency_us + IDLE_QUEUE_US_MAX)
    }
}
