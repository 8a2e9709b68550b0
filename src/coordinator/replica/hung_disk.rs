//! Tells a disk that hangs from one that is slow.
//!
//! A delay only starts a probe, which is one small sync. The disk hangs if neither the probe nor
//! any other sync completes within the broker's session timeout. Time is counted in checks, so a
//! pause of the whole process does not count as a hang.

/// The interval between two checks.
pub const CHECK_EVERY_MS: u64 = 250;

/// A delay of this length starts a probe. It is also the least interval between probes.
const PROBE_AFTER_MS: u64 = 1000;

/// A single write counts as hung after this time, even if the disk completes others. It is also the
/// clients' default request timeout.
const WRITE_MS_MAX: u64 = 30_000;

/// A disk has to respond for this long before it is trusted again.
const RECOVERY_MS: u64 = 2000;

/// The findings of one check.
#[derive(Clone, Copy, Default, Debug)]
pub struct Sample {
    /// The longest time for which a write has been in flight, or a shard has been silent.
    pub delay_ms: u64,
    /// The longest time for which producers may have been waiting for one write.
    pub awaited_ms: u64,
    /// A counter that moves whenever the device completes a write or a sync.
    pub completions: u64,
    /// Whether the device has requests in flight, from any process.
    pub is_device_busy: bool,
    /// Whether the last probe is still in flight.
    pub is_probing: bool,
}

/// The verdict on one disk.
#[derive(Default, Debug)]
pub struct Detector {
    session_ms: u64,
    completions: u64,
    /// The time for which the device has been busy without a completion.
    busy_ms: u64,
    /// The time for which the probe has been waiting without any completion.
    unanswered_ms: u64,
    since_probe_ms: u64,
    /// The time until a disk that has hung is trusted again.
    recovery_left_ms: u64,
}

impl Detector {
    /// `session_ms` is `broker.session.timeout.ms`.
    pub fn new(session_ms: u64) -> Detector {
        Detector { session_ms: session_ms.max(PROBE_AFTER_MS), ..Detector::default() }
    }

    /// Takes the next sample, and returns whether to start a probe.
    pub fn check(&mut self, sample: Sample) -> bool {
        let is_stalled = self.completions == sample.completions;
        self.completions = sample.completions;
        self.busy_ms = extend_or_reset(self.busy_ms, is_stalled && sample.is_device_busy);
        self.unanswered_ms = extend_or_reset(self.unanswered_ms, is_stalled && sample.is_probing);

        let probe_hangs = self.session_ms <= self.unanswered_ms;
        let write_hangs = self.session_ms.max(WRITE_MS_MAX) <= sample.awaited_ms;
        if probe_hangs || write_hangs {
            self.recovery_left_ms = RECOVERY_MS;
        } else if !sample.is_probing {
            self.recovery_left_ms = self.recovery_left_ms.saturating_sub(CHECK_EVERY_MS);
        }

        self.since_probe_ms = extend_or_reset(self.since_probe_ms, !sample.is_probing);
        let is_delayed = PROBE_AFTER_MS <= sample.delay_ms.max(self.busy_ms);
        let starts_probe = is_delayed && PROBE_AFTER_MS <= self.since_probe_ms;
        if starts_probe {
            self.since_probe_ms = 0;
        }
        starts_probe
    }

    /// Whether the broker is to give its replicas up.
    pub fn is_hung(&self) -> bool {
        0 < self.recovery_left_ms
    }
}

/// Returns the duration of a condition after one more check.
fn extend_or_reset(duration_ms: u64, still_holds: bool) -> u64 {
    if still_holds { duration_ms + CHECK_EVERY_MS } else { 0 }
}
