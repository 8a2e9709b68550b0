//! Repeats a request after a transient failure, with exponential backoff and jitter.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::environment::Settings;
use super::error::{AttemptError, FailureKind, SettingError};
use crate::backoff::Backoff;

/// The pauses between this many attempts add up to about 25 seconds.
const ATTEMPTS_DEFAULT: u32 = 10;
/// An endpoint that was never reached is probably mistyped, and the user should hear that soon.
const ATTEMPTS_UNREACHED_DEFAULT: u32 = 4;
/// A request fails for good when this many of its attempts have timed out.
const TIMEOUTS_MAX: u32 = 2;
/// The most corrections of the region, the clock, the URL or the keys for one request.
const CORRECTIONS_MAX: u32 = 5;
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), limit: PAUSE_MAX };
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The retry policy for one endpoint.
pub struct Retries {
    attempts_max: Option<u32>,
    was_reached: AtomicBool,
}

impl Retries {
    pub fn read(settings: &Settings<'_>) -> Result<Retries, SettingError> {
        let mut attempts_max = None;
        if let Some(setting) = settings.first(&["AWS_MAX_ATTEMPTS", "max_attempts"]) {
            let Ok(count @ 1..) = setting.value.parse::<u32>() else {
                let expected = "a whole number of at least 1";
                return Err(SettingError::Malformed { name: setting.name, expected });
            };
            attempts_max = Some(count);
        }
        Ok(Retries { attempts_max, was_reached: AtomicBool::new(false) })
    }

    /// Runs `attempt` until it succeeds, and otherwise fails permanently. The argument of `attempt`
    /// says whether a timeout would be final.
    pub fn run<T>(
        &self,
        attempt: &mut dyn FnMut(bool) -> Result<T, AttemptError>,
    ) -> Result<T, AttemptError> {
        let mut attempts = 1;
        let mut timeouts = 0;
        let mut corrections = 0;
        loop {
            let is_last = attempts == self.attempts_max.unwrap_or(ATTEMPTS_DEFAULT);
            let outcome = attempt(is_last || timeouts + 1 == TIMEOUTS_MAX);
            if !matches!(outcome, Err(AttemptError { kind: FailureKind::Unreachable, .. })) {
                self.was_reached.store(true, Ordering::Relaxed);
            }
            let mut failure = match outcome {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            let random = uuid::Uuid::new_v4().as_bytes()[0];
            let mut pause = backoff(attempts, random);
            match failure.kind {
                FailureKind::Corrected if corrections < CORRECTIONS_MAX => {
                    corrections += 1;
                    continue;
                }
                FailureKind::Permanent | FailureKind::Corrected => {
                    return Err(AttemptError { kind: FailureKind::Permanent, ..failure });
                }
                FailureKind::Transient(asked) => pause = asked.clamp(pause, PAUSE_MAX),
                FailureKind::Timeout => timeouts += 1,
                FailureKind::Unreachable => {}
            }
            if is_last || timeouts == TIMEOUTS_MAX || self.seems_mistyped(attempts) {
                if 1 < attempts {
                    failure.why = format!("{} ({attempts} attempts)", failure.why);
                }
                return Err(AttemptError { kind: FailureKind::Permanent, ..failure });
            }
            std::thread::sleep(pause);
            attempts += 1;
        }
    }

    fn seems_mistyped(&self, attempts: u32) -> bool {
        let was_reached = self.was_reached.load(Ordering::Relaxed);
        !was_reached && attempts == self.attempts_max.unwrap_or(ATTEMPTS_UNREACHED_DEFAULT)
    }
}

/// Half of the pause is random, so that throttled threads do not return together.
fn backoff(attempts: u32, random: u8) -> Duration {
    let half = BACKOFF.nth(attempts - 1) / 2;
    half + half * u32::from(random) / u32::from(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_vary_by_half() {
        let range_ms = |attempts| [0, u8::MAX].map(|random| backoff(attempts, random).as_millis());
        assert_eq!([1, 3, u32::MAX].map(range_ms), [[50, 100], [200, 400], [5000, 10_000]]);
    }
}
