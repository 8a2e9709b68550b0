//! Repeats a request after a transient failure, with exponential backoff and jitter.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::environment::Settings;

/// The pauses between this many attempts add up to about 25 seconds.
const ATTEMPTS_DEFAULT: u32 = 10;
/// An endpoint that was never reached is probably mistyped, and the user should hear that soon.
const ATTEMPTS_UNREACHED_DEFAULT: u32 = 4;
/// Attempts of one request that may run into a deadline.
const TIMEOUTS_MAX: u32 = 2;
/// Changes of the region, the clock, the URL or the keys for one request.
const CORRECTIONS_MAX: u32 = 5;
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The failure of one attempt.
pub struct Failure {
    pub kind: FailureKind,
    /// The cause and the remedy.
    pub why: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    Permanent,
    /// The next attempt may succeed, and should wait at least this long.
    Transient(Duration),
    Unreachable,
    Timeout,
    /// The cause is removed. The request is repeated at once, which does not count as an attempt.
    Corrected,
}

/// The retry policy for one endpoint.
pub struct Retries {
    attempts_max: Option<u32>,
    was_reached: AtomicBool,
}

impl Failure {
    pub fn permanent(why: String) -> Failure {
        Failure { kind: FailureKind::Permanent, why }
    }

    pub fn transient(why: String) -> Failure {
        Failure { kind: FailureKind::Transient(Duration::ZERO), why }
    }
}

impl Retries {
    pub fn read(settings: &Settings<'_>) -> Result<Retries, String> {
        let attempts_max = settings.first(&["AWS_MAX_ATTEMPTS", "max_attempts"]).map(|it| {
            let count = it.value.parse().ok().filter(|count| *count != 0);
            count.ok_or_else(|| format!("{} must be a whole number of at least 1", it.name))
        });
        Ok(Retries { attempts_max: attempts_max.transpose()?, was_reached: false.into() })
    }

    /// Runs `attempt` until it succeeds. Its argument says whether a timeout would be final.
    pub fn run<T>(&self, attempt: &mut dyn FnMut(bool) -> Result<T, Failure>) -> Result<T, String> {
        let (mut attempts, mut timeouts, mut corrections) = (1, 0, 0);
        loop {
            let is_last = attempts == self.attempts_max.unwrap_or(ATTEMPTS_DEFAULT);
            let outcome = attempt(is_last || timeouts + 1 == TIMEOUTS_MAX);
            if !matches!(outcome, Err(Failure { kind: FailureKind::Unreachable, .. })) {
                self.was_reached.store(true, Ordering::Relaxed);
            }
            let Failure { kind, why } = match outcome {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            let mut pause = backoff(attempts, uuid::Uuid::new_v4().as_bytes()[0]);
            match kind {
                FailureKind::Corrected if corrections < CORRECTIONS_MAX => {
                    corrections += 1;
                    continue;
                }
                FailureKind::Permanent | FailureKind::Corrected => return Err(why),
                FailureKind::Transient(asked) => pause = asked.clamp(pause, PAUSE_MAX),
                FailureKind::Timeout => timeouts += 1,
                FailureKind::Unreachable => {}
            }
            let is_unreached = !self.was_reached.load(Ordering::Relaxed)
                && attempts == self.attempts_max.unwrap_or(ATTEMPTS_UNREACHED_DEFAULT);
            if is_last || is_unreached || timeouts == TIMEOUTS_MAX {
                return Err(if attempts == 1 {
                    why
                } else {
                    format!("{why} ({attempts} attempts)")
                });
            }
            std::thread::sleep(pause);
            attempts += 1;
        }
    }
}

/// Half of the pause is random, so that throttled threads do not return together.
fn backoff(attempts: u32, random: u8) -> Duration {
    let half = PAUSE_FIRST.saturating_mul(2_u32.saturating_pow(attempts - 1)).min(PAUSE_MAX) / 2;
    half + half * u32::from(random) / u32::from(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_vary_by_half() {
        let range_ms = |attempts| [0, u8::MAX].map(|it| backoff(attempts, it).as_millis());
        assert_eq!([1, 3, u32::MAX].map(range_ms), [[50, 100], [200, 400], [5000, 10_000]]);
    }
}
