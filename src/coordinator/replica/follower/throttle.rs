//! `follower.replication.throttled.rate`, as a token bucket that may go into debt.

use crate::units::{ByteCount, Timestamp};

/// For how long an unused rate is saved up. It covers the time for which a fetch may wait.
const BURST_MS: i128 = 1000;

/// Counts the bytes that throttled replicas receive. All shards share one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Throttle {
    /// Bytes a second; `None` is no limit.
    rate: Option<u64>,
    /// In thousandths of a byte, so that each millisecond adds `rate`.
    balance: i128,
    updated: Timestamp,
}

impl Throttle {
    /// A new rate in bytes a second. A debt stays, unless the limit is lifted.
    pub fn set_rate(&mut self, rate: Option<u64>, now: Timestamp) {
        self.refill(now);
        self.rate = rate.map(|it| it.max(1));
    }

    /// Counts what has arrived, whether its replica is in sync or not.
    pub fn record(&mut self, bytes: ByteCount, now: Timestamp) {
        self.refill(now);
        self.balance -= i128::from(bytes.0) * 1000;
    }

    /// Until when the replicas that are out of sync have to be left out, if they have to.
    pub fn exceeded_until(&mut self, now: Timestamp) -> Option<Timestamp> {
        self.refill(now);
        let rate = i128::from(self.rate.filter(|_| self.balance < 0)?);
        let wait_ms = i64::try_from((rate - 1 - self.balance) / rate).unwrap_or(i64::MAX);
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
