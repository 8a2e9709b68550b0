//! The rule for large appends. The journal saves them three trips to the device, but writes their
//! bytes twice. So they take it while the appends need less than half of the device's bandwidth.

/// The latency of a shorter record says little about the bandwidth.
const SAMPLE_BYTES_MIN: u64 = 64 << 10;
/// A large append is let through after this time, or one slow record could bar all others.
const SAMPLE_EVERY_US: u64 = 2_000_000;
/// A record of this size halves the speed that earlier ones have shown. A cloud volume takes its
/// first megabytes at many times its bandwidth, so the speed must fade by bytes and not by records.
const HALF_LIFE_BYTES: u64 = 2 << 20;
/// Appends may take this percentage of the bandwidth.
const USABLE_PERCENT: u64 = 47;
/// The time for which a burst may exceed that, and the longest that an overload is remembered.
const BURST_US: u64 = 5_000;
const MEMORY_US: u64 = 200_000;

/// One shard's account of the device's bandwidth.
#[derive(Default, Debug)]
pub struct Bandwidth {
    /// The speed of the fastest recent record, or 0 before the first.
    bytes_per_ms: u64,
    sampled_us: u64,
    /// The time at which the usable bandwidth has made up for the appends so far.
    free_at_us: u64,
}

impl Bandwidth {
    pub fn note_record(&mut self, bytes: u64, latency_us: u64, now_us: u64) {
        if SAMPLE_BYTES_MIN <= bytes {
            self.sampled_us = now_us;
            let faded = self.bytes_per_ms * HALF_LIFE_BYTES / (HALF_LIFE_BYTES + bytes);
            self.bytes_per_ms = faded.max(bytes * 1_000 / latency_us.max(1));
        }
    }

    /// Notes appends on any route. The shard shares the device evenly with the other busy ones.
    pub fn note_appended(&mut self, bytes: u64, shards: u64, now_us: u64) {
        let usable_per_ms = self.bytes_per_ms * USABLE_PERCENT / 100;
        let cost_us = (bytes * shards * 1_000).checked_div(usable_per_ms).unwrap_or(0);
        self.free_at_us = (self.free_at_us.max(now_us) + cost_us).min(now_us + MEMORY_US);
    }

    pub fn is_spare(&self, now_us: u64) -> bool {
        self.free_at_us <= now_us + BURST_US || self.sampled_us + SAMPLE_EVERY_US <= now_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bandwidth_is_spare_below_half_of_the_device() {
        let mut bandwidth = Bandwidth::default();
        let mut now_us = 0;
        let mut is_spare_at = |mb_per_second: u64, shards| {
            for _ in 0..1_000 {
                bandwidth.note_record(200_000, 2_000, now_us);
                bandwidth.note_appended(200_000, shards, now_us);
                now_us += 200_000 / mb_per_second;
            }
            bandwidth.is_spare(now_us)
        };
        assert!(is_spare_at(40, 1));
        assert!(!is_spare_at(55, 1));
        assert!(is_spare_at(40, 1));
        assert!(!is_spare_at(40, 2));
    }

    #[test]
    fn the_speed_of_a_burst_is_forgotten_within_a_few_large_records() {
        let mut bandwidth = Bandwidth::default();
        bandwidth.note_record(1_000_000, 1_500, 0);
        // Each record shares a device of 125 MB/s with the second write of the one before.
        for now_us in (16_000..=128_000).step_by(16_000) {
            bandwidth.note_record(1_000_000, 16_000, now_us);
            bandwidth.note_appended(1_000_000, 1, now_us);
        }
        assert!(!bandwidth.is_spare(144_000));
    }

    #[test]
    fn a_stalled_record_is_not_the_last_sample() {
        let mut bandwidth = Bandwidth::default();
        bandwidth.note_record(200_000, 50_000, 0);
        bandwidth.note_appended(200_000, 1, SAMPLE_EVERY_US - 1);
        assert!(!bandwidth.is_spare(SAMPLE_EVERY_US - 1));
        assert!(bandwidth.is_spare(SAMPLE_EVERY_US));
    }
}
