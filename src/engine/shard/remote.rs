//! A shard's bookkeeping around the changes of a tiered log.

use super::partition::Partition;
use crate::log::{OpenError, PartitionLog};
use crate::units::Offset;

impl Partition {
    /// Changes the log's catalog or segments, and has their files follow without delay.
    pub(crate) fn change_remote<T>(&self, change: impl FnOnce(&mut PartitionLog) -> T) -> T {
        let outcome = self.core.change(&self.cell, change);
        self.core.queue_housekeeping(&self.cell);
        outcome
    }

    /// See [`PartitionLog::evict`].
    pub(crate) fn evict(&self, limit: Offset) -> usize {
        let count = self.change_remote(|log| log.evict(limit));
        if let Some(first) = self.cell.log().segments().next() {
            self.core.sealed.borrow_mut().forget_before(self.cell.number, first.base);
        }
        count
    }

    /// The shard waits for this rare write, so that no deletion or truncation can come between.
    pub(crate) fn restore_snapshot(&self, base: Offset, bytes: Vec<u8>) -> Result<(), OpenError> {
        let core = &self.core;
        let owner = self.core.next_number();
        core.blocking(owner, |disk| self.cell.log_mut().restore_snapshot(disk, owner, base, bytes))
    }
}
