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
use crate::shard::losses::Unsynced;
use crate::shard::reader::Trust;
use crate::shard::runtime;
use crate::shard::shared_logs::{Changing, SharedLogs};
use crate::shard::slice::Pinned;
use crate::shard::stats::{Meter, Stats};
use crate::shard::truncation::Cuts;
use crate::shard::waiting::Waiting;
use crate::sys::prefetch::prefetch;
use crate::units::{ByteCount, LeaderEpoch, Offset, Position, ProducerId, TopicId};

/// How the log stopped serving: what had been reached by then, and the reason.
pub(super) struct Stop {
    high_watermark: Offset,
    pub stored_end: Offset,
    pub error: AppendError,
}

/// A time of serving, with its end when it is over. Offsets beyond what was reached by then may be
/// given again after a resume, so acknowledgements belong to one of these times.
pub(super) type Term = Rc<OnceCell<Stop>>;

/// A partition and what waits on it. Borrowed for moments only, never across a wait.
/// The fields that an append uses come first, to share cache lines.
#[repr(C)]
pub struct PartitionCell {
    /// The number of the log in its shard.
    pub number: u32,
    is_idle_awaited: Cell<bool>,
    logs: Rc<SharedLogs>,
    removed: OnceCell<Box<RefCell<PartitionLog>>>,
    /// The time of serving that is not over yet.
    term: RefCell<Term>,
    /// When the oldest staged batch of the next plan was appended.
    staged_at: Cell<Option<Instant>>,
    /// The partition's traffic counters.
    pub meter: Meter,
    /// When the append plan in flight was submitted, and whether it ends in a sync.
    submitted: Cell<Option<(Instant, bool)>>,
    pub(crate) waiting: RefCell<Waiting>,

    /// The directory that holds the partition's files.
    pub directory: Arc<Path>,
    /// Where the log ended when the shard got it.
    opened_end: Offset,
    /// While it is read-only: when it may be tried again whether there is space.
    pub(crate) resume_not_before: Cell<Option<Instant>>,
    /// Whether the plan that makes its files is in flight. `loaded` is told when that is over.
    pub(super) is_being_created: Cell<bool>,
    /// Whether a coordinator appends to it.
    pub(crate) is_coordinators: Cell<bool>,
    /// The segment whose blocks are allocated in advance, and up to where.
    pub(crate) headroom: Cell<Option<(Offset, Position)>>,
    /// Whether a round over it has failed for good: it is left alone until the next start.
    pub(crate) is_uncleanable: Cell<bool>,
    /// What a failed sync may have taken.
    pub(crate) unsynced: OnceCell<Arc<Unsynced>>,
    /// The first offset of a replica that is known to be damaged or missing.
    pub(super) damaged_from: Cell<Option<Offset>>,
    /// Whether the log has been told that one of its indexes is wrong.
    pub(crate) has_wrong_index: Cell<bool>,
    /// What readers get without a check.
    pub(super) trust: RefCell<Trust>,
    /// Told when a load of a sealed segment's index is over.
    pub(crate) loaded: Notify,
    /// Held while a transaction index is being confirmed.
    pub(crate) confirming: Arc<Mutex<()>>,
    pub(super) cuts: Cuts,
    /// Told when no plan of the append lane is in flight and nothing is staged.
    idle: Notify,
    /// Files that an answer still needs.
    pub(crate) pins: RefCell<rustc_hash::FxHashMap<FileId, Pinned>>,
}

impl PartitionCell {
    pub(crate) fn new(number: u32, logs: Rc<SharedLogs>, directory: Arc<Path>) -> PartitionCell {
        let opened_end = logs.borrow().log(number).cursors().next;
        PartitionCell {
            opened_end,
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
            is_coordinators: Cell::new(false),
            headroom: Cell::new(None),
            is_uncleanable: Cell::new(false),
            unsynced: OnceCell::new(),
            damaged_from: Cell::new(None),
            trust: RefCell::default(),
            loaded: Notify::new(),
            confirming: Arc::default(),
            cuts: Cuts::default(),
            term: RefCell::default(),
            idle: Notify::new(),
            is_idle_awaited: Cell::new(false),
            pins: RefCell::default(),
        }
    }

    /// The log. All logs of the shard are borrowed meanwhile.
    pub fn log(&self) -> Ref<'_, PartitionLog> {
        match self.removed.get() {
            Some(log) => log.borrow(),
            None => Ref::map(self.logs.borrow(), |logs| logs.log(self.number)),
        }
    }

    /// Borrows the log for a change that stages nothing. Other changes use [`Core::change`].
    pub fn log_mut(&self) -> Changing<'_, PartitionLog> {
        match self.removed.get() {
            Some(log) => Changing::removed(log),
            None => self.logs.log_mut(self.number),
        }
    }

    /// The log has left the shard's; handles that remain still learn how it ended.
    pub(crate) fn keep_removed(&self, log: PartitionLog) {
        assert!(self.removed.set(Box::new(RefCell::new(log))).is_ok(), "a log is removed once");
    }

    /// Whether the log has left the shard.
    pub fn is_removed(&self) -> bool {
        self.removed.get().is_some()
    }

    /// Whether something is staged or in flight in the lanes that change files.
    pub(crate) fn is_busy(&self) -> bool {
        is_busy(&self.log())
    }

    /// Waits until a completion leaves the partition not busy.
    pub(crate) async fn until_idle(&self) {
        self.is_idle_awaited.set(true);
        self.idle.notified().await;
    }

    /// The staged batches were planned; `syncs` if their plan has a sync.
    pub(crate) fn planned(&self, submitted: Instant, syncs: bool, stats: &Stats) {
        self.submitted.set(Some((submitted, syncs || self.log().is_journaled())));
        if let Some(staged) = self.staged_at.take() {
            stats.wait_for_turn.record(submitted - staged);
        }
        stats.plans.add(1);
    }

    /// A journal record with batches of the log has completed. If they had no plan, their wait is
    /// counted only now, which saves a visit. Later batches count from the record's submission.
    pub(crate) fn recorded(&self, log: &PartitionLog, submitted: Option<Instant>, stats: &Stats) {
        let Some(submitted) = submitted.filter(|_| self.submitted.get().is_none()) else { return };
        if let Some(staged) = self.staged_at.replace(log.has_staged().then_some(submitted)) {
            stats.wait_for_turn.record(submitted - staged);
        }
    }

    /// Wakes whoever waited for a plan or a record of the log. `high_watermark` is set if it moved.
    pub(crate) fn release(
        &self,
        log: &PartitionLog,
        high_watermark: Option<Offset>,
        stats: &Stats,
    ) {
        if !log.is_planned()
            && let Some((started, syncs)) = self.submitted.take()
        {
            let stage = if syncs { &stats.sync } else { &stats.write };
            stage.record(started.elapsed());
        }
        self.waiting.borrow_mut().release_stored(|| log.stored_end());
        if let Some(end) = high_watermark {
            self.waiting.borrow_mut().release(end);
        }
        if self.is_idle_awaited.get() && !is_busy(log) {
            self.told_idle();
        }
    }

    /// A plan of the log is over.
    pub(crate) fn moved(&self, completed: &Completed, stats: &Stats) {
        self.release(&self.log(), completed.high_watermark, stats);
        if completed.swapped.is_some() || completed.stopped.is_some() {
            // They wait until the segments have their names again.
            self.loaded.notify_waiters();
        }
        if let Some(LogState::ReadOnly(cause) | LogState::Offline(cause)) = completed.stopped {
            logger::error!(partition = %self.directory.display(), %cause, "no longer serving");
            let error = self.log().append_refusal().expect("it has just stopped");
            self.end_term(error);
        }
    }

    /// The time of serving that is not over yet.
    pub(super) fn term(&self) -> Term {
        self.term.borrow().clone()
    }

    /// The offsets that are not reached now may be given again: whoever waits for one gets `error`.
    pub(super) fn end_term(&self, error: AppendError) {
        let log = self.log();
        let high_watermark = log.cursors().high_watermark;
        let stored_end = log.stored_end();
        let over = std::mem::take(&mut *self.term.borrow_mut());
        assert!(over.set(Stop { high_watermark, stored_end, error }).is_ok(), "a time ends once");
        self.waiting.borrow_mut().release_all();
    }

    fn told_idle(&self) {
        self.is_idle_awaited.set(false);
        self.idle.notify_waiters();
    }
}

fn is_busy(log: &PartitionLog) -> bool {
    log.is_in_flight() || (log.has_staged() && log.state() == LogState::Serving)
}

/// A handle on a partition; cheap to clone, bound to its shard's thread.
#[derive(Clone)]
pub struct Partition {
    pub(crate) core: Rc<Core>,
    pub(crate) cell: Rc<PartitionCell>,
    /// The cell's number, by which the log is found without a cache miss for the cell.
    pub(super) number: u32,
}

impl Partition {
    pub(crate) fn new(core: Rc<Core>, cell: Rc<PartitionCell>) -> Partition {
        Partition { core, number: cell.number, cell }
    }

    /// Prepares the processor's caches for an append that comes after the next one.
    #[doc(hidden)]
    pub fn prefetch(&self) {
        prefetch(Rc::as_ptr(&self.cell), std::mem::offset_of!(PartitionCell, submitted));
        self.core.logs.borrow().prefetch(self.number);
    }

    /// Prefetches what the memory of [`Partition::prefetch`] points to, for a batch of this size.
    #[doc(hidden)]
    pub fn prefetch_tail(&self, bytes: usize) {
        prefetch(Rc::as_ptr(&self.cell.term.borrow()), 1);
        self.core.logs.borrow().prefetch_tail(self.number, bytes);
    }

    /// Appends a batch: offsets are assigned now, the bytes are written at the end of this turn.
    /// [`Partition::wait_for_high_watermark`] with the returned `due` is the acknowledgement.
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

    /// Lets the partition's appends pass those of producers when the shard is short of space.
    pub(crate) fn prioritize(&self) {
        self.core.logs.borrow_mut().prioritize(self.cell.number);
    }

    // These two are names of release 0.1.0.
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

    fn append_with(
        &self,
        bytes: ByteCount,
        now: Instant,
        append: impl FnOnce(&mut Logs, u32) -> Result<Appended, AppendError>,
    ) -> Result<Appended, AppendError> {
        self.check_attached()?;
        let appended = self.core.in_turn(|logs| append(logs, self.cell.number))?;
        if !appended.duplicate {
            self.count_staged(1, bytes, appended.last_offset.0 - appended.base_offset.0 + 1, now);
        }
        Ok(appended)
    }

    /// Fails when the shard no longer plans for this log.
    pub(super) fn check_attached(&self) -> Result<(), AppendError> {
        if self.core.is_stopped() {
            return Err(AppendError::Offline { reason: "the server is being stopped".to_owned() });
        }
        if self.cell.is_removed() {
            return Err(self.cell.log().append_refusal().expect("a log is removed after its end"));
        }
        Ok(())
    }

    pub(super) fn count_staged(&self, batches: u64, bytes: ByteCount, records: u64, now: Instant) {
        self.core.stats.batches.add(batches);
        self.core.stats.bytes_in.add(bytes.0);
        self.cell.meter.bytes_in.add(bytes.0);
        self.cell.meter.records_in.add(records);
        if self.cell.staged_at.get().is_none() {
            self.cell.staged_at.set(Some(now));
        }
    }

    /// Waits until the high watermark is `due` or more: the batch that ends there is as durable as
    /// the partition's mode promises, and visible. To be called when the batch was appended, even
    /// if it is awaited later: should the partition stop serving and resume in between, the offset
    /// may belong to another batch by then.
    ///
    /// # Errors
    /// The future's [`AppendError`] when the partition stopped serving before that.
    pub fn wait_for_high_watermark(&self, due: Offset) -> HighWatermarkWait {
        HighWatermarkWait { cell: self.cell.clone(), due, term: self.cell.term(), waker: None }
    }

    /// Waits until the high watermark is beyond `offset`, or the partition stops serving.
    pub async fn changed(&self, beyond: Offset) {
        let awaited =
            |log: &PartitionLog| (log.cursors().high_watermark <= beyond).then_some(beyond);
        self.wait_as_reader(ReadLimit::HighWatermark, awaited).await;
    }

    /// Waits until the last stable offset is beyond `offset`, or the partition stops serving.
    #[doc(hidden)]
    pub async fn changed_stable(&self, beyond: Offset) {
        // It only ever moves with the high watermark: a marker counts when that has passed it.
        self.wait_as_reader(ReadLimit::HighWatermark, |log| {
            (log.last_stable() <= beyond).then(|| log.cursors().high_watermark)
        })
        .await;
    }

    /// Waits for as long as `awaited` names an offset that the limit has yet to pass. In a replica
    /// the wait also ends with a new leader or epoch.
    pub(super) async fn wait_as_reader(
        &self,
        limit: ReadLimit,
        awaited: impl Fn(&PartitionLog) -> Option<Offset>,
    ) {
        let place = self.cell.waiting.borrow_mut().place();
        let waits = Waits { cell: &self.cell, place };
        poll_fn(|context| {
            let log = waits.cell.log();
            let mut waiting = waits.cell.waiting.borrow_mut();
            let goes_on = log.check_readable().is_ok() && !waiting.is_interrupted(place);
            let Some(beyond) = awaited(&log).filter(|_| goes_on) else { return Poll::Ready(()) };
            waiting.for_more(place, limit, beyond, context.waker());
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

    /// Where a producer stands; `None` when the partition doesn't know it.
    #[doc(hidden)]
    pub fn producer_state(&self, producer_id: ProducerId) -> Option<ProducerState> {
        self.cell.log().producers().producer_state(producer_id)
    }

    /// The producers that the partition knows, as a snapshot would list them.
    #[doc(hidden)]
    pub fn producers(&self) -> Vec<ProducerEntry> {
        self.cell.log().producers().entries()
    }

    /// Where readers of committed records stop.
    #[doc(hidden)]
    pub fn last_stable(&self) -> Offset {
        self.cell.log().last_stable()
    }

    /// Where the log ended when it was opened.
    #[doc(hidden)]
    pub fn opened_end(&self) -> Offset {
        self.cell.opened_end
    }

    /// Where the partition's offsets stand.
    pub fn cursors(&self) -> Cursors {
        self.cell.log().cursors()
    }

    /// Whether it serves, and why not.
    pub fn state(&self) -> LogState {
        self.cell.log().state()
    }

    /// Whether a sync that gives the journal its space back is wanted or in flight.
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

    /// Bytes of all `.log` files.
    pub fn size(&self) -> ByteCount {
        self.cell.log().size()
    }

    /// The epoch that batches are stamped with.
    #[doc(hidden)]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.cell.log().leader_epoch()
    }

    /// The settings.
    pub fn config(&self) -> LogConfig {
        self.cell.log().config().clone()
    }

    /// First offset that no cleaning has gone over, if one has gone over any.
    #[doc(hidden)]
    pub fn first_dirty(&self) -> Option<Offset> {
        self.cell.log().first_dirty()
    }

    /// Takes what `cleaner-offset-checkpoint` says.
    #[doc(hidden)]
    pub fn set_first_dirty(&self, first_dirty: Option<Offset>) {
        self.cell.log_mut().set_first_dirty(first_dirty);
        self.core.check_first_dirty(&self.cell, now());
    }

    /// New settings from now on.
    pub fn reconfigure(&self, config: LogConfig) {
        // What was written in the page-cache mode is synced as soon as the device mode goes.
        self.core.change(&self.cell, |log| log.reconfigure(config));
    }

    /// The partition gets its leader: batches carry `epoch` from now on.
    #[doc(hidden)]
    pub fn become_leader(&self, epoch: LeaderEpoch) {
        self.cell.log_mut().become_leader(epoch, now());
    }

    /// Kafka's answer to OffsetForLeaderEpoch: the epoch found, and where it ends.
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

    /// Records below `to` are no longer readable; whole segments go with the next retention pass.
    ///
    /// # Errors
    /// [`AdvanceError`] beyond the high watermark.
    pub fn advance_log_start(&self, to: Offset) -> Result<(), AdvanceError> {
        self.cell.log_mut().advance_log_start(to)
    }

    /// The topic is deleted: the directory takes Kafka's `-delete` name, waiters are told. The
    /// files are removed later, by whoever sweeps such directories. Once begun it is carried out,
    /// even if whoever wants it gives up.
    ///
    /// # Errors
    /// [`EngineError::Disk`] when the renaming fails.
    pub async fn retire(&self, renamed: Place) -> Result<(), EngineError> {
        self.resign();
        self.core.drained(&self.cell).await;
        // Answers that are under way go on from the file. On a full disk they fail instead.
        let _ =
            self.core.blocking(self.cell.number, |disk| self.cell.log_mut().write_out_now(disk));
        let plan = self.cell.log_mut().retire(renamed);
        self.cell.waiting.borrow_mut().release_all();
        let running = self.core.run(plan);
        let partition = self.clone();
        let (outcome, retired) = oneshot::channel();
        runtime::spawn(async move {
            let finished = running.await;
            let result = finished.result;
            partition.cell.log_mut().complete(finished, now());
            partition.core.forget(&partition.cell);
            partition.cell.told_idle();
            // Whoever waited may have given up.
            let _ = outcome.send(result);
        });
        let result = retired.await.expect("the task lives as long as its runtime");
        result.map_err(|failure| self.disk_error(failure.error))
    }

    fn disk_error(&self, error: DiskError) -> EngineError {
        EngineError::Disk { directory: self.cell.directory.to_path_buf(), error }
    }
}

/// A place among those that wait for more; given up when the wait ends, however it does.
struct Waits<'a> {
    cell: &'a PartitionCell,
    place: u64,
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        self.cell.waiting.borrow_mut().forget(self.place);
    }
}

/// The acknowledgement of an append; see [`Partition::wait_for_high_watermark`].
pub struct HighWatermarkWait {
    pub(super) cell: Rc<PartitionCell>,
    pub(super) due: Offset,
    /// When the batch was appended.
    pub(super) term: Term,
    /// Who is woken already when it is due.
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
        match self.outcome() {
            Some(outcome) => {
                self.waker = None;
                Poll::Ready(outcome)
            }
            None => {
                let known = self.waker.as_ref().is_some_and(|it| it.will_wake(context.waker()));
                if !known {
                    self.cell.waiting.borrow_mut().for_ack(self.due, context.waker());
                    self.waker = Some(context.waker().clone());
                }
                Poll::Pending
            }
        }
    }
}
