//! Tells the process that made a value from a child that has inherited the value by `fork`.
//!
//! Such a child has none of the parent's other threads, but shares its open files and their locks.
//! So the child must neither wait for those threads nor release those locks.

use std::sync::Once;
use std::sync::atomic::{AtomicU32, Ordering};

/// The number of forks that lie between the program's start and this process.
static FORKS: AtomicU32 = AtomicU32::new(0);

/// Identifies a process among its ancestors. A process id would cost a system call for each append,
/// and can repeat in a new namespace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Process {
    forks: u32,
}

impl Process {
    /// The calling process.
    pub fn current() -> Process {
        static REGISTRATION: Once = Once::new();
        REGISTRATION.call_once(|| {
            // SAFETY: the handler lives as long as the program. It only changes an atomic, which
            // is allowed in the child of a process with threads.
            let status = unsafe { libc::pthread_atfork(None, None, Some(count_fork)) };
            assert_eq!(status, 0, "the C library has memory for a handler");
        });
        Process { forks: FORKS.load(Ordering::Relaxed) }
    }

    /// Whether the caller runs in this process, and not in a forked child.
    pub fn is_current(self) -> bool {
        self.forks == FORKS.load(Ordering::Relaxed)
    }
}

extern "C" fn count_fork() {
    FORKS.fetch_add(1, Ordering::Relaxed);
}
