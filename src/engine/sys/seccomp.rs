//! Finds out whether the process may make a system call, without being killed for the attempt.

use rustix::process::{DumpableBehavior, Pid, WaitOptions, set_dumpable_behavior, waitpid};

/// Returns whether `attempt` succeeds. It must make only system calls that change nothing.
///
/// A seccomp filter, such as systemd's `~@resources`, may kill the process that makes a forbidden
/// call, and its rules can't be queried. So under a filter, a child process makes the attempt.
pub fn is_allowed(attempt: impl Fn() -> bool) -> bool {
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
