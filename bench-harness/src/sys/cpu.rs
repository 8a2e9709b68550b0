//! The CPU clock of another process. `/proc` counts in ticks of 10 ms, which is all that a server
//! needs for a short, light load.

use std::time::Duration;

use rustix::process::Pid;

/// The CPU time of a process so far, kernel workers included, or `None` if it is gone.
pub fn time_of(pid: Pid) -> Option<Duration> {
    let mut clock = 0;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only `clock`, which this function owns.
    let is_found = unsafe { libc::clock_getcpuclockid(pid.as_raw_pid(), &mut clock) } == 0;
    // SAFETY: the call writes only `time`, which this function owns.
    let is_read = is_found && unsafe { libc::clock_gettime(clock, &mut time) } == 0;
    is_read.then_some(Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_moves_with_the_least_work() {
        let times = [(); 3].map(|()| time_of(rustix::process::getpid()).expect("it runs"));
        assert!(times[0] < times[2], "{times:?}");
        assert_eq!(time_of(Pid::from_raw(1 << 23).expect("above pid_max, not zero")), None);
    }
}
