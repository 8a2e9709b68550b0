//! The event loop of a shard: one thread with its own disk and its own partitions.
//!
//! A *turn* is one pass of that loop. Appends during a turn only stage their batches in [`Logs`].
//! The [`flusher`] task ends the turn and submits its *plans*, the file operations that store the
//! batches. The [`reaper`] task takes the plans' completions.
//!
//! The decisions are made in [`crate::log::log_manager`]. This file adds the clock, the disk, the
//! counters and the wake-ups.

use std::rc::Rc;

use crate::log::{Logs, PartitionLog};
use crate::shard::core::Core;
use crate::shard::partitions::PartitionCell;

impl Core {
    /// Runs `change` on the logs. Wakes the `flusher` if the change has begun a turn, and the
    /// task that writes out the write cache if the cache has got its first unwritten bytes.
    pub fn in_turn<T>(&self, change: impl FnOnce(&mut Logs) -> T) -> T {
        let mut logs = self.logs.borrow_mut();
        let had_turn_begun = logs.wants_end();
        let had_unwritten = logs.has_unwritten();

        let outcome = change(&mut logs);

        self.records.check_wait(&logs);
        if logs.wants_end() && !had_turn_begun {
            self.turn_begun.notify_one();
        }
        if logs.has_unwritten() && !had_unwritten {
            self.unwritten_begun.notify_one();
        }
        outcome
    }

    /// Like [`Logs::change`], but also works for a partition that was removed from the engine.
    pub fn change<T>(
        &self,
        cell: &PartitionCell,
        change: impl FnOnce(&mut PartitionLog) -> T,
    ) -> T {
        if cell.is_removed() {
            return change(&mut cell.log_mut());
        }
        self.in_turn(|logs| logs.change(cell.number, change))
    }

    /// Removes a partition from the engine. Only its existing handles can still reach it.
    pub(crate) fn forget(&self, cell: &PartitionCell) {
        // A newer partition may have taken over the directory.
        if self.cell_at(&cell.directory).is_some_and(|owner| owner.number == cell.number) {
            self.by_directory.borrow_mut().remove(&cell.directory);
        }
        self.partitions.borrow_mut().remove(&cell.number);
        self.damaged.borrow_mut().remove(&cell.number);
        self.sealed.borrow_mut().forget(cell.number);
        if let Some(log) = self.in_turn(|logs| logs.remove(cell.number)) {
            cell.keep_removed(log);
        }
    }

    /// Waits until no partition has anything staged or in flight, and returns the partitions that
    /// exist then. During the wait for one partition, another may become busy again or be removed.
    pub(crate) async fn all_drained(&self) -> Vec<Rc<PartitionCell>> {
        loop {
            let cells = self.cells();
            if !cells.iter().any(|cell| cell.is_busy()) {
                return cells;
            }
            for cell in &cells {
                self.drained(cell).await;
            }
        }
    }

    /// Waits until the partition has nothing staged or in flight.
    pub(crate) async fn drained(&self, cell: &Rc<PartitionCell>) {
        while cell.is_busy() {
            // Even an empty change gets the log's staged batches planned in this turn.
            self.change(cell, |_| ());
            cell.until_idle().await;
        }
    }
}
