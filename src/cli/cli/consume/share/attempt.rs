//! One delivery attempt of a record. Its command runs again while it reports a temporary failure.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::ExecOptions;
use super::delivery::Delivery;
use super::outcome::{RETRY_BACKOFF, is_temporary};
use super::process::{Ending, Input, Process};
use super::stop::Stop;
use crate::cli::output::say;

/// Returns the ending of the last run.
pub(super) async fn run(exec: &ExecOptions, delivery: &Delivery<Input>, stop: &Stop) -> Ending {
    let mut failing_since = None;
    let mut pause = Duration::ZERO;
    loop {
        let ending = match Process::start(&exec.command, delivery) {
            Ok(process) => process.finish(exec.time_limit, stop).await,
            Err(error) => Ending::Broken(error),
        };
        if !is_temporary(&ending) || stop.is_requested() {
            return ending;
        }
        let failing_for = failing_since.get_or_insert_with(Instant::now).elapsed();
        if exec.retry_time <= failing_for {
            return ending;
        }

        pause = RETRY_BACKOFF.after(pause).min(exec.retry_time - failing_for);
        say(&format!(
            "warning: the job for {delivery} {ending}, a temporary failure; it runs again in {} s",
            pause.as_millis().div_ceil(1_000)
        ));
        tokio::select! {
            () = sleep(pause) => {}
            () = stop.after(Duration::ZERO) => return ending,
        }
    }
}
