//! Changes a tiered log, whose older segments are in a bucket, and keeps the shard's state in step.

use super::partition::Partition;
use crate::log::{OpenError, PartitionLog};
use crate::units::{ByteCount, Offset};

impl Partition {
    /// Changes the log's segments, or its catalog of the segments in the bucket. The work that
    /// updates their files is queued at once.
    pub(crate) fn change_remote<T>(&self, change: impl FnOnce(&mut PartitionLog) -> T) -> T {
        let outcome = self.core.runner.change(&self.cell, change);
        self.core.partitions.queue_housekeeping(&self.cell);
        outcome
    }

    /// Sets the limit on the local segments, which makes the log roll early on a small disk.
    pub(crate) fn set_local_limit(&self, limit: Option<ByteCount>) {
        self.core.runner.in_turn(|logs| logs.set_local_limit(self.cell.number, limit));
    }

    /// Removes the local copies of segments before `limit` that the bucket has, and returns their
    /// number. See [`PartitionLog::evict`].
    pub(crate) fn evict(&self, limit: Offset) -> usize {
        let count = self.change_remote(|log| log.evict(limit));
        if let Some(first_local) = self.cell.log().segments().next() {
            self.core.runner.sealed_files().forget_before(self.cell.number, first_local.base);
        }
        count
    }

    /// Stores a rebuilt producer snapshot for the segment that begins at `base`. The shard blocks
    /// during this rare write, so that no deletion or truncation can interleave with it.
    pub(crate) fn restore_snapshot(&self, base: Offset, bytes: Vec<u8>) -> Result<(), OpenError> {
        let owner = self.core.partitions.next_number();
        self.core
            .runner
            .blocking(owner, |disk| self.cell.log_mut().restore_snapshot(disk, owner, base, bytes))
    }
}
