//! Decides what the end of a job means for its record and for the worker.

use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use super::process::Ending;
use crate::backoff::Backoff;

/// EX_DATAERR of sysexits.h: the input is wrong.
const REJECTING_STATUS: i32 = 65;
/// EX_TEMPFAIL of sysexits.h: the same input may succeed later.
const TEMPORARY_STATUS: i32 = 75;
/// The shell's statuses for a command that is not executable, and for one that is not found.
const UNRUNNABLE_STATUSES: [i32; 2] = [126, 127];

/// The pause after a first attempt. It doubles with each further attempt, up to the maximum.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
pub(super) const RETRY_BACKOFF: Backoff =
    Backoff { first: RETRY_PAUSE_MIN, limit: RETRY_PAUSE_MAX };

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Succeeded,
    Rejected,
    Failed,
    /// The command cannot run, so it would fail for every other record too.
    Unrunnable,
}

impl Outcome {
    pub(super) fn of(ending: &Ending) -> Outcome {
        match ending {
            Ending::Exited(status) => match status.code() {
                Some(0) => Outcome::Succeeded,
                Some(REJECTING_STATUS) => Outcome::Rejected,
                Some(code) if UNRUNNABLE_STATUSES.contains(&code) => Outcome::Unrunnable,
                Some(_) | None => Outcome::Failed,
            },
            Ending::TimedOut | Ending::Stopped => Outcome::Failed,
            Ending::Broken(_) => Outcome::Unrunnable,
        }
    }
}

pub(super) fn is_temporary(ending: &Ending) -> bool {
    matches!(ending, Ending::Exited(status) if status.code() == Some(TEMPORARY_STATUS))
}

/// The time for which a record stays locked after this attempt has failed.
pub(super) fn retry_pause(attempt: i16) -> Duration {
    let earlier_attempts = u32::try_from(attempt.saturating_sub(1)).unwrap_or(0);
    RETRY_BACKOFF.nth(earlier_attempts)
}

impl fmt::Display for Ending {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ending::Exited(status) => match status.code() {
                Some(code) => write!(out, "exited with status {code}"),
                None => write!(out, "was killed by signal {}", status.signal().unwrap_or(0)),
            },
            Ending::TimedOut => write!(out, "exceeded --job-timeout"),
            Ending::Stopped => write!(out, "did not finish before the worker's stop"),
            Ending::Broken(error) => write!(out, "could not run: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::ExitStatus;

    use super::*;

    #[test]
    fn only_status_zero_is_a_success() {
        let exited = |code: i32| Outcome::of(&Ending::Exited(ExitStatus::from_raw(code << 8)));
        assert_eq!(exited(0), Outcome::Succeeded);
        assert_eq!(exited(65), Outcome::Rejected);
        assert_eq!([126, 127].map(exited), [Outcome::Unrunnable; 2]);
        assert_eq!([1, 2, 125, 128, 255].map(exited), [Outcome::Failed; 5]);
        let killed = Ending::Exited(ExitStatus::from_raw(9));
        for ending in [killed, Ending::TimedOut, Ending::Stopped] {
            assert_eq!(Outcome::of(&ending), Outcome::Failed);
        }
    }

    #[test]
    fn the_pause_doubles_up_to_its_limit() {
        let pauses = [0, 1, 2, 3, 5, 6, i16::MAX].map(|attempt| retry_pause(attempt).as_secs());
        assert_eq!(pauses, [1, 1, 2, 4, 16, 30, 30]);
    }
}
