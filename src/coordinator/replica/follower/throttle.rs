//! `follower.replication.throttled.rate`, as a token bucket that may go into debt.

use crate::units::{ByteCount, Timestamp};

/// The bucket saves up the unused rate of this much time, which covers the time for which a fetch
/// may wait.
const BURST_MS: i128 = 1000;

/// Counts the bytes that throttled replicas receive. All shards share one throttle.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Throttle {
    /// The rate in bytes a second; `None` is no limit.
    rate: Option<u64>,
    /// The bytes that may still be received, or the debt if negative. The unit is a thousandth of a
    /// byte, so that each millisecond adds `rate`.
    balance: i128,
    updated: Timestamp,
}

impl Throttle {
    /// Sets the rate in bytes a second. A debt stays, unless the limit is lifted.
    pub fn set_rate(&mut self, rate: Option<u64>, now: Timestamp) {
        self.refill(now);
        self.rate = rate.map(|rate| rate.max(1));
    }

    /// Counts bytes that have arrived, whether their replica is in sync or not.
    pub fn record(&mut self, bytes: ByteCount, now: Timestamp) {
        self.refill(now);
        self.balance -= i128::from(bytes.0) * 1000;
    }

    /// Returns the time until which replicas that are out of sync have to be left out, or `None` if
    /// the rate is not exceeded.
    pub fn exceeded_until(&mut self, now: Timestamp) -> Option<Timestamp> {
        self.refill(now);
        let rate = i128::from(self.rate?);
        if 0 <= self.balance {
            return None;
        }

        // The wait is the time that pays the debt off, rounded up.
        let debt = -self.balance;
        let wait_ms = i64::try_from((debt + rate - 1) / rate).unwrap_or(i64::MAX);
        Some(Timestamp(now.0.saturating_add(wait_ms)))
    }

    fn refill(&mut self, now: Timestamp) {
        let elapsed_ms = i128::from(now.0.saturating_sub(self.updated.0).max(0));
        self.updated = self.updated.max(now);
        self.balance = match self.rate.map(i128::from) {
            Some(rate) => self.balance.saturating_add(elapsed_ms * rate).min(BURST_MS * rate),
            None => 0,
        };
    }
}
