//! Groups the threads that work for one owner, so that the owner can wait until all have ended.
//!
//! Pools start threads on demand, deep inside the disks. A new thread therefore joins the group of
//! the thread that starts it, and no pool has to know its owner.

use std::cell::OnceCell;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, JoinHandle};

thread_local! {
    static CURRENT: OnceCell<ThreadGroup> = const { OnceCell::new() };
}

/// The threads that the group's members have started with [`spawn`]. Clones refer to one group.
#[derive(Clone, Default, Debug)]
pub struct ThreadGroup {
    threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

impl ThreadGroup {
    /// Makes the calling thread a member for the rest of its life, unless it has a group already.
    pub fn enter(&self) {
        let _ = CURRENT.with(|current| current.set(self.clone()));
    }

    /// Whether the calling thread is a member.
    pub fn is_current(&self) -> bool {
        current().is_some_and(|group| Arc::ptr_eq(&group.threads, &self.threads))
    }

    /// Waits until all threads have ended, including those that start meanwhile.
    pub fn join(&self) {
        while let Some(thread) = self.pop_thread() {
            // A panic was reported when it happened.
            let _ = thread.join();
        }
    }

    /// Takes a thread out of the group. The lock is free again on return, so that the thread can
    /// start others while the caller waits for it.
    fn pop_thread(&self) -> Option<JoinHandle<()>> {
        self.lock_threads().pop()
    }

    fn lock_threads(&self) -> MutexGuard<'_, Vec<JoinHandle<()>>> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts a thread. If the calling thread is in a group, the new thread joins that group.
///
/// # Errors
/// When the process may have no further thread.
pub fn spawn(builder: Builder, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let inherited_group = current();
    let new_thread = builder.spawn(move || {
        if let Some(group) = inherited_group {
            group.enter();
        }
        work();
    })?;

    if let Some(group) = current() {
        let mut threads = group.lock_threads();
        threads.retain(|thread| !thread.is_finished());
        threads.push(new_thread);
    }
    Ok(())
}

/// The group of the calling thread.
fn current() -> Option<ThreadGroup> {
    // `CURRENT` may be gone, if the caller is the destructor of another thread-local value.
    CURRENT.try_with(|current| current.get().cloned()).unwrap_or(None)
}
