//! librdkafka's performance example, the outside client, run by `scripts/dev/rdkafka-performance`.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, WaitId, WaitIdOptions, setpriority_pgrp, waitid};
use tempfile::NamedTempFile;

use super::server::script;
use crate::cell::Context;
use crate::failure::{Doing, ExperimentError};
use crate::parameters::Scale;

const SCRIPT: &str = "scripts/dev/rdkafka-performance";
const RUN_MAX: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The example, built and able to run.
pub struct Librdkafka(PathBuf);

/// A producer or consumer on the cores of the thread that started it; killed when it is dropped.
pub struct Running {
    child: Child,
    output: NamedTempFile,
    records: u64,
    started: Instant,
}

/// The time that a producer or consumer took for all its records.
#[derive(Clone, Copy, Debug)]
pub struct Finished {
    /// The time by the client's own clock. A producer counts from its start to the last
    /// acknowledgement, and a consumer from the first record to the last.
    pub time: Duration,
    /// The CPU time of all the client's threads.
    pub cpu: Duration,
}

impl Librdkafka {
    /// Checks that the example runs. The first call builds it, except in a quick run, because the
    /// build takes minutes.
    ///
    /// # Errors
    /// Returns [`ExperimentError::Skipped`] with the reason if the example does not run.
    pub fn find(context: &Context) -> Result<Librdkafka, ExperimentError> {
        let path = script(SCRIPT)?;
        let mut command = Command::new(&path);
        if context.scale == Scale::Quick {
            command.env("RDKAFKA_BUILD", "no");
        }
        let output = command.args(["-t", "none", "-X", "dump"]).output().doing("run librdkafka")?;
        if output.status.success() {
            return Ok(Librdkafka(path));
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reason = stderr.split_whitespace().collect::<Vec<_>>().join(" ");
        Err(ExperimentError::Skipped(format!(
            "{SCRIPT} does not run ({}): {reason}",
            output.status
        )))
    }

    /// Starts a producer with `acks=all`. `options` are the example's, separated by spaces, as in
    /// `-s 1000 -X linger.ms=5`.
    pub fn produce(
        &self,
        address: &str,
        topic: &str,
        records: u64,
        options: &str,
    ) -> Result<Running, ExperimentError> {
        self.start(&format!("-P -a -1 -b {address} -t {topic} {options}"), records)
    }

    /// Starts a consumer of partition 0 at an offset.
    pub fn consume(
        &self,
        address: &str,
        topic: &str,
        offset: u64,
        records: u64,
        options: &str,
    ) -> Result<Running, ExperimentError> {
        // By default the consumer pauses for a second whenever its queue is full.
        let waits = "-X fetch.wait.max.ms=100 -X fetch.queue.backoff.ms=1";
        let place = format!("-b {address} -t {topic} -p 0 -o {offset}");
        self.start(&format!("-C {place} {waits} {options}"), records)
    }

    fn start(&self, options: &str, records: u64) -> Result<Running, ExperimentError> {
        let output = NamedTempFile::new().doing("make a file for librdkafka's output")?;
        let file = || output.as_file().try_clone().doing("open librdkafka's output");
        let mut command = Command::new(&self.0);
        command.args(["-q", "-c", &records.to_string()]).args(options.split_whitespace());
        command.stdin(Stdio::null()).stdout(file()?).stderr(file()?).process_group(0);
        let child = command.spawn().doing("start librdkafka")?;
        Ok(Running { child, output, records, started: Instant::now() })
    }
}

impl Running {
    /// Gives the client the lowest CPU priority.
    pub fn lower_priority(&self) -> Result<(), ExperimentError> {
        setpriority_pgrp(Some(Pid::from_child(&self.child)), 19).doing("lower a client's priority")
    }

    /// Whether the client has exited or has exceeded [`RUN_MAX`].
    pub fn is_over(&self) -> bool {
        // The process is not reaped here, because its CPU clock could not be read afterwards.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let status = waitid(WaitId::Pid(Pid::from_child(&self.child)), options);
        let is_running = matches!(status, Ok(None));
        !is_running || RUN_MAX < self.started.elapsed()
    }

    /// Waits for the client to exit.
    ///
    /// # Errors
    /// Fails if the client has not delivered or received all its records.
    pub fn finish(self, context: &Context) -> Result<Finished, ExperimentError> {
        while !self.is_over() {
            context.check()?;
            std::thread::sleep(POLL_INTERVAL);
        }
        let cpu = crate::sys::cpu::time_of(Pid::from_child(&self.child)).unwrap_or_default();
        let output = fs::read_to_string(self.output.path()).doing("read librdkafka's output")?;
        if let Some((records, time)) = output.lines().rev().find_map(summary)
            && self.records <= records
        {
            return Ok(Finished { time, cpu });
        }

        let last_lines = output.lines().rev().take(3).collect::<Vec<_>>().join(" / ");
        let records = self.records;
        Err(ExperimentError::Wrong(format!(
            "librdkafka did not move {records} records: {last_lines}"
        )))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // An error means that the client has exited already, or that it cannot be killed.
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

/// Parses a summary line into the number of acknowledged or consumed records and their time.
fn summary(line: &str) -> Option<(u64, Duration)> {
    let number_before = |marker: &str| {
        let (head, _) = line.split_once(marker)?;
        head.rsplit(' ').next()?.parse::<u64>().ok()
    };
    let records = number_before(" delivered (").or_else(|| number_before(" messages ("))?;
    let milliseconds = number_before("ms: ")?.max(1);
    Some((records, Duration::from_millis(milliseconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_acknowledged_and_consumed_records_count() {
        let produced = "% 90 messages produced (900 bytes), 70 delivered (offset 69, 20 failed) in \
                        12ms: 5833 msgs/s and 0.06 MB/s, 0 produce failures, 0 in queue";
        assert_eq!(summary(produced), Some((70, Duration::from_millis(12))));
        let consumed = "% 80 messages (800 bytes) consumed in 5ms: 16000 msgs/s (0.16 MB/s)";
        assert_eq!(summary(consumed), Some((80, Duration::from_millis(5))));
        assert_eq!(summary("% Sending 90 messages of size 10 bytes"), None);
    }
}
