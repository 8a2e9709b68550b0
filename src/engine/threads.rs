//! Starts threads in a process that may be at its limit on threads, such as a container's
//! `pids.max` or systemd's `TasksMax=`.
//!
//! A thread that the process needs is started with [`spawn`], and the pools make room for it. Any
//! other work runs on the threads that exist. The limit is logged once.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, Builder, JoinHandle};
use std::time::{Duration, Instant};

use crate::logger;

/// The time after which an idle thread of a pool exits. The kernel's workers wait as long.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(5);
/// [`spawn`] waits long enough for the idle threads to exit.
const PATIENCE: Duration = IDLE_MAX.saturating_add(Duration::from_secs(2));
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const REMEDY: &str = "raise the limit on threads (pids.max, TasksMax= or ulimit -u)";

/// The number of callers that wait in [`spawn`].
static WAITING: AtomicUsize = AtomicUsize::new(0);

/// Starts a thread that the process cannot do without. At the limit, it waits for some seconds for
/// another thread to exit.
///
/// # Errors
/// No thread has exited in time. The message names the remedy.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let work = Unstarted::new(work);
    if let Ok(thread) = work.try_start(name) {
        return Ok(thread);
    }

    WAITING.fetch_add(1, Ordering::Relaxed);
    let deadline = Instant::now() + PATIENCE;
    let outcome = loop {
        thread::sleep(RETRY_PAUSE);
        let outcome = work.try_start(name);
        if outcome.is_ok() || deadline <= Instant::now() {
            break outcome;
        }
    };
    WAITING.fetch_sub(1, Ordering::Relaxed);
    outcome.inspect(|_| note_limit()).map_err(|error| refusal(name, &error))
}

/// Runs `work` on a new thread, which nobody joins. At the limit, it runs on the calling thread.
pub fn spawn_or_run(name: &str, work: impl FnOnce() + Send + 'static) {
    let work = Unstarted::new(work);
    if work.try_start(name).is_err() {
        note_limit();
        work.take()();
    }
}

/// Adds the thread's name and the remedy to the error of its start.
pub fn refusal(name: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("the thread `{name}` cannot start ({error}); {REMEDY}"))
}

/// Logs, once in the life of the process, that a thread or a kernel worker could not be started.
pub fn note_limit() {
    static IS_NOTED: AtomicBool = AtomicBool::new(false);
    if !IS_NOTED.swap(true, Ordering::Relaxed) {
        logger::warn!("no further thread can be started, so some work is slower; {REMEDY}");
    }
}

/// Whether [`spawn`] waits for room. A pool then starts no thread, and keeps only one.
pub(crate) fn is_room_wanted() -> bool {
    0 < WAITING.load(Ordering::Relaxed)
}

/// Work that outlasts a failed start, whereas [`Builder::spawn`] drops its closure.
struct Unstarted<F>(Arc<Mutex<Option<F>>>);

impl<T: Send + 'static, F: FnOnce() -> T + Send + 'static> Unstarted<F> {
    fn new(work: F) -> Unstarted<F> {
        Unstarted(Arc::new(Mutex::new(Some(work))))
    }

    fn try_start(&self, name: &str) -> io::Result<JoinHandle<T>> {
        let work = Unstarted(self.0.clone());
        Builder::new().name(name.to_owned()).spawn(move || work.take()())
    }

    fn take(self) -> F {
        let work = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        work.expect("only one thread gets the work")
    }
}
