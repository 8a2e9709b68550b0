//! Asks the kernel whether a time server has set the wall clock.

use std::sync::OnceLock;

use super::seccomp;

/// Whether the kernel takes its clock to be synchronized. Returns `None` if the process may not
/// ask, as under systemd's `ProtectClock`.
pub fn is_synchronized() -> Option<bool> {
    static MAY_ASK: OnceLock<bool> = OnceLock::new();
    if *MAY_ASK.get_or_init(|| seccomp::is_allowed(|| ask().is_some())) { ask() } else { None }
}

fn ask() -> Option<bool> {
    // SAFETY: `timex` consists of integers, for which zero is a valid value.
    let mut timex: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: `timex` is owned here, and the kernel writes to it only during the call. With `modes`
    // at zero, the call changes nothing.
    let state = unsafe { libc::adjtimex(&raw mut timex) };
    (0 <= state).then_some(state != libc::TIME_ERROR && timex.status & libc::STA_UNSYNC == 0)
}
