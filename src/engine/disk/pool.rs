//! The thread pool of a disk, for system calls that its shard must not wait for.
//!
//! A job's result comes back through a channel, and an eventfd tells the shard that one has come.
//! All jobs share the threads, but each [`Queue`] may occupy only so many, so a burst in one queue
//! delays no other.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

use rustc_hash::FxHashMap;
use rustix::event::{EventfdFlags, eventfd};

use crate::disk::FileId;
use crate::disk::workers::Workers;
use crate::disk::writeback::{SyncRange, Writeback};

/// Concurrent syncs share the device's cache flushes, so bursts get many threads.
const THREADS_MAX: usize = 32;
/// Write-outs never cease under durable load, so their threads stay. The ring runs as many at once.
const WRITE_OUT_THREADS_MAX: usize = 4;
/// Further threads would be scheduled on the shards' cores, and delay appends.
const DELETION_THREADS_MAX: usize = 1;
/// Enough to share flushes, even where descriptors are scarce.
const AWAITED_THREADS_MIN: usize = 8;
/// A job may hold a descriptor of its own, so a disk with few files gets few threads.
const FILES_PER_THREAD: usize = 8;

type Job = Box<dyn FnOnce() + Send>;

/// Who waits for a job. The jobs of a queue start in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Queue {
    /// A client.
    Awaited,
    /// The write cache or the journal, for space.
    WriteOut,
    /// Nobody. Such a job may take seconds.
    Housekeeping,
    /// Nobody. The ring deletes files here, one job at a time.
    Deletion,
}

/// Runs jobs that return a `T`. It has threads only while there is work.
pub(crate) struct Pool<T> {
    workers: Workers,
    awaited: Arc<Backlog>,
    write_out: Arc<Backlog>,
    housekeeping: Arc<Backlog>,
    deletion: Arc<Backlog>,
    results: (mpsc::Sender<T>, mpsc::Receiver<T>),
    eventfd: Arc<OwnedFd>,
    /// Jobs whose results have not been reaped.
    in_flight: usize,
    writeback: Arc<Writeback>,
    /// What was written to the page cache of each file since [`Pool::take_tail`].
    tails: FxHashMap<FileId, Range<u64>>,
}

/// The jobs of one queue that wait, and how many threads work on that queue.
struct Backlog {
    state: Mutex<(VecDeque<Job>, usize)>,
    threads_max: usize,
}

impl<T: Send + 'static> Pool<T> {
    /// For a disk that holds up to `files_max` files.
    ///
    /// # Errors
    /// When no descriptor is left.
    pub(crate) fn new(files_max: usize, sync_range: SyncRange) -> io::Result<Pool<T>> {
        let most = (files_max / FILES_PER_THREAD).clamp(1, THREADS_MAX);
        let limits = [
            most.max(AWAITED_THREADS_MIN),
            most.min(WRITE_OUT_THREADS_MAX),
            most,
            DELETION_THREADS_MAX,
        ];
        let [awaited, write_out, housekeeping, deletion] =
            limits.map(|threads_max| Arc::new(Backlog { state: Mutex::default(), threads_max }));
        Ok(Pool {
            workers: Workers::new("sync", limits.iter().sum()),
            awaited,
            write_out,
            housekeeping,
            deletion,
            results: mpsc::channel(),
            eventfd: Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?),
            in_flight: 0,
            writeback: Arc::new(Writeback::new(sync_range)),
            tails: FxHashMap::default(),
        })
    }

    /// Has a thread run the job. What the job owns is dropped before its result can be reaped.
    pub(crate) fn spawn(&mut self, queue: Queue, job: impl FnOnce() -> T + Send + 'static) {
        let job = self.reporting(job);
        self.enqueue(queue, job);
    }

    fn enqueue(&self, queue: Queue, job: Job) {
        let backlog = match queue {
            Queue::Awaited => self.awaited.clone(),
            Queue::WriteOut => self.write_out.clone(),
            Queue::Housekeeping => self.housekeeping.clone(),
            Queue::Deletion => self.deletion.clone(),
        };
        if backlog.push(job) {
            self.workers.run(move || backlog.work());
        }
    }

    /// The job, made to send its result home. It counts as in flight, so it must be run.
    fn reporting(&mut self, job: impl FnOnce() -> T + Send + 'static) -> Job {
        let results = self.results.0.clone();
        let eventfd = self.eventfd.clone();
        self.in_flight += 1;
        Box::new(move || {
            // The receiver outlives all jobs, and a count of 64 bits never fills.
            let _ = results.send(job());
            let _ = rustix::io::write(&eventfd, &1_u64.to_ne_bytes());
        })
    }
}

impl<T> Pool<T> {
    /// The result of a finished job. With `wait`, `None` means that no job is in flight.
    pub(crate) fn reap(&mut self, wait: bool) -> Option<T> {
        if self.in_flight == 0 {
            return None;
        }
        let result = if wait { self.results.1.recv().ok() } else { self.results.1.try_recv().ok() };
        self.in_flight -= usize::from(result.is_some());
        result
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Is written to after each result.
    pub(crate) fn eventfd(&self) -> &OwnedFd {
        &self.eventfd
    }

    /// Paces the housekeeping syncs.
    pub(crate) fn writeback(&self) -> &Arc<Writeback> {
        &self.writeback
    }

    /// These bytes of the file were written to the page cache.
    pub(crate) fn note_dirty(&mut self, file: FileId, range: Range<u64>) {
        let tail = self.tails.entry(file).or_insert(range.clone());
        *tail = tail.start.min(range.start)..tail.end.max(range.end);
    }

    /// The length of what [`Pool::take_tail`] would return.
    pub(crate) fn tail_bytes(&self, file: FileId) -> u64 {
        self.tails.get(&file).map_or(0, |tail| tail.end - tail.start)
    }

    /// The range that covers the file's dirty bytes. To be taken when it is synced or closed.
    pub(crate) fn take_tail(&mut self, file: FileId) -> Range<u64> {
        self.tails.remove(&file).unwrap_or(0..0)
    }
}

impl<T> Drop for Pool<T> {
    /// Waits for the jobs. Their descriptors must go with the disk, because a directory may be
    /// unmounted next, and no write may outlast the disk's locks.
    fn drop(&mut self) {
        while self.reap(true).is_some() {}
    }
}

impl<T> std::fmt::Debug for Pool<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pool({} in flight)", self.in_flight)
    }
}

impl Backlog {
    /// `true`: the caller must have one more thread call [`Backlog::work`].
    fn push(&self, job: Job) -> bool {
        let (jobs, threads) = &mut *self.lock();
        jobs.push_back(job);
        let has_room = *threads < self.threads_max;
        *threads += usize::from(has_room);
        has_room
    }

    fn work(&self) {
        while let Some(job) = self.next() {
            job();
        }
    }

    fn next(&self) -> Option<Job> {
        let (jobs, threads) = &mut *self.lock();
        let job = jobs.pop_front();
        *threads -= usize::from(job.is_none());
        job
    }

    fn lock(&self) -> MutexGuard<'_, (VecDeque<Job>, usize)> {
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
        assert!(threads.len() <= WRITE_OUT_THREADS_MAX, "{threads:?}");
    }
}
