//! Pins threads to cores, and finds out whether the process may make scheduler calls at all.

use std::sync::OnceLock;

use rustix::io::Errno;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::sys::seccomp::is_allowed;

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
