//! Ends a shard when one of its tasks, or any other thread of its group, has panicked.
//!
//! tokio would drop only the task that has panicked. The other tasks would then work on half
//! changed state, or wait for that task for ever. A *supervised* task poisons its
//! [group](thread_group) instead, and is never polled once the group is poisoned. The runtime then
//! returns and drops all tasks, which leaves the files as a kill would.
//!
//! A task that waits for a worker thread ([`on`]) ends in the same way if the worker panics.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::task::Poll;

use tokio::sync::oneshot;

use crate::disk::thread_group::{self, ThreadGroup};
use crate::disk::workers::Workers;

thread_local! {
    /// Whether the thread was started for a shard. Otherwise it is a thread of the embedding
    /// program, whose own tasks may panic without consequences for the engine.
    static IS_DEDICATED: Cell<bool> = const { Cell::new(false) };
}

/// The error of everything that has ended because of a panic.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the engine has stopped after a panic; opening the directory again recovers it")]
pub struct Poisoned;

/// Boxed futures share one copy of tokio's task machinery.
pub(super) type Task = Pin<Box<dyn Future<Output = ()>>>;

/// Has all tasks of the calling thread supervised, whoever starts them.
pub(super) fn dedicate_thread() {
    IS_DEDICATED.set(true);
}

pub(super) fn is_thread_dedicated() -> bool {
    IS_DEDICATED.get()
}

/// Whether the shard is ending because of a panic, so that destructors must leave its state alone.
pub(crate) fn is_ending() -> bool {
    thread_group::is_poisoned() || (std::thread::panicking() && is_thread_dedicated())
}

/// Starts a supervised task on the thread's runtime.
pub(crate) fn spawn(task: impl Future<Output = ()> + 'static) {
    spawn_boxed(Box::pin(task));
}

pub(super) fn spawn_boxed(mut task: Task) {
    tokio::task::spawn_local(poll_fn(move |context| {
        if thread_group::is_poisoned() {
            return Poll::Pending;
        }
        thread_group::contain_panic(|| task.as_mut().poll(context)).unwrap_or(Poll::Ready(()))
    }));
}

/// Runs `main` until it ends or the group is poisoned.
///
/// # Errors
/// An error that wraps [`Poisoned`].
pub(super) async fn until_poisoned<F: Future>(
    group: &ThreadGroup,
    main: F,
) -> io::Result<F::Output> {
    tokio::select! {
        biased;
        () = group.poisoned() => Err(io::Error::other(Poisoned)),
        output = main => Ok(output),
    }
}

/// Runs blocking `work` on one of the `workers`, and waits for its result.
pub async fn on<T: Send + 'static>(
    workers: &Workers,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (sender, receiver) = oneshot::channel();
    workers.run(move || {
        let outcome = work();
        // The caller may have dropped its future.
        let _ = sender.send(outcome);
    });
    if let Ok(outcome) = receiver.await {
        return outcome;
    }
    // The work has panicked. The runtime of a poisoned group drops this future.
    assert!(thread_group::current().is_some(), "a worker has panicked");
    thread_group::poison();
    std::future::pending().await
}
