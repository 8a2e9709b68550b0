//! The thread pool of a disk, for system calls that its shard must not wait for.
//!
//! A job's result comes back through a channel, and an eventfd tells the shard that one has come.
//! All jobs share the threads, but each [`Queue`] may occupy only a limited number of them, so a
//! burst in one queue delays no other.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

use rustc_hash::FxHashMap;
use rustix::event::{EventfdFlags, eventfd};

use crate::disk::scheduler::depth::CHAINS_MIN;
use crate::disk::workers::Workers;
use crate::disk::writeback::{SyncRange, Writeback};
use crate::disk::{FileId, thread_group};
use crate::sys::process::Process;

/// The most threads that any one queue may occupy. It is high because concurrent syncs share the
/// device's cache flushes.
const THREADS_MAX: usize = 32;
/// The most threads for deletions. Further threads would be scheduled on the shards' cores, and
/// delay appends.
const DELETION_THREADS_MAX: usize = 1;
/// Awaited syncs get enough threads to share flushes, even where descriptors are scarce.
const AWAITED_THREADS_MIN: usize = 8;
/// A job may hold a descriptor of its own, so a disk with few files gets few threads.
const FILES_PER_THREAD: usize = 8;

type Job = Box<dyn FnOnce() + Send>;

/// The class of a job, which depends on who waits for it. The jobs of a queue start in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Queue {
    /// A client waits for the job.
    Awaited,
    /// The write cache or the journal waits for the space that the job frees.
    WriteOut,
    /// Nobody waits for the job, and it may take seconds.
    Housekeeping,
    /// The job deletes files for the ring. Nobody waits for it, and only one runs at a time.
    Deletion,
}

/// Runs jobs that return a `T`. The pool has threads only while there is work.
pub(crate) struct Pool<T> {
    /// The process that has the threads.
    owner: Process,
    workers: Workers,
    awaited: Arc<Backlog>,
    write_out: Arc<Backlog>,
    housekeeping: Arc<Backlog>,
    deletion: Arc<Backlog>,
    /// A job that has panicked sends `None`.
    result_sender: mpsc::Sender<Option<T>>,
    result_receiver: mpsc::Receiver<Option<T>>,
    eventfd: Arc<OwnedFd>,
    /// The number of jobs whose results have not been reaped.
    in_flight: usize,
    writeback: Arc<Writeback>,
    /// The *tail* of each file: the range that covers all writes to the page cache since the last
    /// [`Pool::take_tail`].
    tails: FxHashMap<FileId, Range<u64>>,
}

/// The waiting jobs of one queue, and the threads that work on them.
struct Backlog {
    state: Mutex<BacklogState>,
    threads_max: usize,
    /// A further limit on the threads, which may change.
    limit: AtomicUsize,
}

#[derive(Default)]
struct BacklogState {
    jobs: VecDeque<Job>,
    /// The number of threads that run [`Backlog::work`], or are about to.
    threads: usize,
}

impl<T: Send + 'static> Pool<T> {
    /// Creates the pool of a disk that holds up to `files_max` files.
    ///
    /// # Errors
    /// When no descriptor is left.
    pub(crate) fn new(files_max: usize, sync_range: SyncRange) -> io::Result<Pool<T>> {
        let affordable_threads = (files_max / FILES_PER_THREAD).clamp(1, THREADS_MAX);
        let awaited = Backlog::new(affordable_threads.max(AWAITED_THREADS_MIN));
        let write_out = Backlog::new(affordable_threads);
        write_out.limit.store(CHAINS_MIN, Ordering::Relaxed);
        let housekeeping = Backlog::new(affordable_threads);
        let deletion = Backlog::new(DELETION_THREADS_MAX);
        let backlogs = [&awaited, &write_out, &housekeeping, &deletion];
        let threads_max = backlogs.iter().map(|backlog| backlog.threads_max).sum();

        let (result_sender, result_receiver) = mpsc::channel();
        Ok(Pool {
            owner: Process::current(),
            workers: Workers::new("sync", threads_max),
            awaited,
            write_out,
            housekeeping,
            deletion,
            result_sender,
            result_receiver,
            eventfd: Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?),
            in_flight: 0,
            writeback: Arc::new(Writeback::new(sync_range)),
            tails: FxHashMap::default(),
        })
    }

    /// Runs a job on a thread of the pool. The values that the job owns are dropped before its
    /// result can be reaped.
    pub(crate) fn spawn(&mut self, queue: Queue, job: impl FnOnce() -> T + Send + 'static) {
        let result_sender = self.result_sender.clone();
        let eventfd = self.eventfd.clone();
        let run_and_report = move || {
            let result = thread_group::contain_panic(job);
            // Neither call fails: the receiver outlives all jobs, and the eventfd's counter of 64
            // bits never fills.
            let _ = result_sender.send(result);
            let _ = rustix::io::write(&eventfd, &1_u64.to_ne_bytes());
        };
        self.in_flight += 1;
        self.enqueue(queue, Box::new(run_and_report));
    }

    /// Limits the threads of [`Queue::WriteOut`].
    pub(crate) fn limit_write_outs(&self, threads: usize) {
        self.write_out.limit.store(threads, Ordering::Relaxed);
    }

    fn enqueue(&self, queue: Queue, job: Job) {
        let backlog = match queue {
            Queue::Awaited => self.awaited.clone(),
            Queue::WriteOut => self.write_out.clone(),
            Queue::Housekeeping => self.housekeeping.clone(),
            Queue::Deletion => self.deletion.clone(),
        };
        let needs_thread = backlog.push(job);
        if needs_thread {
            self.workers.run(move || backlog.work());
        }
    }
}

impl<T> Pool<T> {
    /// Returns the result of a finished job. With `wait`, `None` means that no job is in flight.
    ///
    /// # Panics
    /// If the job has panicked.
    pub(crate) fn reap(&mut self, wait: bool) -> Option<T> {
        if self.in_flight == 0 {
            return None;
        }
        let result = if wait {
            self.result_receiver.recv().ok()?
        } else {
            self.result_receiver.try_recv().ok()?
        };
        self.in_flight -= 1;
        Some(result.expect("a job of the pool does not panic"))
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// The eventfd that each job writes to after it has sent its result.
    pub(crate) fn eventfd(&self) -> &OwnedFd {
        &self.eventfd
    }

    /// The state that paces the housekeeping syncs.
    pub(crate) fn writeback(&self) -> &Arc<Writeback> {
        &self.writeback
    }

    /// Records that a range of a file was written to the page cache.
    pub(crate) fn note_dirty(&mut self, file: FileId, range: Range<u64>) {
        let tail = self.tails.entry(file).or_insert(range.clone());
        tail.start = tail.start.min(range.start);
        tail.end = tail.end.max(range.end);
    }

    /// The length of the range that [`Pool::take_tail`] would return.
    pub(crate) fn tail_bytes(&self, file: FileId) -> u64 {
        self.tails.get(&file).map_or(0, |tail| tail.end - tail.start)
    }

    /// Returns the range that covers the file's dirty bytes, and forgets it. The disk calls this
    /// when it syncs or closes the file.
    pub(crate) fn take_tail(&mut self, file: FileId) -> Range<u64> {
        self.tails.remove(&file).unwrap_or(0..0)
    }
}

impl<T> Drop for Pool<T> {
    /// Waits for the jobs. Their descriptors must be closed when the disk is dropped, because a
    /// directory may be unmounted next. Also, no write may outlast the disk's locks.
    fn drop(&mut self) {
        if self.owner.is_current() {
            self.result_receiver.iter().take(self.in_flight).for_each(drop);
        }
    }
}

impl<T> std::fmt::Debug for Pool<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pool({} in flight)", self.in_flight)
    }
}

impl Backlog {
    fn new(threads_max: usize) -> Arc<Backlog> {
        Arc::new(Backlog {
            state: Mutex::default(),
            threads_max,
            limit: AtomicUsize::new(threads_max),
        })
    }

    /// Adds a job. Returns `true` if the caller must have one more thread call [`Backlog::work`].
    fn push(&self, job: Job) -> bool {
        let mut state = self.lock();
        state.jobs.push_back(job);
        let needs_thread = state.threads < self.threads_max.min(self.limit.load(Ordering::Relaxed));
        if needs_thread {
            state.threads += 1;
        }
        needs_thread
    }

    /// Runs jobs until none is left.
    fn work(&self) {
        while let Some(job) = self.next_job() {
            job();
        }
    }

    /// Takes the oldest job. A thread that gets none no longer counts as working here.
    fn next_job(&self) -> Option<Job> {
        let mut state = self.lock();
        let is_surplus = self.limit.load(Ordering::Relaxed) < state.threads;
        let job = if is_surplus { None } else { state.jobs.pop_front() };
        if job.is_none() {
            state.threads -= 1;
        }
        job
    }

    fn lock(&self) -> MutexGuard<'_, BacklogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::RwLock;
    use std::thread::{self, ThreadId};

    use super::*;

    #[test]
    fn a_blocked_queue_keeps_to_its_threads_and_delays_no_other() {
        let mut pool = Pool::new(1024, |_, _, _| Ok(())).expect("a descriptor");
        let gate = Arc::new(RwLock::new(()));
        let closed = gate.write().expect("nobody has panicked");
        for queue in [Queue::WriteOut, Queue::Housekeeping].repeat(100) {
            let gate = gate.clone();
            pool.spawn(queue, move || {
                drop(gate.read());
                (queue, thread::current().id())
            });
        }
        pool.spawn(Queue::Awaited, || (Queue::Awaited, thread::current().id()));
        assert_eq!(pool.reap(true).map(|(queue, _)| queue), Some(Queue::Awaited));
        drop(closed);
        let rest: Vec<(Queue, ThreadId)> = std::iter::from_fn(|| pool.reap(true)).collect();
        assert_eq!(rest.len(), 200);
        let write_outs = rest.into_iter().filter(|(queue, _)| *queue == Queue::WriteOut);
        let threads: HashSet<ThreadId> = write_outs.map(|(_, thread)| thread).collect();
        assert!(threads.len() <= CHAINS_MIN, "{threads:?}");
    }
}
