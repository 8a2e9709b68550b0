//! Groups the threads that work on one data directory, so that they end and fail together.
//!
//! Pools start threads on demand, deep inside the disks. A new thread therefore joins the group of
//! the thread that starts it, and no pool has to know its owner.
//!
//! A panic on any member *poisons* the group: the state in memory may be half changed, so only a
//! recovery from the files can go on. In a program that aborts at a panic, none of this matters.

use std::cell::RefCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, JoinHandle};

use tokio::sync::Notify;

thread_local! {
    static CURRENT: RefCell<Option<ThreadGroup>> = const { RefCell::new(None) };
}

/// A group of threads. Clones refer to one group.
#[derive(Clone, Default, Debug)]
pub struct ThreadGroup(Arc<Shared>);

#[derive(Default, Debug)]
struct Shared {
    /// The threads that members have started with [`spawn`].
    threads: Mutex<Vec<JoinHandle<()>>>,
    is_poisoned: AtomicBool,
    poisoning: Notify,
}

/// Identifies a group among those that exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupId(usize);

/// Keeps the calling thread in a group until it is dropped.
#[must_use]
pub struct Membership {
    previous: Option<ThreadGroup>,
}

impl ThreadGroup {
    /// Makes the calling thread a member.
    pub fn enter(&self) -> Membership {
        Membership { previous: CURRENT.replace(Some(self.clone())) }
    }

    /// The group's identity.
    pub fn id(&self) -> GroupId {
        GroupId(Arc::as_ptr(&self.0).addr())
    }

    /// Whether the calling thread is a member.
    pub fn is_current(&self) -> bool {
        current_id() == Some(self.id())
    }

    /// Whether a member has panicked.
    pub fn is_poisoned(&self) -> bool {
        self.0.is_poisoned.load(Ordering::SeqCst)
    }

    /// Waits until a member has panicked.
    pub async fn poisoned(&self) {
        // The future is created before the check, so that it misses no notification.
        let poisoning = self.0.poisoning.notified();
        if !self.is_poisoned() {
            poisoning.await;
        }
    }

    /// Waits until all threads from [`spawn`] have ended, including those that start meanwhile.
    pub fn join(&self) {
        while let Some(thread) = self.pop_thread() {
            // The threads contain their panics.
            let _ = thread.join();
        }
    }

    /// Takes a thread out of the group. The lock is free again on return, so that the thread can
    /// start others while the caller waits for it.
    fn pop_thread(&self) -> Option<JoinHandle<()>> {
        self.lock_threads().pop()
    }

    fn lock_threads(&self) -> MutexGuard<'_, Vec<JoinHandle<()>>> {
        self.0.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        CURRENT.set(self.previous.take());
    }
}

/// Starts a thread. If the calling thread is in a group, the new thread joins that group.
///
/// # Errors
/// When the process may have no further thread.
pub fn spawn(builder: Builder, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let inherited_group = current();
    let new_thread = builder.spawn(move || {
        let _membership = inherited_group.as_ref().map(ThreadGroup::enter);
        contain_panic(work);
    })?;

    if let Some(group) = current() {
        let mut threads = group.lock_threads();
        threads.retain(|thread| !thread.is_finished());
        threads.push(new_thread);
    }
    Ok(())
}

/// Runs `work`. If that panics, poisons the calling thread's group and returns `None`.
pub fn contain_panic<T>(work: impl FnOnce() -> T) -> Option<T> {
    let outcome = catch_unwind(AssertUnwindSafe(work)).ok();
    if outcome.is_none() {
        poison();
    }
    outcome
}

/// Poisons the calling thread's group, if it has one.
pub fn poison() {
    if let Some(group) = current() {
        group.0.is_poisoned.store(true, Ordering::SeqCst);
        group.0.poisoning.notify_waiters();
    }
}

/// Whether the calling thread is in a poisoned group.
pub fn is_poisoned() -> bool {
    with_current(ThreadGroup::is_poisoned) == Some(true)
}

/// The group of the calling thread.
pub fn current() -> Option<ThreadGroup> {
    with_current(ThreadGroup::clone)
}

/// The identity of the calling thread's group.
pub fn current_id() -> Option<GroupId> {
    with_current(ThreadGroup::id)
}

fn with_current<T>(look: impl FnOnce(&ThreadGroup) -> T) -> Option<T> {
    // `CURRENT` may be gone, if the caller is the destructor of another thread-local value.
    CURRENT.try_with(|current| current.borrow().as_ref().map(look)).unwrap_or(None)
}
