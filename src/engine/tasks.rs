//! Spawns tokio tasks in boxes, to keep the binary small.
//!
//! tokio compiles its task machinery, about 6 KB, for each type of future that is spawned. Boxed
//! futures share one copy, at the price of one allocation for each task.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::thread::{self, Thread};

use tokio::task::JoinHandle;

/// Starts a task, as [`tokio::spawn`] does.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(task);
    tokio::spawn(task)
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
