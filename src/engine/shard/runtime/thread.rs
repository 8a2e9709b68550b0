//! Starts a shard's thread, which is pinned to a core and has a runtime of its own.

use std::future::Future;
use std::io;
use std::thread::JoinHandle;

use super::RuntimeKind;
use super::supervision::Poisoned;
use crate::disk::thread_group::{self, ThreadGroup};
use crate::logger;
use crate::ring::affinity::pin_current_thread;
use crate::shard::runtime::{self, supervision};
use crate::threads;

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

/// Runs `main` on a new thread that runs nothing but a shard. Any panic on it poisons the group,
/// which ends the group's other shards too.
///
/// # Errors
/// The thread could not be started. If its runtime cannot be built, that error is the thread's
/// result.
pub fn start_shard_thread<T, M, F>(
    options: ThreadOptions,
    group: ThreadGroup,
    main: M,
) -> io::Result<JoinHandle<io::Result<T>>>
where
    T: Send + 'static,
    M: FnOnce() -> F + Send + 'static,
    F: Future<Output = T>,
{
    threads::spawn(&options.name.clone(), move || {
        let _membership = group.enter();
        supervision::dedicate_thread();
        let outcome = thread_group::contain_panic(|| run_pinned(&options, main));
        outcome.unwrap_or_else(|| Err(io::Error::other(Poisoned)))
    })
}

fn run_pinned<F: Future>(
    options: &ThreadOptions,
    main: impl FnOnce() -> F,
) -> io::Result<F::Output> {
    if let Some(core) = options.core
        && let Err(error) = pin_current_thread(core)
    {
        logger::warn!("{error}; the shard runs unpinned");
    }
    runtime::run(options.runtime, async move { main().await })
}
