//! One partition as its users see it: append, acknowledgement and cursors.

use std::path::Path;
use std::rc::Rc;
use std::time::Instant;

use tokio::sync::oneshot;

use crate::disk::{DiskError, Place};
use crate::format::batch::RecordBatch;
use crate::format::control;
use crate::format::producer_snapshot::ProducerEntry;
use crate::log::producers::{Marker, ProducerState};
use crate::log::{
    AdvanceError, AppendError, AppendOrigin, Appended, Cursors, LogConfig, LogState, Logs,
    PartitionLog, ReadLimit,
};
use crate::shard::core::Core;
use crate::shard::directory::EngineError;
use crate::shard::partitions::{HighWatermarkWait, PartitionCell};
use crate::shard::runtime::{Clocks, now, supervision};
use crate::units::{ByteCount, LeaderEpoch, Offset, ProducerId, TopicId};

/// A handle on a partition. It is cheap to clone, and is bound to its shard's thread.
#[derive(Clone)]
pub struct Partition {
    pub(crate) core: Rc<Core>,
    pub(crate) cell: Rc<PartitionCell>,
    /// A copy of the cell's number, so that finding the log causes no cache miss on the cell.
    pub(crate) number: u32,
}

impl Partition {
    pub(crate) fn new(core: Rc<Core>, cell: Rc<PartitionCell>) -> Partition {
        Partition { core, number: cell.number, cell }
    }

    /// Loads the cell and the log into the processor's caches. Call it two appends ahead.
    #[doc(hidden)]
    pub fn prefetch(&self) {
        self.cell.prefetch();
        self.core.partitions.logs().prefetch(self.number);
    }

    /// Call this after [`Partition::prefetch`]. It prefetches the memory that the cell and the log
    /// point to, as far as the append of a batch of `bytes` needs it.
    #[doc(hidden)]
    pub fn prefetch_tail(&self, bytes: usize) {
        self.cell.prefetch_term();
        self.core.partitions.logs().prefetch_tail(self.number, bytes);
    }

    /// Appends a batch. Its offsets are assigned now, and its bytes are written at the end of this
    /// turn. For the acknowledgement, pass the returned `due` to
    /// [`Partition::wait_for_high_watermark`].
    ///
    /// # Errors
    /// As Kafka's append, see [`AppendError`].
    pub fn append(&self, batch: RecordBatch) -> Result<Appended, AppendError> {
        self.append_guarded(batch, AppendOrigin::Unverified)
    }

    /// Appends a batch like [`Partition::append`]. Its origin says who has verified that a
    /// transactional batch belongs to an open transaction.
    ///
    /// # Errors
    /// As [`Partition::append`].
    #[doc(hidden)]
    pub fn append_guarded(
        &self,
        batch: RecordBatch,
        origin: AppendOrigin,
    ) -> Result<Appended, AppendError> {
        self.append_at(batch, origin, Clocks::read())
    }

    /// Appends a batch like [`Partition::append_guarded`], without reading the clocks.
    pub(crate) fn append_at(
        &self,
        batch: RecordBatch,
        origin: AppendOrigin,
        now: Clocks,
    ) -> Result<Appended, AppendError> {
        self.append_with(batch.size(), now.steady, |logs, number| {
            logs.append(number, batch, origin, now.wall)
        })
    }

    /// Gives the partition's appends priority over those of producers when the shard is short of
    /// space.
    pub(crate) fn prioritize(&self) {
        self.core.partitions.logs_mut().prioritize(self.cell.number);
    }

    /// Appends the marker that ends a producer's transaction here.
    ///
    /// # Errors
    /// [`AppendError::InvalidProducerEpoch`], [`AppendError::CoordinatorFenced`], and those of a
    /// log that doesn't serve.
    #[doc(hidden)]
    pub fn append_marker(&self, marker: &Marker) -> Result<Appended, AppendError> {
        self.append_with(control::MARKER_BATCH_BYTES, Instant::now(), |logs, number| {
            logs.change(number, |log| log.append_marker(marker, now()))
        })
    }

    /// Runs `append` with the shard's logs and this log's number, and counts the staged batch.
    fn append_with(
        &self,
        bytes: ByteCount,
        now: Instant,
        append: impl FnOnce(&mut Logs, u32) -> Result<Appended, AppendError>,
    ) -> Result<Appended, AppendError> {
        self.core.partitions.check_attached(&self.cell)?;
        let appended = self.core.runner.in_turn(|logs| append(logs, self.cell.number))?;
        if !appended.duplicate {
            let records = appended.last_offset.0 - appended.base_offset.0 + 1;
            self.count_staged(1, bytes, records, now);
        }
        Ok(appended)
    }

    /// Counts newly staged batches, for the shard and for the partition.
    pub(super) fn count_staged(&self, batches: u64, bytes: ByteCount, records: u64, now: Instant) {
        self.core.stats.batches.add(batches);
        self.core.stats.bytes_in.add(bytes.0);
        self.cell.note_staged(bytes, records, now);
    }

    /// Waits until the high watermark is `due` or more. The batch that ends there is then visible,
    /// and as durable as the partition's mode promises.
    ///
    /// Call this right after the append, even if you await the future later. If the partition stops
    /// serving and resumes before the call, the offset may belong to another batch.
    ///
    /// # Errors
    /// The future returns an [`AppendError`] if the partition stops serving before `due`.
    pub fn wait_for_high_watermark(&self, due: Offset) -> HighWatermarkWait {
        self.cell.wait_for_high_watermark(due)
    }

    /// Waits until the high watermark is greater than `beyond`, or the partition stops serving.
    pub async fn changed(&self, beyond: Offset) {
        let awaited_offset = |log: &PartitionLog| {
            let must_wait = log.cursors().high_watermark <= beyond;
            must_wait.then_some(beyond)
        };
        self.cell.wait_as_reader(ReadLimit::HighWatermark, awaited_offset).await;
    }

    /// The state of a producer, or `None` if the partition doesn't know the producer.
    #[doc(hidden)]
    pub fn producer_state(&self, producer_id: ProducerId) -> Option<ProducerState> {
        self.cell.log().producers().producer_state(producer_id)
    }

    /// The producers that the partition knows, as a snapshot would list them.
    #[doc(hidden)]
    pub fn producers(&self) -> Vec<ProducerEntry> {
        self.cell.log().producers().entries()
    }

    /// The last stable offset, at which readers of committed records stop.
    #[doc(hidden)]
    pub fn last_stable(&self) -> Offset {
        self.cell.log().last_stable()
    }

    /// The end of the log at the time when it was opened.
    #[doc(hidden)]
    pub fn opened_end(&self) -> Offset {
        self.cell.opened_end()
    }

    /// The log start offset, the high watermark and the partition's other offsets.
    pub fn cursors(&self) -> Cursors {
        self.cell.log().cursors()
    }

    /// Whether the partition serves, with the cause if it does not.
    pub fn state(&self) -> LogState {
        self.cell.log().state()
    }

    /// Whether a sync of the segments is wanted or in flight. Such a sync lets the commit journal
    /// reuse the space that the log's batches take there.
    #[doc(hidden)]
    pub fn is_syncing_segments(&self) -> bool {
        self.cell.log().is_syncing_segments()
    }

    /// The topic's id.
    pub fn topic_id(&self) -> TopicId {
        self.cell.log().topic_id()
    }

    /// The directory that holds the partition's files.
    pub fn directory(&self) -> &Path {
        &self.cell.directory
    }

    /// The total size of the `.log` files.
    pub fn size(&self) -> ByteCount {
        self.cell.log().size()
    }

    /// The epoch that batches are stamped with.
    #[doc(hidden)]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.cell.log().leader_epoch()
    }

    /// The log's settings.
    pub fn config(&self) -> LogConfig {
        self.cell.log().config().clone()
    }

    /// The first offset that compaction has not covered, or `None` if it has covered none.
    #[doc(hidden)]
    pub fn first_dirty(&self) -> Option<Offset> {
        self.cell.log().first_dirty()
    }

    /// Sets the first dirty offset to the value from `cleaner-offset-checkpoint`.
    #[doc(hidden)]
    pub fn set_first_dirty(&self, first_dirty: Option<Offset>) {
        self.cell.log_mut().set_first_dirty(first_dirty);
        self.core.upkeep.check_first_dirty(&self.cell, now());
    }

    /// Applies new settings from now on.
    pub fn reconfigure(&self, config: LogConfig) {
        // This may need a plan: a change to the device mode syncs the records that were written in
        // the page-cache mode.
        self.core.runner.change(&self.cell, |log| log.reconfigure(config));
    }

    /// Begins a leader epoch. Batches carry `epoch` from now on.
    #[doc(hidden)]
    pub fn become_leader(&self, epoch: LeaderEpoch) {
        self.cell.log_mut().become_leader(epoch, now());
    }

    /// Kafka's response to OffsetForLeaderEpoch: the epoch that was found, and its end offset.
    #[doc(hidden)]
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>) {
        self.cell.log().end_offset_for_epoch(epoch)
    }

    /// The leader epoch that `offset` was written in.
    #[doc(hidden)]
    pub fn epoch_of(&self, offset: Offset) -> LeaderEpoch {
        self.cell.log().epoch_of(offset).unwrap_or(LeaderEpoch::NONE)
    }

    /// Whether the log start has to be kept in the checkpoint file.
    #[doc(hidden)]
    pub fn needs_log_start_checkpoint(&self) -> bool {
        self.cell.log().needs_log_start_checkpoint()
    }

    /// Makes the records below `to` unreadable. The next retention pass deletes the segments that
    /// have only such records.
    ///
    /// # Errors
    /// `AdvanceError` if `to` is beyond the high watermark.
    pub fn advance_log_start(&self, to: Offset) -> Result<(), AdvanceError> {
        self.cell.log_mut().advance_log_start(to)?;
        self.core.partitions.report_log_start(&self.cell);
        Ok(())
    }

    /// Deletes the partition: gives its directory Kafka's `-delete` name, and wakes all waiting
    /// tasks. The files stay until such directories are swept. Once the rename has begun, the
    /// deletion completes even if the caller drops the future.
    ///
    /// # Errors
    /// [`EngineError::Disk`] when the renaming fails.
    pub async fn retire(&self, renamed: Place) -> Result<(), EngineError> {
        self.resign();
        self.core.runner.drained(&self.cell).await;
        // Responses in progress continue from the file, so the write cache is written out. On a
        // full disk this fails, and so do those responses.
        let _ = self
            .core
            .runner
            .blocking(self.cell.number, |disk| self.cell.log_mut().write_out_now(disk));

        let plan = self.cell.log_mut().retire(renamed);
        self.cell.waiting().release_all();
        let renaming = self.core.runner.run(plan);

        let partition = self.clone();
        let (sender, receiver) = oneshot::channel();
        supervision::spawn(async move {
            let finished = renaming.await;
            let result = finished.result;
            partition.cell.log_mut().complete(finished, now());
            partition.core.runner.forget(&partition.cell);
            partition.cell.notify_idle();
            // The caller may have dropped its future.
            let _ = sender.send(result);
        });
        let result = receiver.await.expect("the task lives as long as its runtime");
        result.map_err(|failure| self.disk_error(failure.error))
    }

    fn disk_error(&self, error: DiskError) -> EngineError {
        EngineError::Disk { directory: self.cell.directory.to_path_buf(), error }
    }

    /// Exempts this partition from [`WriteBehind`](crate::WriteBehind): its later appends are in
    /// its files when they are acknowledged.
    pub fn write_through(&self) {
        self.cell.log_mut().write_through();
    }

    /// Makes the log's segments follow its size while space is short, so that a deletion of most
    /// records frees most of the space.
    pub(crate) fn follow_size_when_short(&self) {
        self.core.runner.in_turn(|logs| logs.follow_size_when_short(self.cell.number));
    }

    /// Rolls the log and compacts it. Returns `false` if something has prevented that.
    pub(crate) async fn compact_all(&self) -> bool {
        self.core.upkeep.compact_all(&self.cell).await
    }
}
