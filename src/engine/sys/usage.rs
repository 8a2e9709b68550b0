//! The kernel's counts for the calling thread.

/// A number that grows when the thread has a device read: its blocks read and its major faults.
/// Some kernels and file systems count only the faults.
pub fn device_reads() -> libc::c_long {
    // SAFETY: `rusage` consists of integers, for which zero is a valid value.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: `usage` is owned here, and the kernel writes to it only during the call.
    unsafe { libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage) };
    usage.ru_inblock.wrapping_add(usage.ru_majflt)
}
