//! The time of the next attempt at something that has failed.

use crate::backoff::Backoff;

const BACKOFF: Backoff = Backoff::from_millis(100, 30_000);

/// A pause is shortened by up to this percentage, so that gateways do not return all at once.
const JITTER_PERCENT_MAX: u64 = 20;

/// Exponential backoff with jitter. The default is due, and has not failed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Retry {
    due_ms: u64,
    pause_ms: u64,
}

impl Retry {
    /// Notes a failure.
    pub fn fail(&mut self, now_ms: u64) {
        self.pause_ms = BACKOFF.after_ms(self.pause_ms);
        // The last digits of the clock differ from one gateway to the next.
        let jitter_percent = now_ms % (JITTER_PERCENT_MAX + 1);
        self.due_ms = now_ms + self.pause_ms * (100 - jitter_percent) / 100;
    }

    /// Notes a failure that will not pass soon.
    pub(super) fn fail_for(&mut self, pause_ms: u64, now_ms: u64) {
        *self = Retry { due_ms: now_ms + pause_ms, pause_ms };
    }

    /// The time from which the next attempt may begin.
    pub fn due_ms(&self) -> u64 {
        self.due_ms
    }

    /// Whether the failure is worth reporting. A single one is not: leaders move, and idle
    /// connections are closed.
    pub fn is_lasting(&self) -> bool {
        BACKOFF.after_ms(0) < self.pause_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_30_seconds_with_jitter() {
        let mut retry = Retry::default();
        retry.fail(0);
        assert_eq!((retry.due_ms(), retry.is_lasting()), (100, false));
        retry.fail(0);
        assert_eq!((retry.due_ms(), retry.is_lasting()), (200, true));
        (0..20).for_each(|_| retry.fail(0));
        assert_eq!(retry.due_ms(), 30_000);
        retry.fail(20);
        assert_eq!(retry.due_ms(), 20 + 24_000);
    }
}
