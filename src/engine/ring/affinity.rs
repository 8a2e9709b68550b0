//! Pinning threads to cores, and whether the scheduler may be asked at all.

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
    /// The core that was asked for.
    pub core: usize,
    /// What the kernel said.
    pub errno: i32,
}

/// The cores that this thread may run on, ascending.
pub fn allowed_cores() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(None) else { return vec![0] };
    (0..CpuSet::MAX_CPU).filter(|core| set.is_set(*core)).collect()
}

/// Whether threads may be pinned.
pub fn may_pin() -> bool {
    sched_getaffinity(None).is_ok_and(|it| is_allowed(|| sched_setaffinity(None, &it).is_ok()))
}

/// Whether threads may lower their priority.
pub fn may_nice() -> bool {
    static FOUND: OnceLock<bool> = OnceLock::new();
    *FOUND.get_or_init(|| is_allowed(|| rustix::process::nice(0).is_ok()))
}

/// Whether system calls succeed that change nothing. A seccomp filter, as systemd's `~@resources`,
/// may kill whoever tries, and can't be asked: under one, a child tries.
fn is_allowed(attempt: impl Fn() -> bool) -> bool {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    if status.lines().any(|line| line == "Seccomp:\t0") {
        return attempt();
    }
    // SAFETY: the child makes a few system calls and touches no lock or heap of the parent's.
    let child = unsafe { libc::fork() };
    if child == 0 {
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        let status = i32::from(!attempt());
        // SAFETY: it ends the child at once, without the parent's handlers or destructors.
        unsafe { libc::_exit(status) };
    }
    let Some(child) = Pid::from_raw(child.max(0)) else { return false };
    let ended = rustix::io::retry_on_intr(|| waitpid(Some(child), WaitOptions::empty()));
    matches!(ended, Ok(Some((_, status))) if status.exit_status() == Some(0))
}

/// Pins the calling thread to a core. Threads that it makes later, the ring's workers among them,
/// inherit that.
///
/// # Errors
/// When there is no such core, or the process may not use it.
pub fn pin_current_thread(core: usize) -> Result<(), PinError> {
    let mut set = CpuSet::new();
    if CpuSet::MAX_CPU <= core {
        return Err(PinError { core, errno: Errno::INVAL.raw_os_error() });
    }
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
