//! Surveys on a timer, so that the log has its warnings and groups a history when nobody scrapes.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::broker::background::threads::BackgroundTasks;
use crate::monitor::Monitor;

const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A pause is so many times as long as the survey before it.
const PAUSE_FACTOR: u32 = 200;
/// The ratio of pause to survey time while consumers run. Their histories need a few surveys to
/// show why they lag.
const CONSUMING_PAUSE_FACTOR: u32 = 40;

/// Starts the thread.
pub fn start(tasks: &mut BackgroundTasks, monitor: Monitor) {
    tasks.spawn("monitor", move |stopped| run(&monitor, &stopped));
}

fn run(monitor: &Monitor, stopped: &Receiver<()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
    let mut pause = PAUSE_MIN;
    while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let began = Instant::now();
        let survey = runtime.block_on(monitor.survey());
        let mut groups = survey.censuses().flat_map(|(.., it)| &it.groups);
        let has_members = groups.any(|it| it.members != 0);
        let factor = if has_members { CONSUMING_PAUSE_FACTOR } else { PAUSE_FACTOR };
        pause = (began.elapsed() * factor).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}
