//! The threads that work for one owner, so that the owner can wait until all of them have ended.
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

/// The threads that the group's members have started with [`spawn`].
#[derive(Clone, Default, Debug)]
pub struct ThreadGroup(Arc<Mutex<Vec<JoinHandle<()>>>>);

impl ThreadGroup {
    /// Makes the calling thread a member, for the rest of its life.
    pub fn enter(&self) {
        CURRENT.with(|current| _ = current.set(self.clone()));
    }

    /// Whether the calling thread is a member.
    pub fn is_current(&self) -> bool {
        current().is_some_and(|it| Arc::ptr_eq(&it.0, &self.0))
    }

    /// Waits for the end of all threads, also of those that start meanwhile.
    pub fn join(&self) {
        let next = || self.threads().pop();
        while let Some(thread) = next() {
            // A panic was reported when it happened.
            let _ = thread.join();
        }
    }

    fn threads(&self) -> MutexGuard<'_, Vec<JoinHandle<()>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts a thread in the group of the calling thread, if that has one.
///
/// # Errors
/// When the process may have no further thread.
pub fn spawn(builder: Builder, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let inherited = current();
    let thread = builder.spawn(move || {
        inherited.inspect(ThreadGroup::enter);
        work();
    })?;
    if let Some(group) = current() {
        let mut threads = group.threads();
        threads.retain(|it| !it.is_finished());
        threads.push(thread);
    }
    Ok(())
}

fn current() -> Option<ThreadGroup> {
    // The thread may be ending, if the destructor of another thread-local value asks.
    CURRENT.try_with(|it| it.get().cloned()).ok().flatten()
}
