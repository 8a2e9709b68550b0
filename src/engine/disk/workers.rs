//! Threads for system calls that a shard must not wait for. They come with the work and go when
//! there has been none for a while.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::thread::{sched_getaffinity, sched_setaffinity};

use crate::disk::thread_group;

const IDLE_MAX: Duration = Duration::from_secs(5);

/// Threads of a modest pool beyond so many run at a lower priority. They are there to wait for the
/// device; when two dozen of them compute instead, a shard waits 100 ms for its core.
const EQUALS_MAX: usize = 4;
const NICE: i32 = 10;

type Job = Box<dyn FnOnce() + Send>;

/// A bounded pool; jobs begin in their order.
pub struct Workers {
    name: &'static str,
    threads_max: usize,
    scheduling: Scheduling,
    pool: Arc<Pool>,
}

/// How eagerly a thread runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scheduling {
    Free,
    LowPriority,
}

#[derive(Default)]
struct Pool {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    idle: usize,
    is_dropped: bool,
}

impl Workers {
    /// No thread yet.
    pub fn new(name: &'static str, threads_max: usize) -> Workers {
        Workers { name, threads_max, scheduling: Scheduling::Free, pool: Arc::default() }
    }

    /// Creates workers for jobs that must not keep a shard from its core. The process has to be
    /// allowed to lower a priority: a seccomp filter may kill it for that.
    pub fn low_priority(name: &'static str, threads_max: usize) -> Workers {
        Workers { name, threads_max, scheduling: Scheduling::LowPriority, pool: Arc::default() }
    }

    /// Has a job done; on this thread if the process may have no other.
    pub fn run(&self, job: impl FnOnce() + Send + 'static) {
        self.run_boxed(Box::new(job));
    }

    /// This function is not generic, so that the code which starts a thread is compiled once.
    fn run_boxed(&self, job: Job) {
        let mut state = self.pool.lock();
        if state.idle <= state.jobs.len() && state.threads < self.threads_max {
            let pool = self.pool.clone();
            let thread = std::thread::Builder::new().name(self.name.to_owned());
            let scheduling = match self.scheduling {
                Scheduling::LowPriority if state.threads < EQUALS_MAX => Scheduling::Free,
                scheduling => scheduling,
            };
            let spawned = thread_group::spawn(thread, move || pool.work(scheduling));
            state.threads += usize::from(spawned.is_ok());
        }
        if state.threads == 0 {
            drop(state);
            return job();
        }
        state.jobs.push_back(job);
        drop(state);
        self.pool.changed.notify_one();
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.pool.lock().is_dropped = true;
        self.pool.changed.notify_all();
    }
}

impl std::fmt::Debug for Workers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl Pool {
    fn work(&self, scheduling: Scheduling) {
        unpin();
        if scheduling == Scheduling::LowPriority {
            // On Linux it concerns this thread alone.
            let _ = rustix::process::nice(NICE);
        }
        while let Some(job) = self.next() {
            job();
        }
    }

    fn next(&self) -> Option<Job> {
        let mut state = self.lock();
        state.idle += 1;
        let waits = |it: &mut State| it.jobs.is_empty() && !it.is_dropped;
        let woken = self.changed.wait_timeout_while(state, IDLE_MAX, waits);
        let (mut state, _) = woken.unwrap_or_else(PoisonError::into_inner);
        state.idle -= 1;
        let job = state.jobs.pop_front();
        state.threads -= usize::from(job.is_none());
        job
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A thread inherits its shard's core. Where none was pinned the call may be forbidden.
fn unpin() {
    let all = sched_getaffinity(Some(rustix::process::getpid()));
    if let (Ok(all), Ok(own)) = (all, sched_getaffinity(None))
        && all != own
    {
        let _ = sched_setaffinity(None, &all);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};

    use rustix::process::getpriority_process;
    use rustix::thread::CpuSet;

    use super::*;

    fn priority() -> i32 {
        getpriority_process(None).expect("a thread has one")
    }

    fn priorities_of_six(workers: &Workers) -> Vec<i32> {
        let all_run = Arc::new(Barrier::new(7));
        let (told, priorities) = mpsc::channel();
        for _ in 0..6 {
            let all_run = all_run.clone();
            let told = told.clone();
            workers.run(move || {
                told.send(priority()).expect("the test listens");
                all_run.wait();
            });
        }
        all_run.wait();
        let mut priorities: Vec<i32> = priorities.try_iter().collect();
        priorities.sort_unstable();
        priorities
    }

    #[test]
    fn workers_leave_the_core_of_a_pinned_thread() {
        let all = sched_getaffinity(None).expect("a thread has cores");
        let mut one = CpuSet::new();
        one.set((0..CpuSet::MAX_CPU).find(|it| all.is_set(*it)).expect("at least one"));
        let cores_of = move |workers: Workers| {
            sched_setaffinity(None, &one).expect("an allowed core");
            let (told, cores) = mpsc::channel();
            workers.run(move || told.send(sched_getaffinity(None)).expect("the test listens"));
            cores.recv().expect("the job ends").expect("a thread has cores")
        };
        let pinned = move || cores_of(Workers::new("test", 1));
        assert_eq!(std::thread::spawn(pinned).join().expect("it ends"), all);
    }

    #[test]
    fn only_a_modest_crowd_of_workers_gives_way_to_the_shards() {
        let own = priority();
        let lower = (priority() + 10).min(19);
        assert_eq!(priorities_of_six(&Workers::new("test", 6)), [own; 6]);
        let low_priority = priorities_of_six(&Workers::low_priority("test", 6));
        assert_eq!((low_priority, priority()), (vec![own, own, own, own, lower, lower], own));
    }
}
