//! Threads for system calls that a shard must not wait for. A thread starts when there is work, and
//! exits after it has been idle for a while. A job goes to the thread that became idle last, so a
//! trickle of jobs keeps only one thread alive.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use rustix::thread::{sched_getaffinity, sched_setaffinity};

use crate::disk::thread_group;
use crate::threads::{self, IDLE_MAX};

/// In a [low-priority](Workers::low_priority) pool, this many threads keep the normal priority.
/// The threads exist to wait for the device. When two dozen of them compute instead, a shard waits
/// 100 ms for its core.
const NORMAL_PRIORITY_THREADS_MAX: usize = 4;
/// The amount by which the further threads raise their nice value.
const NICE_INCREMENT: i32 = 10;

type Job = Box<dyn FnOnce() + Send>;

/// A thread pool of bounded size. Jobs start in the order in which they were added.
pub struct Workers {
    name: &'static str,
    threads_max: usize,
    /// The priority of the threads beyond [`NORMAL_PRIORITY_THREADS_MAX`].
    priority: Priority,
    pool: Arc<Pool>,
}

/// The scheduling priority of a thread.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Priority {
    Normal,
    Low,
}

/// The part of [`Workers`] that its threads share.
#[derive(Default)]
struct Pool {
    state: Mutex<State>,
    thread_ended: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The parked threads, in the order in which they became idle.
    idle: Vec<Thread>,
    /// Whether threads exit as soon as they find no job.
    is_closed: bool,
}

impl Workers {
    /// Creates a pool, which starts no thread before its first job.
    pub fn new(name: &'static str, threads_max: usize) -> Workers {
        Workers { name, threads_max, priority: Priority::Normal, pool: Arc::default() }
    }

    /// Creates a pool for jobs that must not keep a shard from its core. The process has to be
    /// allowed to lower a priority: a seccomp filter may kill it for the attempt.
    pub fn low_priority(name: &'static str, threads_max: usize) -> Workers {
        Workers { name, threads_max, priority: Priority::Low, pool: Arc::default() }
    }

    /// Runs a job on a thread of the pool. If the pool has no thread and can't start one, the job
    /// runs on the calling thread.
    pub fn run(&self, job: impl FnOnce() + Send + 'static) {
        self.run_boxed(Box::new(job));
    }

    /// Ends the pool's threads once they have run all jobs, and waits for that at most `patience`.
    pub fn finish(&self, patience: Duration) {
        self.pool.close();
        let has_threads = |state: &mut State| 0 < state.threads;
        drop(self.pool.thread_ended.wait_timeout_while(self.pool.lock(), patience, has_threads));
    }

    /// This function is not generic, so that the code which starts a thread is compiled once.
    fn run_boxed(&self, job: Job) {
        let mut state = self.pool.lock();
        let idle_thread = state.idle.pop();
        if idle_thread.is_none() && state.threads < self.threads_max {
            self.add_thread(&mut state);
        }

        if state.threads == 0 {
            drop(state);
            job();
            return;
        }
        state.jobs.push_back(job);
        drop(state);
        if let Some(thread) = idle_thread {
            thread.unpark();
        }
    }

    fn add_thread(&self, state: &mut State) {
        if threads::is_room_wanted() {
            return;
        }
        let pool = self.pool.clone();
        let builder = thread::Builder::new().name(self.name.to_owned());
        let is_normal = state.threads < NORMAL_PRIORITY_THREADS_MAX;
        let priority = if is_normal { Priority::Normal } else { self.priority };
        match thread_group::spawn(builder, move || pool.work(priority)) {
            Ok(()) => state.threads += 1,
            Err(_) => threads::note_limit(),
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.pool.close();
    }
}

impl std::fmt::Debug for Workers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl Pool {
    /// The main function of a worker thread.
    fn work(&self, priority: Priority) {
        unpin();
        if priority == Priority::Low {
            // On Linux, `nice` affects only the calling thread.
            let _ = rustix::process::nice(NICE_INCREMENT);
        }
        while let Some(job) = self.next_job() {
            // The thread outlives a panic, because somebody may wait for the later jobs.
            thread_group::contain_panic(job);
        }
    }

    /// Waits for a job. After `None` the calling thread no longer counts as one of the pool's
    /// threads, and must exit.
    fn next_job(&self) -> Option<Job> {
        let current = thread::current();
        let deadline = Instant::now() + IDLE_MAX;
        let mut state = self.lock();
        loop {
            // A thread leaves jobs behind only if another one is awake to run them.
            let makes_room = threads::is_room_wanted() && state.idle.len() + 1 < state.threads;
            if !makes_room && let Some(job) = state.jobs.pop_front() {
                return Some(job);
            }
            let idle_time_left = deadline.saturating_duration_since(Instant::now());
            if makes_room || state.is_closed || idle_time_left.is_zero() {
                state.threads -= 1;
                self.thread_ended.notify_all();
                return None;
            }

            state.idle.push(current.clone());
            drop(state);
            thread::park_timeout(idle_time_left);
            state = self.lock();
            state.idle.retain(|thread| thread.id() != current.id());
        }
    }

    fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        for thread in state.idle.drain(..) {
            thread.unpark();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Lets the calling thread run on all cores of the process. A new thread inherits the single core
/// of the shard that has started it.
fn unpin() {
    let Ok(process_cores) = sched_getaffinity(Some(rustix::process::getpid())) else { return };
    let Ok(thread_cores) = sched_getaffinity(None) else { return };
    // Where no shard was pinned, `sched_setaffinity` may be forbidden.
    if thread_cores != process_cores {
        let _ = sched_setaffinity(None, &process_cores);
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
        let (sender, priorities) = mpsc::channel();
        for _ in 0..6 {
            let all_run = all_run.clone();
            let sender = sender.clone();
            workers.run(move || {
                sender.send(priority()).expect("the test listens");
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
        let all_cores = sched_getaffinity(None).expect("a thread has cores");
        let mut one_core = CpuSet::new();
        one_core
            .set((0..CpuSet::MAX_CPU).find(|core| all_cores.is_set(*core)).expect("at least one"));
        let cores_of = move |workers: Workers| {
            sched_setaffinity(None, &one_core).expect("an allowed core");
            let (sender, cores) = mpsc::channel();
            workers.run(move || sender.send(sched_getaffinity(None)).expect("the test listens"));
            cores.recv().expect("the job ends").expect("a thread has cores")
        };
        let pinned = move || cores_of(Workers::new("test", 1));
        assert_eq!(std::thread::spawn(pinned).join().expect("it ends"), all_cores);
    }

    #[test]
    fn a_trickle_of_jobs_lets_the_threads_of_a_burst_exit() {
        let workers = Workers::new("test", 6);
        priorities_of_six(&workers);
        let deadline = Instant::now() + 20 * IDLE_MAX;
        while 1 < workers.pool.lock().threads {
            assert!(Instant::now() < deadline, "the jobs keep all threads alive");
            let (sender, done) = mpsc::channel();
            workers.run(move || sender.send(()).expect("the test listens"));
            done.recv().expect("the job ends");
            thread::sleep(IDLE_MAX / 50);
        }
    }

    #[test]
    fn only_a_modest_crowd_of_workers_gives_way_to_the_shards() {
        let normal = priority();
        let lower = (priority() + 10).min(19);
        assert_eq!(priorities_of_six(&Workers::new("test", 6)), [normal; 6]);
        let low_priority = priorities_of_six(&Workers::low_priority("test", 6));
        assert_eq!(
            (low_priority, priority()),
            (vec![normal, normal, normal, normal, lower, lower], normal)
        );
    }
}
