//! The shard's state for one partition, its *cell*.

use std::cell::{Cell, OnceCell, Ref, RefCell, RefMut};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::cuts::Cuts;
use super::shared_logs::{Changing, SharedLogs};
use super::wait_queues::Waiting;
use crate::log::{AppendError, Completed, LogState, PartitionLog};
use crate::logger;
use crate::shard::directory::Unsynced;
use crate::shard::plans::Pins;
use crate::shard::reading::ReadState;
use crate::shard::runtime::Stats;
use crate::shard::runtime::stats::Meter;
use crate::shard::upkeep::UpkeepState;
use crate::sys::prefetch::prefetch;
use crate::units::{ByteCount, Offset};

/// The end of a [`Term`]: the offsets that the log had reached by then, and the reason.
pub(super) struct Stop {
    pub(super) high_watermark: Offset,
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
    pub(super) waiting: RefCell<Waiting>,

    /// The directory that holds the partition's files.
    pub directory: Arc<Path>,
    /// The end of the log at the time when the shard got it.
    opened_end: Offset,
    /// The log start that the host knows of.
    pub(super) reported_start: Cell<Offset>,
    /// Whether the plan that creates the log's files is in flight.
    is_being_created: Cell<bool>,
    /// Whether compaction has failed permanently. The cleaner skips the log until the next start.
    is_uncleanable: Cell<bool>,
    /// The records that may be lost because a sync has failed.
    pub(super) unsynced: OnceCell<Arc<Unsynced>>,
    /// The first offset of a replica that is known to be damaged or missing.
    pub(super) damaged_from: Cell<Option<Offset>>,
    /// Notified when the load or check of a sealed segment's index ends, when compaction has
    /// swapped segments, when the log stops, and when its creation ends.
    pub(super) loaded: Notify,
    /// The state of the partition's truncations.
    pub(super) cuts: Cuts,
    /// Notified when the partition is no longer [busy](PartitionCell::is_busy).
    idle: Notify,

    // These fields belong to higher folders, and only those can look into them.
    pub(crate) pins: Pins,
    pub(crate) reading: ReadState,
    pub(crate) upkeep: UpkeepState,
}

impl PartitionCell {
    pub(super) fn new(number: u32, logs: Rc<SharedLogs>, directory: Arc<Path>) -> PartitionCell {
        let opened_end = logs.borrow().log(number).cursors().next;
        let log_start = logs.borrow().log(number).cursors().log_start;
        let written_end = logs.borrow().log(number).written_end();
        PartitionCell {
            opened_end,
            reported_start: Cell::new(log_start),
            number,
            directory,
            logs,
            removed: OnceCell::new(),
            waiting: RefCell::default(),
            meter: Meter::default(),
            staged_at: Cell::new(None),
            submitted: Cell::new(None),
            is_being_created: Cell::new(false),
            is_uncleanable: Cell::new(false),
            unsynced: OnceCell::new(),
            damaged_from: Cell::new(None),
            loaded: Notify::new(),
            cuts: Cuts::default(),
            term: RefCell::default(),
            idle: Notify::new(),
            is_idle_awaited: Cell::new(false),
            pins: Pins::default(),
            reading: ReadState::new(written_end),
            upkeep: UpkeepState::default(),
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

    /// Borrows the log for a change that stages nothing. Other changes use `PlanRunner::change`.
    pub fn log_mut(&self) -> Changing<'_, PartitionLog> {
        match self.removed.get() {
            Some(log) => Changing::removed(log),
            None => self.logs.log_mut(self.number),
        }
    }

    /// The producers and readers that wait for an offset.
    pub(crate) fn waiting(&self) -> RefMut<'_, Waiting> {
        self.waiting.borrow_mut()
    }

    pub(crate) fn opened_end(&self) -> Offset {
        self.opened_end
    }

    pub(crate) fn damaged_from(&self) -> Option<Offset> {
        self.damaged_from.get()
    }

    /// Whether damage has been found in this replica, so that every read fails.
    pub(crate) fn refuses_reads(&self) -> bool {
        self.damaged_from().is_some()
    }

    pub(crate) fn unsynced(&self) -> Option<Arc<Unsynced>> {
        self.unsynced.get().cloned()
    }

    /// Waits for the next event that the field `loaded` lists.
    pub(crate) fn until_loaded(&self) -> Notified<'_> {
        self.loaded.notified()
    }

    pub(crate) fn notify_loaded(&self) {
        self.loaded.notify_waiters();
    }

    pub(crate) fn is_being_created(&self) -> bool {
        self.is_being_created.get()
    }

    pub(crate) fn set_being_created(&self, is_being_created: bool) {
        self.is_being_created.set(is_being_created);
    }

    pub(crate) fn is_uncleanable(&self) -> bool {
        self.is_uncleanable.get()
    }

    pub(crate) fn set_uncleanable(&self, is_uncleanable: bool) {
        self.is_uncleanable.set(is_uncleanable);
    }

    /// Loads the fields that an append uses into the processor's caches.
    pub(crate) fn prefetch(self: &Rc<Self>) {
        prefetch(Rc::as_ptr(self), std::mem::offset_of!(PartitionCell, submitted));
    }

    pub(crate) fn prefetch_term(&self) {
        prefetch(Rc::as_ptr(&self.term.borrow()), 1);
    }

    /// Counts newly staged batches, and notes the time if they are the first of their plan.
    pub(crate) fn note_staged(&self, bytes: ByteCount, records: u64, now: Instant) {
        self.meter.bytes_in.add(bytes.0);
        self.meter.records_in.add(records);
        if self.staged_at.get().is_none() {
            self.staged_at.set(Some(now));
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
    pub(crate) fn end_term(&self, error: AppendError) {
        let log = self.log();
        let high_watermark = log.cursors().high_watermark;
        let stop = Stop { high_watermark, stored_end: log.stored_end(), error };

        let ended_term = self.term.replace(Term::default());
        let was_running = ended_term.set(stop).is_ok();
        assert!(was_running, "a time ends once");
        self.waiting.borrow_mut().release_all();
    }

    pub(crate) fn notify_idle(&self) {
        self.is_idle_awaited.set(false);
        self.idle.notify_waiters();
    }
}

fn is_busy(log: &PartitionLog) -> bool {
    log.is_in_flight() || (log.has_staged() && log.state() == LogState::Serving)
}
