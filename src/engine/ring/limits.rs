//! Limits of the process and the system that a ring runs into.

use std::fs;
use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::sys::cgroup::Cgroups;
use crate::units::{u64_of, usize_of};

/// The bounds of [`affordable_workers`]. With its two unbounded workers, a ring has at most 32.
const WORKERS_MIN: u32 = 6;
const WORKERS_MAX: u32 = 30;
/// A small host may run more shards than it has cores.
const SHARDS_ASSUMED_MIN: u32 = 4;

/// The current limits. `None` means that there is no limit, or that the system doesn't report it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The bytes that the process may lock in memory (`RLIMIT_MEMLOCK`, soft).
    pub memlock: Option<u64>,
    /// The number of descriptors that the process may have (`RLIMIT_NOFILE`, soft).
    pub nofile: Option<u64>,
    /// The value up to which the process may raise `nofile` (`RLIMIT_NOFILE`, hard).
    pub nofile_hard: Option<u64>,
    /// The size in bytes of the largest pipe that an unprivileged user may create.
    pub pipe_bytes_max: Option<u64>,
    /// The number of pages that all pipes of an unprivileged user may have together. Beyond it, new
    /// pipes are small.
    pub pipe_user_pages_soft: Option<u64>,
    /// The sysctl `kernel.io_uring_disabled`: 0 allows io_uring for everybody, 1 only for
    /// privileged users, and 2 for nobody. It is `None` before Linux 6.6.
    pub io_uring_disabled: Option<u32>,
}

/// Returns the number of descriptors that the process may have, or `None` if there is no limit.
pub(crate) fn nofile() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Whether the process may write files only up to some size (`RLIMIT_FSIZE`, soft).
pub(super) fn is_file_size_limited() -> bool {
    getrlimit(Resource::Fsize).current.is_some()
}

impl Limits {
    /// Returns the number of descriptors that files may take. A quarter of the limit is reserved
    /// for sockets and pipes. If the limit is low, up to half of it is reserved.
    pub fn descriptors_for_files(&self) -> usize {
        files_within(self.nofile)
    }
}

/// Like [`Limits::descriptors_for_files`], without reading the other limits from procfs.
pub(crate) fn descriptors_for_files() -> usize {
    files_within(nofile())
}

fn files_within(nofile: Option<u64>) -> usize {
    const LOW_LIMIT: usize = 4096;
    let limit = nofile.map_or(usize::MAX, usize_of);
    let reserved_min = limit.min(LOW_LIMIT) / 2;
    let reserved = (limit / 4).max(reserved_min);
    limit - reserved
}

/// Reads all limits.
pub fn read() -> Limits {
    let nofile = getrlimit(Resource::Nofile);
    Limits {
        memlock: getrlimit(Resource::Memlock).current,
        nofile: nofile.current,
        nofile_hard: nofile.maximum,
        pipe_bytes_max: read_number("/proc/sys/fs/pipe-max-size"),
        pipe_user_pages_soft: read_number("/proc/sys/fs/pipe-user-pages-soft"),
        io_uring_disabled: io_uring_disabled(),
    }
}

/// The default number of a ring's kernel workers for files. Under a limit on threads, the rings of
/// all cores together take a quarter, so that the pools and the other rings get some too.
pub(super) fn affordable_workers() -> u32 {
    static WORKERS: OnceLock<u32> = OnceLock::new();
    *WORKERS.get_or_init(|| {
        let limits = [getrlimit(Resource::Nproc).current, Cgroups::of_process().threads()];
        let threads = limits.into_iter().flatten().min().unwrap_or(u64::MAX);
        let cores = rustix::thread::sched_getaffinity(Some(rustix::process::getpid()))
            .map_or(1, |cores| cores.count());
        let share = u32::try_from(threads).unwrap_or(u32::MAX) / 4 / cores.max(SHARDS_ASSUMED_MIN);
        share.clamp(WORKERS_MIN, WORKERS_MAX)
    })
}

/// Returns the kernel's limit for locked memory, or `None` if there is no limit.
pub(super) fn pinned_bytes_max() -> Option<u64> {
    static IS_EXEMPT: OnceLock<bool> = OnceLock::new();
    if *IS_EXEMPT.get_or_init(may_lock_memory) {
        None
    } else {
        getrlimit(Resource::Memlock).current
    }
}

/// Whether the process has `CAP_IPC_LOCK`. That counts only in the host's user namespace, which
/// maps all user ids.
fn may_lock_memory() -> bool {
    const CAP_IPC_LOCK: u64 = 1 << 14;
    let maps_some_ids = |map: String| !map.trim_end().ends_with(&u32::MAX.to_string());
    let is_in_user_namespace = fs::read_to_string("/proc/self/uid_map").is_ok_and(maps_some_ids);
    !is_in_user_namespace && effective_capabilities().unwrap_or(0) & CAP_IPC_LOCK != 0
}

/// Reads the bit mask from procfs, because a seccomp filter may kill a caller of capget(2).
fn effective_capabilities() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let hex_mask = status.lines().find_map(|line| line.strip_prefix("CapEff:\t"))?;
    u64::from_str_radix(hex_mask, 16).ok()
}

/// Returns the size of a page of memory.
pub fn page_bytes() -> u64 {
    u64_of(rustix::param::page_size())
}

/// Reads the sysctl `kernel.io_uring_disabled`. Returns `None` if the kernel doesn't have it.
pub fn io_uring_disabled() -> Option<u32> {
    let value = read_number("/proc/sys/kernel/io_uring_disabled")?;
    u32::try_from(value).ok()
}

/// Raises the soft limit of descriptors to the hard limit, unless the kernel refuses that. Returns
/// the soft limit that applies afterwards, where `None` means unlimited.
pub fn raise_nofile() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    }
}

/// Makes the kernel grow the process's table of descriptors now, while that is cheap.
///
/// Once the process has threads, each doubling of the table blocks the thread that opens a file for
/// an RCU grace period, which lasts tens of milliseconds.
pub fn widen_descriptor_table() {
    const DESCRIPTORS_MAX: u16 = u16::MAX;
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let descriptors = u16::try_from(limit).unwrap_or(DESCRIPTORS_MAX);
    let highest = i32::from(descriptors) - 1;
    // The table grows to hold this duplicate, and keeps its size when the duplicate is closed.
    let _ = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), highest);
}

fn read_number(path: &str) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_of_descriptors_reaches_the_hard_one() {
        let raised = raise_nofile();
        let limits = read();
        assert_eq!(limits.nofile, raised);
        assert_eq!(limits.nofile, limits.nofile_hard);
        assert!(limits.pipe_bytes_max.is_some_and(|bytes| 4096 <= bytes));
    }
}
