//! Slows a worker down while the jobs of new records keep failing, because the cause is then
//! probably not in the records.
//!
//! A *new* record is one in its first attempt. Later attempts do not count, so the bad records that
//! remain at the end of a queue are given up at the usual pace.

use std::time::Duration;

use tokio::time::Instant;

use super::outcome::RETRY_BACKOFF;

/// The worker slows down after this many new records have failed without a success in between.
const FAILURES_MIN: u32 = 3;

/// The default is the state after a success.
#[derive(Default)]
pub(super) struct Throttle {
    failures: u32,
    pause: Duration,
    pause_end: Option<Instant>,
}

impl Throttle {
    pub(super) fn is_on(&self) -> bool {
        FAILURES_MIN <= self.failures
    }

    /// The time before which nothing is acquired, if it lies ahead.
    pub(super) fn pause_end(&self, now: Instant) -> Option<Instant> {
        self.pause_end.filter(|end| now < *end)
    }

    /// Notes that a new record has failed. Returns whether that turns the throttle on.
    pub(super) fn note_failure(&mut self, now: Instant) -> bool {
        if self.is_on() {
            return false;
        }
        self.failures += 1;
        self.lengthen_pause(now);
        self.is_on()
    }

    /// Begins the next pause if the throttle is on. The worker calls this for each new record.
    pub(super) fn lengthen_pause(&mut self, now: Instant) {
        if self.is_on() {
            self.pause = RETRY_BACKOFF.after(self.pause);
            self.pause_end = Some(now + self.pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_begins_with_the_third_failure_and_doubles_up_to_its_limit() {
        let mut throttle = Throttle::default();
        let now = Instant::now();
        let pauses = [(); 9].map(|()| {
            throttle.lengthen_pause(now);
            throttle.note_failure(now);
            throttle.pause_end(now).map_or(0, |end| (end - now).as_secs())
        });
        assert_eq!(pauses, [0, 0, 1, 2, 4, 8, 16, 30, 30]);
    }
}
