//! Real-time priority for a thread that has to keep a schedule.

/// Runs `work` with precedence over all ordinary threads, if the process is allowed that (as root,
/// or by `ulimit -r`). Threads that `work` starts are ordinary ones.
pub fn punctually<T>(work: impl FnOnce() -> T) -> T {
    set(libc::SCHED_FIFO, 1);
    let done = work();
    set(libc::SCHED_OTHER, 0);
    done
}

/// A refusal needs no handling, because the load generator records how late it was.
fn set(policy: libc::c_int, priority: libc::c_int) {
    let policy = policy | libc::SCHED_RESET_ON_FORK;
    // SAFETY: the kernel's `sched_param` is one `int`, and the call only reads it from `priority`,
    // which this function owns.
    unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const priority) };
}
