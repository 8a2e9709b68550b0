//! Exponential backoff: the pause before a retry doubles with each failure, up to a limit.

use std::time::Duration;

/// The bounds of a pause. The caller keeps the previous pause or the number of failures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// No pause is longer than this, not even the first.
    pub limit: Duration,
}

impl Backoff {
    /// Takes both bounds in milliseconds.
    pub const fn from_millis(first_ms: u64, limit_ms: u64) -> Backoff {
        Backoff { first: Duration::from_millis(first_ms), limit: Duration::from_millis(limit_ms) }
    }

    /// The pause that follows `previous`, which is zero before the first failure.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.first).min(self.limit)
    }

    /// The pause after a failure that follows so many earlier ones.
    pub fn nth(self, earlier_failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(earlier_failures);
        self.first.saturating_mul(factor).min(self.limit)
    }

    /// [`Backoff::after`] for state machines, which count in milliseconds.
    pub fn after_ms(self, previous_ms: u64) -> u64 {
        millis(self.after(Duration::from_millis(previous_ms)))
    }

    /// [`Backoff::nth`] in the signed milliseconds of Kafka's timestamps.
    pub fn nth_ms(self, earlier_failures: u32) -> i64 {
        i64::try_from(millis(self.nth(earlier_failures))).unwrap_or(i64::MAX)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_the_limit() {
        let backoff = Backoff::from_millis(20, 70);
        assert_eq!([0, 20, 40, 70].map(|previous| backoff.after_ms(previous)), [20, 40, 70, 70]);
        assert_eq!([0, 1, 2, u32::MAX].map(|failures| backoff.nth_ms(failures)), [20, 40, 70, 70]);
    }

    #[test]
    fn the_limit_also_bounds_the_first_pause() {
        let backoff = Backoff::from_millis(20, 5);
        assert_eq!(backoff.after_ms(0), 5);
        assert_eq!(backoff.nth_ms(0), 5);
    }
}
