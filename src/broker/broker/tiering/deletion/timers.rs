//! Decides when the deleting task looks at the partitions, and when it reads the pins again. Both
//! become rare while nothing changes.

use std::time::{Duration, Instant};

use super::schedule::Depth;
use crate::broker::files::remote::deletions::step_of;
use crate::broker::tiering::retry_deadline::RetryDeadline;
use crate::tiered::TierOptions;

/// Work that waits for a backup, a folder or a remedy is tried again after so many intervals.
const RETRY_INTERVALS: u32 = 10;
/// The longest pause between surveys. Followers and stray folders change without notice.
const SURVEY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The longest pause between readings of the pins, while pins keep expired segments.
const PINS_PAUSE_MAX: Duration = Duration::from_secs(600);

pub(super) struct Timers {
    pub survey: RetryDeadline,
    /// The next reading of pins that keep expired segments.
    pub pins: RetryDeadline,
    /// The next survey that also looks at deleted topics and repeats failed sweeps.
    thorough: RetryDeadline,
    /// Whether a thorough survey follows as soon as it may, even if nothing changes.
    needs_thorough: bool,
    /// The next survey while a delay runs, so that it ends on time.
    delay_step: RetryDeadline,
}

impl Timers {
    pub fn new(options: TierOptions) -> Timers {
        let retry_pause = options.interval.saturating_mul(RETRY_INTERVALS).min(PINS_PAUSE_MAX);
        let step = step_of(options.delete_delay).min(SURVEY_PAUSE_MAX);
        Timers {
            survey: RetryDeadline::new(options.interval, SURVEY_PAUSE_MAX),
            pins: RetryDeadline::new(retry_pause, PINS_PAUSE_MAX),
            thorough: RetryDeadline::new(retry_pause, retry_pause),
            needs_thorough: false,
            delay_step: RetryDeadline::new(step, step),
        }
    }

    /// The depth of the survey that is due, if there is one.
    pub fn due_survey(&self, now: Instant) -> Option<Depth> {
        let is_step_due = self.delay_step.is_postponed() && self.delay_step.is_due(now);
        let is_due = is_step_due || self.survey.is_due(now);
        if self.thorough.is_due(now) {
            (is_due || self.needs_thorough).then_some(Depth::Thorough)
        } else {
            is_due.then_some(Depth::OpenPartitions)
        }
    }

    pub fn note_survey(&mut self, now: Instant, depth: Depth, is_delay_running: bool) {
        self.needs_thorough = depth != Depth::Thorough;
        if depth == Depth::Thorough {
            self.thorough.postpone(now);
        }
        if self.survey.is_due(now) {
            self.survey.postpone(now);
        }
        if is_delay_running {
            self.delay_step.postpone(now);
        } else {
            self.delay_step.reset();
        }
    }

    /// Has the failed sweeps repeated after the usual pause.
    pub fn request_retry(&mut self) {
        self.needs_thorough = true;
    }

    /// Makes a thorough survey due at once.
    pub fn request_thorough_survey(&mut self) {
        self.survey.reset();
        self.thorough.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_server_surveys_rarely_but_sees_the_end_of_a_delay_in_depth() {
        let mut timers = Timers::new(TierOptions {
            interval: Duration::from_secs(1),
            delete_delay: Duration::from_secs(64),
            upload_bytes_per_second: None,
            memory_bytes: 0,
        });
        let began = Instant::now();
        let mut thorough_seconds = Vec::new();
        let mut late_surveys = 0;
        for second in 0..800 {
            let now = began + Duration::from_secs(second);
            let Some(depth) = timers.due_survey(now) else { continue };
            timers.note_survey(now, depth, second < 64);
            if depth == Depth::Thorough {
                thorough_seconds.push(second);
            }
            late_surveys += u32::from(200 <= second);
        }
        assert!(thorough_seconds.iter().any(|second| (64..=78).contains(second)));
        assert_eq!(late_surveys, 10);
    }
}
