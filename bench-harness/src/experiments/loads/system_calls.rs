//! Counts a server's system calls, which needs a mounted tracefs and the right to use it. Counting
//! slows every call, so it is done in a turn whose times are not used.

use std::fs;

use crate::engines::server::Server;
use crate::measure::f64_of;
use crate::record::{Better, Recorder, Unit};
use crate::sys::TraceCount;

const CALLS: Unit = Unit { name: "calls", better: Better::None };

/// A counter for each thread, which includes the threads that it starts.
pub struct SystemCalls(Vec<TraceCount>);

impl SystemCalls {
    /// Returns `None` if the kernel refuses.
    pub fn start(server: &Server) -> Option<SystemCalls> {
        let threads = fs::read_dir(format!("/proc/{}/task", server.pid().as_raw_nonzero())).ok()?;
        let mut counters = Vec::new();
        for thread in threads.flatten() {
            let id = thread.file_name().to_str()?.parse().ok()?;
            match TraceCount::open_with_children("raw_syscalls/sys_enter", id) {
                Some(counter) => counters.push(counter),
                None if thread.path().exists() => return None,
                None => {}
            }
        }
        Some(SystemCalls(counters))
    }

    pub fn per_request(self, requests: u64) -> Option<f64> {
        let calls: Option<u64> = self.0.iter().map(TraceCount::read).sum();
        Some(f64_of(calls?) / f64_of(requests.max(1)))
    }

    /// Records the figure `calls_per_request`, or the reason for its absence.
    pub fn record(recorder: &mut Recorder, per_request: Option<f64>) {
        match per_request {
            Some(calls) => recorder.figure("calls_per_request", calls, CALLS),
            None => recorder.note(
                "System calls are counted only at full speed, as root, and with tracefs mounted on \
                 `/sys/kernel/tracing`.",
            ),
        }
    }
}
