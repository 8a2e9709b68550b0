//! Finds out whether a process has cores to spare for polling.

use std::cell::Cell;
use std::time::{Duration, Instant};

use rustix::process::Pid;
use rustix::thread::{gettid, sched_getaffinity};

use super::cgroup::Cgroups;

/// Reading the cgroups takes as long as an append, so their quota is assumed to stay this long.
const QUOTA_LIFE: Duration = Duration::from_secs(1);

/// The cores that one thread may use.
pub struct Cores {
    thread: Pid,
    /// The last time at which the process was found to have no CPU quota.
    unlimited_at: Cell<Option<Instant>>,
}

impl Cores {
    /// The cores of the calling thread, for as long as that thread lives.
    pub fn of_current_thread() -> Cores {
        Cores { thread: gettid(), unlimited_at: Cell::new(None) }
    }

    /// Whether the calling thread and one that sleeps now can each have a core, at no one's cost.
    ///
    /// The kernel counts the runnable threads only for the whole machine, so all of them are taken
    /// to be on these cores. Under a CPU quota, an idle core is not free.
    pub fn has_spare(&self) -> bool {
        let cores = sched_getaffinity(Some(self.thread)).map_or(1, |cores| cores.count());
        has_room(cores, runnable_threads) && self.is_unlimited()
    }

    fn is_unlimited(&self) -> bool {
        if self.unlimited_at.get().is_none_or(|time| QUOTA_LIFE < time.elapsed()) {
            self.unlimited_at.set(Cgroups::of_process().cpus().is_none().then(Instant::now));
        }
        self.unlimited_at.get().is_some()
    }
}

/// Whether the runnable threads, of which the calling one is one, leave a core free.
fn has_room(cores: u32, mut count: impl FnMut() -> Option<u32>) -> bool {
    let mut threads = count();
    if 1 < cores && threads == Some(cores) {
        // The one too many may be the kernel's worker that has woken this thread, and that needs
        // this core only to fall asleep.
        std::thread::yield_now();
        threads = count();
    }
    threads.is_some_and(|threads| (1..cores).contains(&threads))
}

/// The fourth field of `/proc/loadavg` is `RUNNABLE/ALL`.
fn runnable_threads() -> Option<u32> {
    let load = std::fs::read_to_string("/proc/loadavg").ok()?;
    load.split(' ').nth(3)?.split_once('/')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};

    use super::*;
    use crate::units::usize_of;

    fn check(cores: u32, counts: &[u32]) -> bool {
        let mut counts = counts.iter().copied();
        has_room(cores, || counts.next())
    }

    #[test]
    fn a_core_must_be_left_for_the_sleeping_thread() {
        assert!(check(2, &[1]));
        assert!(check(2, &[2, 1]));
        assert!(check(64, &[63]));
        assert!(!check(1, &[1, 1]));
        assert!(!check(2, &[2, 2]));
        assert!(!check(2, &[3, 1]));
        // A sandbox may show no count, or 0.
        assert!(!check(2, &[]));
        assert!(!check(2, &[0]));
    }

    #[test]
    fn one_core_has_none_to_spare() {
        let on_one_core = std::thread::spawn(|| {
            let mut cores = CpuSet::new();
            cores.set(sched_getcpu());
            sched_setaffinity(None, &cores).expect("it runs there");
            Cores::of_current_thread().has_spare()
        });
        assert!(!on_one_core.join().expect("it ends"));
    }

    #[test]
    fn busy_cores_have_none_to_spare() {
        let cores = usize_of(sched_getaffinity(None).expect("it has cores").count().into());
        let running = AtomicUsize::new(0);
        let is_over = AtomicBool::new(false);
        let (threads, has_spare) = std::thread::scope(|scope| {
            for _ in 0..cores {
                scope.spawn(|| {
                    running.fetch_add(1, Ordering::Relaxed);
                    while !is_over.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            while running.load(Ordering::Relaxed) < cores {
                std::thread::yield_now();
            }
            let seen = (runnable_threads(), Cores::of_current_thread().has_spare());
            is_over.store(true, Ordering::Relaxed);
            seen
        });
        assert!(threads.is_some_and(|threads| cores < usize_of(threads.into())), "{threads:?}");
        assert!(!has_spare);
    }
}
