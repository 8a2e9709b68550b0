//! Counts a server's system calls with strace.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::process::Broker;

/// The system calls of all threads during `work`. Returns `None`, and skips the test, if the server
/// cannot be traced.
pub fn during(broker: &Broker, work: impl FnOnce()) -> Option<u64> {
    let mut command = Command::new("strace");
    command.args(["-f", "-c", "-U", "calls,name", "-p", &broker.pid().to_string()]);
    let Ok(mut tracer) = command.stderr(Stdio::piped()).spawn() else {
        crate::skip::skip("strace is missing");
        return None;
    };
    let mut lines = BufReader::new(tracer.stderr.take()?).lines().map_while(Result::ok);
    let mut count = None;
    if lines.any(|line| line.contains(" attached")) {
        work();
        kill_process(Pid::from_child(&tracer), Signal::INT).expect("strace runs");
        let total = lines.find_map(|line| line.strip_suffix("total")?.trim().parse().ok());
        count = Some(total.expect("strace prints a summary"));
    } else {
        crate::skip::skip("tracing is not permitted");
    }
    tracer.wait().expect("strace ends");
    count
}
