//! Starts a shard's thread, which is pinned to a core and has a runtime of its own.

use std::io;
use std::thread::JoinHandle;

use crate::logger;
use crate::ring::affinity::pin_current_thread;
use crate::shard::runtime::{self, RuntimeKind};

/// The settings of a shard's thread.
#[derive(Clone, Debug)]
pub struct ThreadOptions {
    /// The name of the thread, at most 15 bytes long.
    pub name: String,
    /// The core to pin the thread to, if any.
    pub core: Option<usize>,
    /// The kind of async runtime that the thread runs.
    pub runtime: RuntimeKind,
}

/// Runs `main` on a new thread, inside a runtime for a shard's tasks.
///
/// # Errors
/// The thread could not be started. If its runtime cannot be built, that error is the thread's
/// result.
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
        if let Some(core) = options.core
            && let Err(error) = pin_current_thread(core)
        {
            logger::warn!("{error}; the shard runs unpinned");
        }
        runtime::run(options.runtime, async move { main().await })
    })
}
