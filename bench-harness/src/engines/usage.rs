//! Reads a server's resource usage from `/proc`. A [`Watcher`] takes samples on its own thread, so
//! that the threads that measure latencies are not delayed.

use std::fs;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::Pid;

use crate::failure::{Doing, ExperimentError};
use crate::measure::{proc_bytes, proc_field, u64_of};

/// The resource usage of a process at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// The time of the reading.
    pub at: Instant,
    /// CPU time of all its threads so far, kernel workers included.
    pub cpu: Duration,
    /// Memory that is resident (`VmRSS`), page cache not included.
    pub memory_bytes: u64,
    /// Threads, kernel workers included.
    pub threads: u64,
    /// Open files, sockets and rings.
    pub descriptors: u64,
}

impl Usage {
    /// Reads a process's usage. Returns `None` if the process has ended, reaped or not.
    pub fn of(pid: Pid) -> Option<Usage> {
        let folder = format!("/proc/{}", pid.as_raw_nonzero());
        let status = fs::read_to_string(format!("{folder}/status")).ok()?;
        // A zombie has no such line.
        let memory_bytes = proc_bytes(&status, "VmRSS")?;
        let threads = proc_field(&status, "Threads")?.parse().ok()?;
        let cpu = crate::sys::cpu::time_of(pid)?;
        let descriptors = u64_of(fs::read_dir(format!("{folder}/fd")).ok()?.count());
        Some(Usage { at: Instant::now(), cpu, memory_bytes, threads, descriptors })
    }
}

/// Reads only the resident memory of a process, which is cheaper than [`Usage::of`].
pub fn memory_of(pid: Pid) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
    proc_bytes(&status, "VmRSS")
}

/// Takes samples periodically on its own thread, until it is dropped.
pub struct Watcher<T> {
    stop: Option<mpsc::Sender<()>>,
    samples: mpsc::Receiver<T>,
    thread: Option<JoinHandle<()>>,
}

impl<T: Send + 'static> Watcher<T> {
    /// Calls `take_sample` at once and then after each interval, until it returns `None`.
    pub fn start(
        every: Duration,
        take_sample: impl Fn() -> Option<T> + Send + 'static,
    ) -> Result<Watcher<T>, ExperimentError> {
        let (stop, stopped) = mpsc::channel::<()>();
        let (sender, samples) = mpsc::channel();
        let work = move || {
            while let Some(sample) = take_sample() {
                if sender.send(sample).is_err() {
                    return;
                }
                // Dropping the watcher disconnects the channel, which ends this wait.
                if stopped.recv_timeout(every) != Err(mpsc::RecvTimeoutError::Timeout) {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("usage".to_owned()).spawn(work);
        let thread = thread.doing("start a thread that watches")?;
        Ok(Watcher { stop: Some(stop), samples, thread: Some(thread) })
    }

    /// Returns the samples since the last call, or `None` if there are none and no more will come.
    pub fn read(&self) -> Option<Vec<T>> {
        // The thread is checked before the channel is drained, so that no last sample is missed.
        let is_over = self.thread.as_ref().is_none_or(JoinHandle::is_finished);
        let samples: Vec<T> = self.samples.try_iter().collect();
        if is_over && samples.is_empty() { None } else { Some(samples) }
    }
}

impl<T> Drop for Watcher<T> {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // An error means that the thread panicked, and nothing can be done about that here.
            drop(thread.join());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn this_process_is_there_and_an_ended_one_is_not() {
        let usage = Usage::of(rustix::process::getpid()).expect("it runs");
        assert!(0 < usage.memory_bytes && 0 < usage.threads && 2 < usage.descriptors);
        let mut child = Command::new("true").spawn().expect("it starts");
        let pid = Pid::from_child(&child);
        child.wait().expect("it ends");
        assert_eq!(Usage::of(pid), None);
    }

    #[test]
    fn a_watcher_sees_the_end() {
        let mut child = Command::new("sleep").arg("1000").spawn().expect("it starts");
        let pid = Pid::from_child(&child);
        let watcher = Watcher::start(Duration::from_millis(1), move || Usage::of(pid));
        let watcher = watcher.expect("a thread");
        let mut seen = 0;
        while seen < 3 {
            seen += watcher.read().expect("it runs").len();
            std::thread::yield_now();
        }
        child.kill().expect("it runs");
        // Not waited for: a zombie has ended, too.
        while watcher.read().is_some() {
            std::thread::yield_now();
        }
        child.wait().expect("it ends");
    }
}
