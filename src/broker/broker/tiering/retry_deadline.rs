//! A deadline whose pause doubles each time that it is postponed.

use std::time::{Duration, Instant};

use crate::backoff::Backoff;

#[derive(Clone, Copy)]
pub(super) struct RetryDeadline {
    backoff: Backoff,
    /// The current pause. It is zero after a reset.
    pause: Duration,
    not_before: Option<Instant>,
}

impl RetryDeadline {
    /// The new deadline is due. No pause is longer than `limit`, not even the first.
    pub fn new(first: Duration, limit: Duration) -> RetryDeadline {
        RetryDeadline { backoff: Backoff { first, limit }, pause: Duration::ZERO, not_before: None }
    }

    pub fn is_due(&self, now: Instant) -> bool {
        self.not_before.is_none_or(|deadline| deadline <= now)
    }

    /// Whether the deadline was postponed since the last reset.
    pub fn is_postponed(&self) -> bool {
        self.not_before.is_some()
    }

    /// Returns the pause until the new deadline.
    pub fn postpone(&mut self, now: Instant) -> Duration {
        self.pause = self.backoff.after(self.pause);
        self.not_before = Some(now + self.pause);
        self.pause
    }

    /// Makes the deadline due, and the next pause the first.
    pub fn reset(&mut self) {
        self.pause = Duration::ZERO;
        self.not_before = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_the_limit_until_a_reset() {
        let now = Instant::now();
        let mut deadline = RetryDeadline::new(Duration::from_secs(2), Duration::from_secs(7));
        let pauses = [(); 4].map(|()| deadline.postpone(now).as_secs());
        assert_eq!(pauses, [2, 4, 7, 7]);
        assert!(!deadline.is_due(now + Duration::from_secs(6)));
        assert!(deadline.is_due(now + Duration::from_secs(7)));
        deadline.reset();
        assert!(deadline.is_due(now));
        assert_eq!(deadline.postpone(now).as_secs(), 2);
    }
}
