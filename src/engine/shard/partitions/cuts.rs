//! Keeps a partition's reads apart from its truncations, or *cuts*.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Mutex, MutexGuard};

use super::cell::PartitionCell;

/// The truncations of one partition.
#[derive(Default)]
pub(super) struct Cuts {
    /// Each truncation holds this lock from its beginning to its end.
    lock: Mutex<()>,
    /// The number of truncations that have begun.
    begun: Cell<u64>,
    /// Whether reads have to wait, because a truncation is replacing the log.
    blocks_reads: Cell<bool>,
    /// The flag that the next truncation sets, if a reader has asked for it.
    next_flag: Cell<Option<CutFlag>>,
}

/// Tells readers on any shard that a truncation has begun. The flag is set before a file changes.
/// If it is still clear after a read, that read has returned bytes from before the cut.
#[derive(Clone, Default)]
pub(crate) struct CutFlag(Arc<AtomicBool>);

impl PartitionCell {
    /// Returns the number of truncations that have begun. A read of the files is valid only if this
    /// number is the same before and after it.
    pub fn cuts_begun(&self) -> u64 {
        self.cuts.begun.get()
    }

    /// Returns the flag that the next truncation sets.
    pub(crate) fn next_cut(&self) -> CutFlag {
        let flag = self.cuts.next_flag.take().unwrap_or_default();
        self.cuts.next_flag.set(Some(flag.clone()));
        flag
    }

    /// Waits until no truncation blocks reads, and returns [`PartitionCell::cuts_begun`].
    pub(crate) async fn between_cuts(&self) -> u64 {
        while self.cuts.blocks_reads.get() {
            self.loaded.notified().await;
        }
        self.cuts_begun()
    }

    /// Waits for the partition's earlier truncations. The next ones wait for the guard.
    pub(crate) async fn lock_cuts(&self) -> MutexGuard<'_, ()> {
        self.cuts.lock.lock().await
    }

    /// Counts the beginning of a truncation, tells the slices of it, and makes new reads wait.
    pub(crate) fn block_reads(&self) {
        if let Some(CutFlag(flag)) = self.cuts.next_flag.take() {
            flag.store(true, Ordering::SeqCst);
        }
        self.cuts.begun.set(self.cuts_begun() + 1);
        self.cuts.blocks_reads.set(true);
        self.loaded.notify_waiters();
    }

    pub(crate) fn unblock_reads(&self) {
        self.cuts.blocks_reads.set(false);
        self.loaded.notify_waiters();
    }
}

impl CutFlag {
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}
