//! A shard's thread: pinned, with a runtime of its own.

use std::io;
use std::thread::JoinHandle;

use crate::logger;
use crate::ring::affinity::pin_current_thread;
use crate::shard::runtime::{self, RuntimeKind};

/// How a shard's thread is set up.
#[derive(Clone, Debug)]
pub struct ThreadOptions {
    /// Name of the thread, at most 15 bytes.
    pub name: String,
    /// The core that it is pinned to.
    pub core: Option<usize>,
    /// Its runtime.
    pub runtime: RuntimeKind,
}

/// Runs `main` on a thread of its own, pinned, with a runtime for a shard's tasks.
///
/// # Errors
/// When the thread can't be started. What the runtime says comes with the thread's result.
pub fn start_thread<T, M, F>(
    options: ThreadOptions,
    main: M,
) -> io::Result<JoinHandle<io::Result<T>>>
where
    T: Send + 'static,
    M: FnOnce() -> F + Send + 'static,
    F: Future<Output = T>,
{
    std::thread::Builder::new().name(options.name).spawn(move || {
        if let Some(Err(error)) = options.core.map(pin_current_thread) {
            logger::warn!("{error}; the shard runs unpinned");
        }
        runtime::run(options.runtime, async move { main().await })
    })
}
