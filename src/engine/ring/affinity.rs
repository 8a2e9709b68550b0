//! Pins threads to cores, and finds out whether the process may make scheduler calls at all.

use std::sync::OnceLock;

use rustix::io::Errno;
use rustix::process::{DumpableBehavior, Pid, WaitOptions, set_dumpable_behavior, waitpid};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// A thread can't be pinned.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "core {core} is not usable (errno {errno}); this process may run on the cores of its cpuset"
)]
pub struct PinError {
    /// The requested core.
    pub core: usize,
    /// The kernel's error number.
    pub errno: i32,
}

/// Returns the cores that this thread may run on, in ascending order.
pub fn allowed_cores() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(None) else { return vec![0] };
    (0..CpuSet::MAX_CPU).filter(|core| set.is_set(*core)).collect()
}

/// Whether threads may be pinned.
pub fn may_pin() -> bool {
    let Ok(current_cores) = sched_getaffinity(None) else { return false };
    is_allowed(|| sched_setaffinity(None, &current_cores).is_ok())
}

/// Whether threads may lower their priority.
pub fn may_nice() -> bool {
    static MAY_NICE: OnceLock<bool> = OnceLock::new();
    *MAY_NICE.get_or_init(|| is_allowed(|| rustix::process::nice(0).is_ok()))
}

/// Returns whether `attempt` succeeds. It must make only system calls that change nothing.
///
/// A seccomp filter, such as systemd's `~@resources`, may kill the process that makes a forbidden
/// call, and its rules can't be queried. So under a filter, a child process makes the attempt.
fn is_allowed(attempt: impl Fn() -> bool) -> bool {
    let thread_status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    let is_unfiltered = thread_status.lines().any(|line| line == "Seccomp:\t0");
    if is_unfiltered {
        return attempt();
    }

    // SAFETY: the child makes a few system calls, and touches neither the locks nor the heap that
    // it inherits from the parent.
    let fork_result = unsafe { libc::fork() };
    if fork_result == 0 {
        // This is the child. If the filter kills it, it must leave no core dump.
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        let exit_code = if attempt() { 0 } else { 1 };
        // SAFETY: `_exit` ends the child at once, without the parent's handlers or destructors.
        unsafe { libc::_exit(exit_code) };
    }
    if fork_result < 0 {
        return false;
    }

    let Some(child) = Pid::from_raw(fork_result) else { return false };
    match rustix::io::retry_on_intr(|| waitpid(Some(child), WaitOptions::empty())) {
        Ok(Some((_, status))) => status.exit_status() == Some(0),
        Ok(None) | Err(_) => false,
    }
}

/// Pins the calling thread to a core. The threads that it creates later inherit the pinning, and so
/// do the ring's workers.
///
/// # Errors
/// There is no such core, or the process may not use it.
pub fn pin_current_thread(core: usize) -> Result<(), PinError> {
    if CpuSet::MAX_CPU <= core {
        return Err(PinError { core, errno: Errno::INVAL.raw_os_error() });
    }
    let mut set = CpuSet::new();
    set.set(core);
    sched_setaffinity(None, &set).map_err(|errno| PinError { core, errno: errno.raw_os_error() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_stays_where_it_was_pinned() {
        let core = *allowed_cores().last().expect("at least one core");
        let pinned = std::thread::spawn(move || {
            pin_current_thread(core).expect("an allowed core");
            allowed_cores()
        });
        assert_eq!(pinned.join().expect("the thread ends"), [core]);
        assert!(pin_current_thread(CpuSet::MAX_CPU - 1).is_err());
        assert!(pin_current_thread(usize::MAX).is_err());
    }
}
