//! Starts tokio's tasks from boxes.
//!
//! tokio compiles its task machinery, about 6 KB, for each type of future or closure that is
//! spawned. Boxed ones share a copy, at the price of one allocation for each task.

use std::any::Any;
use std::pin::Pin;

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
    let running = tokio::task::spawn_blocking(work);
    async { Ok(*running.await?.downcast::<T>().expect("the work returns a T")) }
}
