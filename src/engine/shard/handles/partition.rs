//! One partition as its users see it: append and acknowledgement, reads, cursors.

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::future::{Future, poll_fn};
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use tokio::sync::{Mutex, Notify, oneshot};

use crate::disk::{DiskError, FileId, Place};
use crate::format::batch::RecordBatch;
use crate::format::control;
use crate::format::producer_snapshot::ProducerEntry;
use crate::log::producers::{Marker, ProducerState};
use crate::log::{
    AdvanceError, AppendError, AppendOrigin, Appended, Completed, Cursors, LogConfig, LogState,
    Logs, PartitionLog, ReadLimit,
};
use crate::logger;
use crate::shard::engine::{Clocks, Core, now};
use crate::shard::error::EngineError;
use crate::shard::full_disk::Headroom;
use crate::shard::losses::Unsynced;
use crate::shard::reader::Trust;
use crate::shard::shared_logs::{Changing, SharedLogs};
use crate::shard::slice::Pinned;
use crate::shard::stats::{Meter, Stats};
use crate::shard::supervision;
use crate::shard::truncation::Cuts;
use crate::shard::waiting::Waiting;
use crate::sys::prefetch::prefetch;
use crate::units::{ByteCount, LeaderEpoch, Offset, ProducerId, TopicId};

/// The end of a [`Term`]: the offsets that the log had reached by then, and the reason.
pub(super) struct Stop {
    high_watermark: Offset,
    pub stored_end: Offset,
    pub error: AppendError,
}

/// A period in which a log serves without interruption. The `OnceCell` is empty until the term
/// ends. A term is not the same as a leader epoch.
///
/// The offsets that the log has not reached at the end of a term may be assigned again in the next
/// term. So each acknowledgement belongs to the term of its append.
pub(super) type Term = Rc<OnceCell<Stop>>;

/// The facts about an append plan in flight that the latency histograms need.
#[derive(Clone, Copy)]
struct Submission {
    time: Instant,
    /// Whether the plan waits for a sync or for a journal record.
    is_durable: bool,
}

/// The shard's state for one partition, including the tasks that wait on it.
///
/// Its fields are borrowed only briefly, never across an `.await`. The fields that an append uses
/// come first, so that they share cache lines.
#[repr(C)]
pub struct PartitionCell {
    /// The number of the log in its shard.
    pub number: u32,
    /// Whether a task waits for `idle`.
    is_idle_awaited: Cell<bool>,
    /// All logs of the shard, including this partition's until it is removed.
    logs: Rc<SharedLogs>,
    /// The log, once it has been removed from `logs`.
    removed: OnceCell<Box<RefCell<PartitionLog>>>,
    /// The current term.
    term: RefCell<Term>,
    /// The time at which the oldest staged batch of the next plan was appended.
    staged_at: Cell<Option<Instant>>,
    /// The partition's traffic counters.
    pub meter: Meter,
    /// The append plan in flight.
    submitted: Cell<Option<Submission>>,
    /// The producers and readers that wait for an offset.
    pub(crate) waiting: RefCell<Waiting>,

    /// The directory that holds the partition's files.
    pub directory: Arc<Path>,
    /// The end of the log at the time when the shard got it.
    opened_end: Offset,
    /// The log start that the host knows of.
    pub(super) reported_start: Cell<Offset>,
    /// The earliest time for the next attempt to resume the log while it is read-only.
    pub(crate) resume_not_before: Cell<Option<Instant>>,
    /// Whether the plan that creates the log's files is in flight.
    pub(super) is_being_created: Cell<bool>,
    /// Whether a coordinator appends to the log.
    pub(crate) is_coordinator_log: Cell<bool>,
    /// The blocks that are allocated in advance, for appends on a full disk.
    pub(crate) headroom: Cell<Option<Headroom>>,
    /// Whether compaction has failed permanently. The cleaner skips the log until the next start.
    pub(crate) is_uncleanable: Cell<bool>,
    /// Whether appends wait for a compaction, which is then due however little is dirty.
    pub(super) is_compaction_awaited: Cell<bool>,
    /// The records that may be lost because a sync has failed.
    pub(crate) unsynced: OnceCell<Arc<Unsynced>>,
    /// The first offset of a replica that is known to be damaged or missing.
    pub(super) damaged_from: Cell<Option<Offset>>,
    /// Whether the log has been told that one of its indexes is wrong.
    pub(crate) has_wrong_index: Cell<bool>,
    /// The parts of the log that readers get without a check.
    pub(super) trust: RefCell<Trust>,
    /// The file for which a read has last turned the kernel's read-ahead off.
    pub(super) prepared_file: Cell<Option<FileId>>,
    /// Notified when the load or check of a sealed segment's index ends, when compaction has
    /// swapped segments, when the log stops, and when its creation ends.
    pub(crate) loaded: Notify,
    /// Held while a transaction index is being confirmed.
    pub(crate) confirming: Arc<Mutex<()>>,
    /// The state of the partition's truncations.
    pub(super) cuts: Cuts,
    /// Notified when the partition is no longer [busy](PartitionCell::is_busy).
    idle: Notify,
    /// The files that a response still needs.
    pub(crate) pins: RefCell<rustc_hash::FxHashMap<FileId, Pinned>>,
}

impl PartitionCell {
    pub(crate) fn new(number: u32, logs: Rc<SharedLogs>, directory: Arc<Path>) -> PartitionCell {
        let opened_end = logs.borrow().log(number).cursors().next;
        let log_start = logs.borrow().log(number).cursors().log_start;
        PartitionCell {
            opened_end,
            reported_start: Cell::new(log_start),
            number,
            directory,
            logs,
            removed: OnceCell::new(),
            waiting: RefCell::default(),
            has_wrong_index: Cell::new(false),
            meter: Meter::default(),
            staged_at: Cell::new(None),
            submitted: Cell::new(None),
            resume_not_before: Cell::new(None),
            is_being_created: Cell::new(false),
            is_coordinator_log: Cell::new(false),
            headroom: Cell::new(None),
            is_uncleanable: Cell::new(false),
            is_compaction_awaited: Cell::new(false),
            unsynced: OnceCell::new(),
            damaged_from: Cell::new(None),
            trust: RefCell::default(),
            prepared_file: Cell::new(None),
            loaded: Notify::new(),
            confirming: Arc::default(),
            cuts: Cuts::default(),
            term: RefCell::default(),
            idle: Notify::new(),
            is_idle_awaited: Cell::new(false),
            pins: RefCell::default(),
        }
    }

    /// Borrows the log. This borrows all logs of the shard.
    pub fn log(&self) -> Ref<'_, PartitionLog> {
        match self.removed.get() {
            Some(log) => log.borrow(),
            None => Ref::map(self.logs.borrow(), |logs| logs.log(self.number)),
        }
    }

    /// The size at which the active segment is expected to roll. It is `segment.bytes` unless the
    /// disk is short of space.
    pub fn expected_segment_bytes(&self) -> ByteCount {
        let expected = self.logs.borrow().expected_segment_bytes(self.number);
        expected.unwrap_or_else(|| self.log().config().segment_bytes)
    }

    /// Borrows the log for a change that stages nothing. Other changes use [`Core::change`].
    pub fn log_mut(&self) -> Changing<'_, PartitionLog> {
        match self.removed.get() {
            Some(log) => Changing::removed(log),
            None => self.logs.log_mut(self.number),
        }
    }

    /// Keeps the log after its removal from the shard, so that the remaining handles can still
    /// learn how it ended.
    pub(crate) fn keep_removed(&self, log: PartitionLog) {
        let is_first_removal = self.removed.set(Box::new(RefCell::new(log))).is_ok();
        assert!(is_first_removal, "a log is removed once");
    }

    /// Whether the log has been removed from the shard.
    pub fn is_removed(&self) -> bool {
        self.removed.get().is_some()
    }

    /// Whether the log has batches to write, or a plan in flight that changes its files.
    pub(crate) fn is_busy(&self) -> bool {
        is_busy(&self.log())
    }

    /// Waits until a completion leaves the partition not busy.
    pub(crate) async fn until_idle(&self) {
        self.is_idle_awaited.set(true);
        self.idle.notified().await;
    }

    /// Notes that a plan for the staged batches is submitted, and records how long they waited.
    pub(crate) fn note_submission(&self, submitted_at: Instant, has_sync: bool, stats: &Stats) {
        let is_durable = has_sync || self.log().is_journaled();
        self.submitted.set(Some(Submission { time: submitted_at, is_durable }));
        if let Some(staged_at) = self.staged_at.take() {
            stats.wait_for_turn.record(submitted_at - staged_at);
        }
        stats.plans.add(1);
    }

    /// Notes that a journal record with batches of the log has completed.
    ///
    /// If the batches had no plan of their own, their wait for the turn is recorded only now, which
    /// saves an access to the cell at the submission. For batches that were staged later, the wait
    /// counts from the record's submission.
    pub(crate) fn note_journal_record(
        &self,
        log: &PartitionLog,
        submitted_at: Option<Instant>,
        stats: &Stats,
    ) {
        let Some(submitted_at) = submitted_at else { return };
        let has_own_plan = self.submitted.get().is_some();
        if has_own_plan {
            return;
        }
        if let Some(staged_at) = self.staged_at.take() {
            stats.wait_for_turn.record(submitted_at - staged_at);
        }
        if log.has_staged() {
            self.staged_at.set(Some(submitted_at));
        }
    }

    /// Wakes the tasks that waited for a plan or a journal record of the log. `high_watermark` is
    /// the new high watermark, or `None` if that has not moved.
    pub(crate) fn release(
        &self,
        log: &PartitionLog,
        high_watermark: Option<Offset>,
        stats: &Stats,
    ) {
        if !log.is_planned()
            && let Some(submission) = self.submitted.take()
        {
            let histogram = if submission.is_durable { &stats.sync } else { &stats.write };
            histogram.record(submission.time.elapsed());
        }

        self.waiting.borrow_mut().release_stored(|| log.stored_end());
        if let Some(high_watermark) = high_watermark {
            self.waiting.borrow_mut().release(high_watermark);
        }
        if self.is_idle_awaited.get() && !is_busy(log) {
            self.notify_idle();
        }
    }

    /// Handles the completion of one of the log's plans: wakes the tasks that waited for it, and
    /// ends the term if the log has stopped serving.
    pub(crate) fn note_completion(&self, completed: &Completed, stats: &Stats) {
        self.release(&self.log(), completed.high_watermark, stats);
        if completed.swapped.is_some() || completed.stopped.is_some() {
            // Readers wait while compaction renames the files of their segments.
            self.loaded.notify_waiters();
        }
        if let Some(LogState::ReadOnly(cause) | LogState::Offline(cause)) = completed.stopped {
            logger::error!(partition = %self.directory.display(), %cause, "no longer serving");
            let error = self.log().append_refusal().expect("it has just stopped");
            self.end_term(error);
        }
    }

    /// The current term.
    pub(super) fn term(&self) -> Term {
        self.term.borrow().clone()
    }

    /// Ends the current term and begins the next. The offsets that are not yet reached may be
    /// assigned again, so every wait for one of them fails with `error`.
    pub(super) fn end_term(&self, error: AppendError) {
        let log = self.log();
        let high_watermark = log.cursors().high_watermark;
        let stop = Stop { high_watermark, stored_end: log.stored_end(), error };

        let ended_term = self.term.replace(Term::default());
        let was_running = ended_term.set(stop).is_ok();
        assert!(was_running, "a time ends once");
        self.waiting.borrow_mut().release_all();
    }

    fn notify_idle(&self) {
        self.is_idle_awaited.set(false);
        self.idle.notify_waiters();
    }
}

fn is_busy(log: &PartitionLog) -> bool {
    log.is_in_flight() || (log.has_staged() && log.state() == LogState::Serving)
}

/// A handle on a partition. It is cheap to clone, and is bound to its shard's thread.
#[derive(Clone)]
pub struct Partition {
    pub(crate) core: Rc<Core>,
    pub(crate) cell: Rc<PartitionCell>,
    /// A copy of the cell's number, so that finding the log causes no cache miss on the cell.
    pub(super) number: u32,
    /// Whether acknowledgements wait for the reads through this handle.
    pub(super) are_reads_awaited: bool,
    /// Whether the reader computes the checksums itself; see [`Partition::read_unchecked`].
    pub(super) are_reads_unchecked: bool,
}

impl Partition {
    pub(crate) fn new(core: Rc<Core>, cell: Rc<PartitionCell>) -> Partition {
        Partition {
            core,
            number: cell.number,
            cell,
            are_reads_awaited: false,
            are_reads_unchecked: false,
        }
    }

    /// Loads the cell and the log into the processor's caches. Call it two appends ahead.
    #[doc(hidden)]
    pub fn prefetch(&self) {
        let hot_bytes = std::mem::offset_of!(PartitionCell, submitted);
        prefetch(Rc::as_ptr(&self.cell), hot_bytes);
        self.core.logs.borrow().prefetch(self.number);
    }

    /// Call this after [`Partition::prefetch`]. It prefetches the memory that the cell and the log
    /// point to, as far as the append of a batch of `bytes` needs it.
    #[doc(hidden)]
    pub fn prefetch_tail(&self, bytes: usize) {
        prefetch(Rc::as_ptr(&self.cell.term.borrow()), 1);
        self.core.logs.borrow().prefetch_tail(self.number, bytes);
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
        self.core.logs.borrow_mut().prioritize(self.cell.number);
    }

    // This method and the next remain for programs that were written for release 0.1.0.
    #[doc(hidden)]
    pub fn append_verified(&self, batch: RecordBatch) -> Result<Appended, AppendError> {
        self.append_guarded(batch, AppendOrigin::Verified)
    }

    #[doc(hidden)]
    pub fn append_coordinated(&self, batch: RecordBatch) -> Result<Appended, AppendError> {
        self.append_guarded(batch, AppendOrigin::Coordinator)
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
        self.check_attached()?;
        let appended = self.core.in_turn(|logs| append(logs, self.cell.number))?;
        if !appended.duplicate {
            let records = appended.last_offset.0 - appended.base_offset.0 + 1;
            self.count_staged(1, bytes, records, now);
        }
        Ok(appended)
    }

    /// Fails if the engine is stopping or the log has been removed from it.
    pub(super) fn check_attached(&self) -> Result<(), AppendError> {
        if self.core.is_stopped() {
            return Err(AppendError::Offline { reason: "the server is being stopped".to_owned() });
        }
        if self.cell.is_removed() {
            return Err(self.cell.log().append_refusal().expect("a log is removed after its end"));
        }
        Ok(())
    }

    /// Counts newly staged batches, and notes the time if they are the first of their plan.
    pub(super) fn count_staged(&self, batches: u64, bytes: ByteCount, records: u64, now: Instant) {
        self.core.stats.batches.add(batches);
        self.core.stats.bytes_in.add(bytes.0);
        self.cell.meter.bytes_in.add(bytes.0);
        self.cell.meter.records_in.add(records);
        if self.cell.staged_at.get().is_none() {
            self.cell.staged_at.set(Some(now));
        }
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
        HighWatermarkWait { cell: self.cell.clone(), due, term: self.cell.term(), waker: None }
    }

    /// Waits until the high watermark is greater than `beyond`, or the partition stops serving.
    pub async fn changed(&self, beyond: Offset) {
        let awaited_offset = |log: &PartitionLog| {
            let must_wait = log.cursors().high_watermark <= beyond;
            must_wait.then_some(beyond)
        };
        self.wait_as_reader(ReadLimit::HighWatermark, awaited_offset).await;
    }

    /// Waits until the last stable offset is greater than `beyond`, or the partition stops serving.
    #[doc(hidden)]
    pub async fn changed_stable(&self, beyond: Offset) {
        // The last stable offset moves only when the high watermark does, because a marker takes
        // effect once the high watermark has passed it.
        let awaited_offset = |log: &PartitionLog| {
            let must_wait = log.last_stable() <= beyond;
            must_wait.then(|| log.cursors().high_watermark)
        };
        self.wait_as_reader(ReadLimit::HighWatermark, awaited_offset).await;
    }

    /// Waits until `awaited_offset` returns `None`. While it returns an offset, the task sleeps
    /// until `limit` has passed that offset, and then asks again. The wait also ends when the log
    /// is no longer readable, or when a replica gets a new leader or epoch.
    pub(super) async fn wait_as_reader(
        &self,
        limit: ReadLimit,
        awaited_offset: impl Fn(&PartitionLog) -> Option<Offset>,
    ) {
        let place = self.cell.waiting.borrow_mut().new_place();
        let reader = WaitingReader { cell: &self.cell, place };
        poll_fn(|context| {
            let log = reader.cell.log();
            let mut waiting = reader.cell.waiting.borrow_mut();
            if log.check_readable().is_err() || waiting.is_interrupted(place) {
                return Poll::Ready(());
            }
            let Some(beyond) = awaited_offset(&log) else { return Poll::Ready(()) };
            waiting.wake_beyond(place, limit, beyond, context.waker());
            Poll::Pending
        })
        .await;
    }

    /// The earlier name of [`Partition::wait_for_high_watermark`].
    #[doc(hidden)]
    pub fn reached(&self, due: Offset) -> HighWatermarkWait {
        self.wait_for_high_watermark(due)
    }

    /// The earlier name of [`Partition::producer_state`].
    #[doc(hidden)]
    pub fn standing(&self, producer_id: ProducerId) -> Option<ProducerState> {
        self.producer_state(producer_id)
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
        self.cell.opened_end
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
        self.core.check_first_dirty(&self.cell, now());
    }

    /// Applies new settings from now on.
    pub fn reconfigure(&self, config: LogConfig) {
        // This may need a plan: a change to the device mode syncs the records that were written in
        // the page-cache mode.
        self.core.change(&self.cell, |log| log.reconfigure(config));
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
        self.core.report_log_start(&self.cell);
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
        self.core.drained(&self.cell).await;
        // Responses in progress continue from the file, so the write cache is written out. On a
        // full disk this fails, and so do those responses.
        let _ =
            self.core.blocking(self.cell.number, |disk| self.cell.log_mut().write_out_now(disk));

        let plan = self.cell.log_mut().retire(renamed);
        self.cell.waiting.borrow_mut().release_all();
        let renaming = self.core.run(plan);

        let partition = self.clone();
        let (sender, receiver) = oneshot::channel();
        supervision::spawn(async move {
            let finished = renaming.await;
            let result = finished.result;
            partition.cell.log_mut().complete(finished, now());
            partition.core.forget(&partition.cell);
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
}

/// A guard for a reader's place in [`Waiting`]. It frees the place however the wait ends.
struct WaitingReader<'a> {
    cell: &'a PartitionCell,
    place: u64,
}

impl Drop for WaitingReader<'_> {
    fn drop(&mut self) {
        self.cell.waiting.borrow_mut().forget(self.place);
    }
}

/// The acknowledgement of an append; see [`Partition::wait_for_high_watermark`].
pub struct HighWatermarkWait {
    pub(super) cell: Rc<PartitionCell>,
    pub(super) due: Offset,
    /// The term in which the batch was appended.
    pub(super) term: Term,
    /// The waker that is registered in [`Waiting`], if there is one.
    waker: Option<Waker>,
}

impl HighWatermarkWait {
    /// The outcome, if it is decided.
    pub fn outcome(&self) -> Option<Result<(), AppendError>> {
        let log = self.cell.log();
        if let Some(stop) = self.term.get() {
            let was_reached = self.due <= stop.high_watermark;
            return Some(if was_reached { Ok(()) } else { Err(stop.error.clone()) });
        }
        if self.due <= log.cursors().high_watermark {
            return Some(Ok(()));
        }
        log.append_refusal().map(Err)
    }
}

impl Drop for HighWatermarkWait {
    fn drop(&mut self) {
        if let Some(waker) = &self.waker {
            self.cell.waiting.borrow_mut().forget_ack(self.due, waker);
        }
    }
}

impl Future for HighWatermarkWait {
    type Output = Result<(), AppendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(outcome) = self.outcome() {
            self.waker = None;
            return Poll::Ready(outcome);
        }

        let waker = context.waker();
        let is_registered = self.waker.as_ref().is_some_and(|earlier| earlier.will_wake(waker));
        if !is_registered {
            // The earlier waker would stay queued for as long as the high watermark stands still.
            if let Some(earlier) = self.waker.replace(waker.clone()) {
                self.cell.waiting.borrow_mut().forget_ack(self.due, &earlier);
            }
            self.cell.waiting.borrow_mut().for_ack(self.due, waker);
        }
        Poll::Pending
    }
}
