//! Tells a disk that hangs from one that is slow.
//!
//! A delay only starts a probe, which is one small sync. The disk hangs if the probe and every
//! other sync stay unanswered for a session. Time is counted in checks, so a pause of the whole
//! process is no hang.

/// The interval between two checks.
pub const CHECK_EVERY_MS: u64 = 250;

/// A delay of this length starts a probe. It is also the least interval between probes.
const PROBE_AFTER_MS: u64 = 1000;

/// A single write hangs after this time, even if the disk answers others. Clients give a request
/// up after as long by default.
const WRITE_MS_MAX: u64 = 30_000;

/// A disk has to answer for so long before it is trusted again.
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
    /// Whether the last probe is unanswered.
    pub is_probing: bool,
}

/// The verdict on one disk.
#[derive(Default, Debug)]
pub struct Detector {
    session_ms: u64,
    completions: u64,
    /// How long the device has been busy without a completion.
    busy_ms: u64,
    /// How long the probe has been waiting without a completion.
    unanswered_ms: u64,
    since_probe_ms: u64,
    recovery_left_ms: u64,
}

impl Detector {
    /// `session_ms` is `broker.session.timeout.ms`.
    pub fn new(session_ms: u64) -> Detector {
        Detector { session_ms: session_ms.max(PROBE_AFTER_MS), ..Detector::default() }
    }

    /// Takes the next sample, and says whether to start a probe.
    pub fn check(&mut self, sample: Sample) -> bool {
        let is_still = self.completions == sample.completions;
        let extend = |ms: u64, lasts: bool| if lasts { ms + CHECK_EVERY_MS } else { 0 };
        self.completions = sample.completions;
        self.busy_ms = extend(self.busy_ms, is_still && sample.is_device_busy);
        self.unanswered_ms = extend(self.unanswered_ms, is_still && sample.is_probing);
        let hangs = self.session_ms <= self.unanswered_ms
            || self.session_ms.max(WRITE_MS_MAX) <= sample.awaited_ms;
        if hangs {
            self.recovery_left_ms = RECOVERY_MS;
        } else if !sample.is_probing {
            self.recovery_left_ms = self.recovery_left_ms.saturating_sub(CHECK_EVERY_MS);
        }
        self.since_probe_ms = extend(self.since_probe_ms, !sample.is_probing);
        let probes = PROBE_AFTER_MS <= sample.delay_ms.max(self.busy_ms).min(self.since_probe_ms);
        if probes {
            self.since_probe_ms = 0;
        }
        probes
    }

    /// Whether the broker is to give its replicas up.
    pub fn is_hung(&self) -> bool {
        0 < self.recovery_left_ms
    }
}
