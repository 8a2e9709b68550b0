//! What a server's process takes, read from `/proc`; and a thread that looks at such things, so
//! that nobody who measures latencies has to.

use std::fs;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::Pid;

use crate::failure::{Doing, ExperimentError};
use crate::measure::{proc_bytes, proc_field, u64_of};

/// What a process takes at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// When it was read.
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

/// Its resident memory alone, which is cheaper to read.
pub fn memory_of(pid: Pid) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
    proc_bytes(&status, "VmRSS")
}

/// Looks at something again and again, on a thread of its own, until it is dropped.
pub struct Watcher<T> {
    stop: Option<mpsc::Sender<()>>,
    samples: mpsc::Receiver<T>,
    thread: Option<JoinHandle<()>>,
}

impl<T: Send + 'static> Watcher<T> {
    /// Begins at once; ends by itself when there is nothing to see any more.
    pub fn start(
        every: Duration,
        look: impl Fn() -> Option<T> + Send + 'static,
    ) -> Result<Watcher<T>, ExperimentError> {
        let (stop, stopped) = mpsc::channel::<()>();
        let (sender, samples) = mpsc::channel();
        let work = move || {
            while let Some(seen) = look() {
                let is_over = sender.send(seen).is_err()
                    || stopped.recv_timeout(every) != Err(mpsc::RecvTimeoutError::Timeout);
                if is_over {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("usage".to_owned()).spawn(work);
        let thread = thread.doing("start a thread that watches")?;
        Ok(Watcher { stop: Some(stop), samples, thread: Some(thread) })
    }

    /// What was seen since it was asked last; `None` when that is nothing, and no more will come.
    pub fn read(&self) -> Option<Vec<T>> {
        // In this order: what it saw last is not to be missed.
        let is_over = self.thread.as_ref().is_none_or(JoinHandle::is_finished);
        let read: Vec<T> = self.samples.try_iter().collect();
        (!is_over || !read.is_empty()).then_some(read)
    }
}

impl<T> Drop for Watcher<T> {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // It doesn't panic, and if it did, there would be nothing to do about it.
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
