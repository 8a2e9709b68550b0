//! Surveys on a timer, so that the log has its warnings when nobody scrapes.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::broker::background::threads::BackgroundTasks;
use crate::broker::monitor::Monitor;

const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A pause is so many times as long as the survey before it.
const PAUSE_FACTOR: u32 = 200;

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
        runtime.block_on(monitor.survey());
        pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}
