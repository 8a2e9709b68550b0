//! The operations of a follower, which copies its leader's batches, high watermark and log start.
//! None of this is part of the library's interface.
//!
//! A batch is *stored* when it is as durable as the partition's mode promises. It is *committed*
//! when the high watermark has passed it.

use std::time::{Duration, Instant};

use super::engine::{Engine, PartitionSpec};
use super::partition::Partition;
use crate::format::batch::RecordBatch;
use crate::log::recovery::ReplicaOpening;
use crate::log::{
    LogState, OpenOptions, Opening, PartitionLog, RecoveryReport, ReplicateError, Truncation,
};
use crate::shard::directory::EngineError;
use crate::shard::partitions::StoredWait;
use crate::shard::runtime::now;
use crate::shard::upkeep::{TruncateError, Truncator};
use crate::units::{ByteCount, LeaderEpoch, Offset, u64_of};

#[doc(hidden)]
impl Engine {
    /// Creates a replica, as [`Engine::create`] creates a partition.
    ///
    /// # Errors
    /// As [`Engine::create`].
    pub async fn create_replica(&self, spec: PartitionSpec) -> Result<Partition, EngineError> {
        self.create_with(spec, PartitionLog::create_replica).await
    }

    /// Opens a replica, as [`Engine::open`] opens a partition. `high_watermark` comes from the
    /// replica's checkpoint.
    ///
    /// # Errors
    /// As [`Engine::open`].
    pub fn open_replica(
        &self,
        spec: PartitionSpec,
        opening: Opening,
        high_watermark: Offset,
    ) -> Result<(Partition, RecoveryReport), EngineError> {
        let replica = Some(ReplicaOpening::new(high_watermark));
        self.open_with(spec, OpenOptions { replica, ..OpenOptions::new(opening) })
    }
}

#[doc(hidden)]
impl Partition {
    /// Appends a leader's batches unchanged. They are written at the end of this turn. Returns the
    /// offset after the last one, for [`Partition::wait_until_stored`].
    ///
    /// # Errors
    /// [`ReplicateError`]; no batch is appended then.
    pub fn append_replicated(&self, batches: Vec<RecordBatch>) -> Result<Offset, ReplicateError> {
        self.core.partitions.check_attached(&self.cell)?;

        let batch_count = u64_of(batches.len());
        let mut bytes = 0;
        let mut records = 0;
        for batch in &batches {
            bytes += batch.size().0;
            records += u64::try_from(batch.header().record_count).unwrap_or(0);
        }

        let number = self.cell.number;
        let end =
            self.core.runner.in_turn(|logs| logs.append_replicated(number, batches, now()))?;
        if 0 < batch_count {
            self.count_staged(batch_count, ByteCount(bytes), records, Instant::now());
        }
        Ok(end)
    }

    /// Waits until the batches before `due` are stored, whether or not they are committed. Like
    /// [`Partition::wait_for_high_watermark`], this must be called right after the append.
    ///
    /// # Errors
    /// The future returns an [`AppendError`] if the partition drops the batches before they are
    /// stored.
    pub fn wait_until_stored(&self, due: Offset) -> StoredWait {
        self.cell.wait_until_stored(due)
    }

    /// Returns the first offset that is not stored yet.
    pub fn stored_end(&self) -> Offset {
        self.cell.log().stored_end()
    }

    /// Adopts the leader's high watermark. Call this after appending the batches of the same fetch
    /// response. Readers get the batches before the offset as soon as those are stored.
    pub fn follow_high_watermark(&self, offset: Offset) {
        let advanced_to = self.cell.log_mut().follow_high_watermark(offset);
        if let Some(high_watermark) = advanced_to {
            self.cell.waiting().release(high_watermark);
        }
    }

    /// Adopts the leader's log start, as far as the high watermark allows.
    pub fn follow_log_start(&self, offset: Offset) {
        self.cell.log_mut().follow_log_start(offset);
        self.core.partitions.report_log_start(&self.cell);
    }

    /// Makes the stored records durable, in the page-cache mode too. Returns `false` if the log
    /// stops serving or is truncated first.
    pub async fn sync_stored(&self) -> bool {
        self.sync_until(|log| log.cursors().durable_end).await
    }

    /// Makes the stored records durable in the log's own files. Returns `false` unless the log
    /// serves.
    pub(crate) async fn sync_files(&self) -> bool {
        self.sync_until(PartitionLog::files_synced_end).await && self.state() == LogState::Serving
    }

    async fn sync_until(&self, synced_end: fn(&PartitionLog) -> Offset) -> bool {
        const POLL_INTERVAL: Duration = Duration::from_millis(1);
        let end = self.stored_end();
        while synced_end(&self.cell.log()) < end {
            let is_serving = !self.core.is_stopped() && self.state() == LogState::Serving;
            let was_truncated = self.stored_end() < end;
            if !is_serving || was_truncated {
                return false;
            }
            if !self.cell.log().is_syncing_segments() {
                self.core.runner.change(&self.cell, |log| log.sync_segments());
                self.core.partitions.queue_housekeeping(&self.cell);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Notes that another broker leads the partition in `epoch`. This broker
    /// [resigns](Partition::resign).
    pub fn become_follower(&self, epoch: LeaderEpoch) {
        self.resign();
        if self.leader_epoch() != epoch {
            self.cell.waiting().interrupt_readers();
        }
        self.cell.log_mut().become_follower(epoch);
    }

    /// Returns the newest epoch in the leader epoch cache.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.cell.log().last_epoch()
    }

    /// Whether the partition was created or opened as a replica.
    pub fn is_replica(&self) -> bool {
        self.cell.log().is_replica()
    }

    /// Durably removes the batches that contain `offset` or a later offset. Returns the new end of
    /// the log, which is before `offset` if that lies inside a batch or a gap.
    ///
    /// A truncation that has begun runs to its end, even if this future is dropped.
    ///
    /// # Errors
    /// [`TruncateError`].
    pub async fn truncate_to(&self, offset: Offset) -> Result<Offset, TruncateError> {
        self.truncator().truncate(Truncation::To(offset)).await
    }

    /// Removes all batches, durably. The log begins anew at `offset`.
    ///
    /// # Errors
    /// [`TruncateError`].
    pub async fn restart_at(&self, offset: Offset) -> Result<Offset, TruncateError> {
        self.truncator().truncate(Truncation::RestartAt(offset)).await
    }

    /// Returns the offset at which the first corrupt range begins. A truncation to this offset
    /// removes all damage that reads have to skip.
    pub fn first_damage(&self) -> Option<Offset> {
        self.cell.log().first_damage()
    }

    pub(crate) fn truncator(&self) -> Truncator {
        self.core.upkeep.truncator(&self.cell)
    }
}
