//! Reads CPU clocks, kernel counters and tracepoints.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::thread::{CpuSet, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};

use crate::failure::{Doing, ExperimentError};
use crate::sys::TraceCount;

pub use uringlog::units::{u64_of, usize_of};

/// The value of a line `NAME: VALUE`, as files in `/proc` have them.
pub fn proc_field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}

/// Reads a line `NAME: VALUE kB` of a file in `/proc`, and returns the value in bytes.
pub fn proc_bytes(text: &str, name: &str) -> Option<u64> {
    let kib: u64 = proc_field(text, name)?.strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// Counts the io_uring worker threads of this process.
pub fn kernel_workers() -> usize {
    let Ok(threads) = fs::read_dir("/proc/self/task") else { return 0 };
    let is_worker = |name: String| name.starts_with("iou-wrk");
    threads
        .flatten()
        .filter(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(is_worker))
        .count()
}

/// Returns the CPU time of the whole process, including kernel workers and ended threads.
pub fn process_cpu() -> Duration {
    cpu(ClockId::ProcessCPUTime)
}

/// CPU time of the calling thread so far.
pub fn thread_cpu() -> Duration {
    cpu(ClockId::ThreadCPUTime)
}

/// Returns the time that all cores together have been busy, with a resolution of 10 ms.
pub fn machine_cpu() -> Duration {
    // The columns are user, nice, system, irq and softirq. Idle and iowait are left out.
    machine_time(&[0, 1, 2, 5, 6])
}

/// The steal time so far: how long cores wanted to run and their host did not let them.
pub fn machine_stolen() -> Duration {
    machine_time(&[7])
}

/// Bytes that were written to block devices so far; those of a loop device count twice.
pub fn machine_written() -> u64 {
    let text = fs::read_to_string("/proc/vmstat").unwrap_or_default();
    let kib = text.lines().find_map(|line| line.strip_prefix("pgpgout ")?.parse::<u64>().ok());
    kib.unwrap_or(0) << 10
}

/// Sums these columns of the first line of `/proc/stat`.
fn machine_time(columns: &[usize]) -> Duration {
    const TICK: Duration = Duration::from_millis(10);
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let line = text.lines().next().unwrap_or_default();
    let fields = line.split_whitespace().skip(1).filter_map(|field| field.parse::<u32>().ok());
    let fields: Vec<u32> = fields.collect();
    columns.iter().filter_map(|at| fields.get(*at)).map(|ticks| *ticks * TICK).sum()
}

/// Counts the machine's cores, including those that this thread may not use.
pub fn cores() -> usize {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let is_core = |line: &&str| {
        line.strip_prefix("cpu")
            .is_some_and(|rest| rest.starts_with(|letter: char| letter.is_numeric()))
    };
    text.lines().filter(is_core).count().max(1)
}

fn cpu(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).expect("CPU clocks do not go below zero")
}

/// Pins the calling thread to one core.
pub fn pin(core: usize) -> Result<(), ExperimentError> {
    let mut cores = CpuSet::new();
    cores.set(core);
    sched_setaffinity(None, &cores).doing("pin a thread to its core")
}

/// Type of the file system that holds the folder.
pub fn file_system(folder: &Path) -> Result<String, ExperimentError> {
    let magic = rustix::fs::statfs(folder).doing("ask for the file system")?.f_type;
    Ok(match magic {
        0xef53 => "ext4".to_owned(),
        0x5846_5342 => "xfs".to_owned(),
        0x9123_683e => "btrfs".to_owned(),
        0x0102_1994 => "tmpfs".to_owned(),
        _ => format!("{magic:#x}"),
    })
}

/// Tracepoint counters for the system calls and io_uring punts of a thread and of the threads that
/// it starts. A punt is a ring entry that the kernel hands to a worker thread.
pub struct Traces {
    system_calls: Option<TraceCount>,
    punts: Option<TraceCount>,
}

/// A reading of [`Traces`]. A count is `None` where tracepoints are not permitted.
#[derive(Clone, Copy, Default, Debug)]
pub struct Traced {
    /// System calls of all kinds.
    pub system_calls: Option<u64>,
    /// Ring entries that were handed to a kernel worker.
    pub punts: Option<u64>,
}

impl Traces {
    /// Starts counting for the calling thread.
    pub fn of_this_thread() -> Traces {
        let thread = rustix::thread::gettid().as_raw_nonzero().get();
        let count = |event| TraceCount::open_with_children(event, thread);
        Traces {
            system_calls: count("raw_syscalls/sys_enter"),
            punts: count("io_uring/io_uring_queue_async_work"),
        }
    }

    /// The counts so far, to be given to [`Traces::since`].
    pub fn start(&self) -> Traced {
        let punts = count(self.punts.as_ref());
        // System calls are read last, so that reading the punts is not counted.
        Traced { punts, system_calls: count(self.system_calls.as_ref()) }
    }

    /// Returns the counts since `start`, without the system call that reads the counter.
    pub fn since(&self, start: Traced) -> Traced {
        let system_calls = difference(count(self.system_calls.as_ref()), start.system_calls);
        let punts = difference(count(self.punts.as_ref()), start.punts);
        Traced { system_calls: system_calls.map(|calls| calls - 1), punts }
    }
}

fn count(counter: Option<&TraceCount>) -> Option<u64> {
    counter.and_then(TraceCount::read)
}

fn difference(after: Option<u64>, before: Option<u64>) -> Option<u64> {
    Some(after? - before?)
}

/// Converts a count to floating point.
pub fn f64_of(count: u64) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "counts of a run are far below 2^53")]
    let number = count as f64;
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_after_any_name() {
        let status = "Name:\tThreads: 1\nVmRSS:\t    1234 kB\nThreads:\t7\n";
        assert_eq!(proc_field(status, "Threads"), Some("7"));
        assert_eq!(proc_bytes(status, "VmRSS"), Some(1234 << 10));
        assert_eq!(proc_bytes("Name:\ta\n", "VmRSS"), None);
    }

    #[test]
    fn exactly_the_calls_between_are_counted() {
        let traces = Traces::of_this_thread();
        let start = traces.start();
        for _ in 0..10 {
            let _parent = rustix::process::getppid();
        }
        let counted = traces.since(start);
        // Where tracepoints are not permitted there is no count.
        if let Some(system_calls) = counted.system_calls {
            assert_eq!(system_calls, 10);
        }
        if let Some(punts) = counted.punts {
            assert_eq!(punts, 0);
        }
    }
}
