//! Traces and counts a server's system calls with strace.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::process::Broker;

/// The system calls of all threads during `work`. Returns `None`, and skips the test, if the server
/// cannot be traced.
pub fn during(broker: &Broker, work: impl FnOnce()) -> Option<u64> {
    let lines = trace(broker, &["-c", "-U", "calls,name"], work)?;
    let total = lines.iter().find_map(|line| line.strip_suffix("total")?.trim().parse().ok());
    Some(total.expect("strace prints a summary"))
}

/// The lines that strace prints for all threads during `work`, with these options. Returns `None`
/// as [`during`] does.
pub fn trace(broker: &Broker, options: &[&str], work: impl FnOnce()) -> Option<Vec<String>> {
    let mut command = Command::new("strace");
    command.args(options).args(["-f", "-p", &broker.pid().to_string()]);
    let Ok(mut tracer) = command.stderr(Stdio::piped()).spawn() else {
        crate::skip::skip("strace is missing");
        return None;
    };
    let mut lines = BufReader::new(tracer.stderr.take()?).lines().map_while(Result::ok);
    let mut traced = None;
    if lines.any(|line| line.contains(" attached")) {
        // A full pipe would stop strace, and the server with it.
        let reader = std::thread::spawn(|| lines.collect());
        work();
        kill_process(Pid::from_child(&tracer), Signal::INT).expect("strace runs");
        traced = Some(reader.join().expect("the reader ends"));
    } else {
        crate::skip::skip("tracing is not permitted");
    }
    tracer.wait().expect("strace ends");
    traced
}
