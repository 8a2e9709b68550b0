//! Spawns tokio tasks in boxes, to keep the binary small.
//!
//! tokio compiles its task machinery, about 6 KB, for each type of future or closure that is
//! spawned. Boxed futures and closures share one copy, at the price of one allocation for each
//! task.

use std::any::Any;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::thread::{self, Thread};

use tokio::task::{JoinError, JoinHandle};

type AnyOutput = Box<dyn Any + Send>;

/// Starts a task, as [`tokio::spawn`] does.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(task);
    tokio::spawn(task)
}

/// Starts blocking work at once, as [`tokio::task::spawn_blocking`] does, and awaits its output.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let work: Box<dyn FnOnce() -> AnyOutput + Send> = Box::new(|| Box::new(work()));
    let handle = tokio::task::spawn_blocking(work);
    async {
        let output = handle.await?;
        Ok(*output.downcast::<T>().expect("the work returns a T"))
    }
}

/// Returns a waker that unparks the calling thread, which can thus wait for a future.
pub fn unparking_waker() -> Waker {
    Waker::from(Arc::new(Unpark(thread::current())))
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
