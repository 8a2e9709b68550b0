//! Takes surveys of the broker on a timer, so that warnings are logged and groups have a history
//! even when nobody scrapes.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::broker::background::threads::BackgroundTasks;
use crate::monitor::Monitor;

const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The ratio of a pause to the time that the survey before it took.
const PAUSE_FACTOR: u32 = 200;
/// The ratio of pause to survey time while consumers run. Their histories need a few surveys to
/// show why they lag.
const CONSUMING_PAUSE_FACTOR: u32 = 40;
/// Without consumers a pause lasts at least this long for each partition, because a survey visits
/// quiet partitions too.
const PARTITION_PAUSE: Duration = Duration::from_millis(3);

/// Starts the thread.
pub fn start(tasks: &BackgroundTasks, monitor: Monitor) {
    tasks.begin("monitor", move |stopped| run(&monitor, &stopped));
}

fn run(monitor: &Monitor, stopped: &Receiver<()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
    let mut pause = PAUSE_MIN;
    while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let began = Instant::now();
        let survey = runtime.block_on(monitor.survey());
        let has_members = survey.groups().any(|group| group.progress.members != 0);
        let partitions = survey.censuses().map(|census| census.partitions.len()).sum();
        pause = pause_after(began.elapsed(), partitions, has_members);
    }
}

fn pause_after(survey_time: Duration, partitions: usize, has_members: bool) -> Duration {
    let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
    let pause = if has_members {
        survey_time * CONSUMING_PAUSE_FACTOR
    } else {
        (survey_time * PAUSE_FACTOR).max(PARTITION_PAUSE * partitions)
    };
    pause.clamp(PAUSE_MIN, PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_partitions_without_consumers_are_surveyed_rarely() {
        let survey = Duration::from_millis(5);
        assert_eq!(pause_after(survey, 100, false), PAUSE_MIN);
        assert_eq!(pause_after(survey, 10_000, false), PAUSE_MAX);
        assert_eq!(pause_after(survey, 10_000, true), PAUSE_MIN);
    }
}
