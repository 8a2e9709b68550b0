//! Runs blocking work for the tasks of a runtime, on a pool that belongs to the runtime's thread.
//!
//! tokio has such a pool too, but that one panics if it can start no thread.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::thread;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::disk::workers::Workers;

/// The callers limit their own work, so this limit is only a safeguard.
const THREADS_MAX: usize = 512;

thread_local! {
    static POOL: RefCell<Option<Rc<Workers>>> = const { RefCell::new(None) };
}

/// Starts blocking work at once, and awaits its output or its panic. The work goes on if the future
/// is dropped. If the process can have no further thread, the work runs within this call.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = thread::Result<T>> {
    let (sender, receiver) = oneshot::channel();
    pool().run(move || {
        // The caller may have dropped its future.
        let _ = sender.send(catch_unwind(AssertUnwindSafe(work)));
    });
    async { receiver.await.expect("a pool runs all its jobs") }
}

/// Waits for the work that this thread has started with [`spawn_blocking`], but no longer than
/// `patience`. The pool's threads exit.
pub fn finish_blocking(patience: Duration) {
    if let Some(pool) = POOL.take() {
        pool.finish(patience);
    }
}

fn pool() -> Rc<Workers> {
    let create = || Rc::new(Workers::new("blocking", THREADS_MAX));
    POOL.with_borrow_mut(|pool| pool.get_or_insert_with(create).clone())
}
