//! All logs of a shard, with the commit journal and the write cache that they share.
//!
//! The shard works in *turns*, the iterations of its event loop. Appends during a turn only stage
//! their batches in memory. [`Logs::end`] then makes one journal record for all small appends, and
//! one *plan* (a list of file operations) for each log that needs its own. [`Logs::complete`] takes
//! their results.
//!
//! A log with staged batches waits in one of three lists:
//!
//! ```text
//! append -> queue (small, a producer's) --end, if there is space--> record --> complete
//!       \-> dirty (all others) --end--> plan or record ---------------------> complete
//!             ^                    \--> after_record (no record can begin)
//!             \-------------------------/ when a record completes
//! ```
//!
//! The engine, the crash simulation and the harness all drive this type. A turn visits only the
//! logs on these lists, so a log that is missing from its list is never written or acknowledged.

pub mod journal;

mod aborts;
mod access;
mod append_queue;
mod completion;
mod postponement;
mod size_limits;
mod sync_queues;
mod sync_scheduler;
mod table;
mod throttle;
mod tick;
mod truncation;
mod unsynced;
mod usage;
mod write_behind;

use std::collections::{BTreeSet, VecDeque};
use std::mem::take;

use self::journal::{Journal, PlanDecision};
use self::table::{Entries, Entry, Listed};
use self::throttle::Admission;
use crate::disk::Plan;
use crate::format::batch::RecordBatch;
use crate::log::appends::as_follower::ReplicateError;
use crate::log::appends::staging::Appended;
use crate::log::error::AppendError;
use crate::log::partition::PartitionLog;
use crate::log::producers::AppendOrigin;
use crate::units::{ByteCount, Offset, Timestamp};

pub use self::completion::Moved;
pub(crate) use self::size_limits::SpaceClaim;
pub use self::size_limits::expected_segment_bytes;
pub use self::sync_scheduler::SyncPolicy;
pub use self::table::{DroppedSummary, Summary};
pub use self::usage::Usage;
pub use self::write_behind::CacheStats;

/// The logs of one shard, and the commit journal that they share. A log is identified by its
/// [number](PartitionLog::number).
#[derive(Debug, Default)]
pub struct Logs {
    entries: Entries,
    journal: Option<Journal>,
    /// Logs whose producers' batches wait for a journal record, in the order of their arrival.
    queue: VecDeque<u32>,
    /// Logs that are planned at the end of this turn.
    dirty: Vec<u32>,
    /// Logs that are planned when a journal record in flight has completed.
    after_record: Vec<u32>,
    /// Logs whose failed append is still in the journal. The next record must cancel that append
    /// with an abort entry.
    aborts: Vec<u32>,
    /// Plans that no append waits for. They are submitted at the end of this turn.
    housekeeping_plans: Vec<Plan>,
    /// Whether [`Logs::end`] may have something to do.
    is_end_due: bool,
    /// See [`Logs::stop_planning_appends`].
    has_stopped_appends: bool,
    scheduler: sync_scheduler::SyncScheduler,
    backlog: unsynced::Backlog,
    throttle: throttle::Throttle,
    /// The sum of all [`Entry::usage`].
    usage: Usage,
    /// See [`Logs::take_forgotten_producers`].
    forgotten_producers: Option<usage::ForgottenProducers>,
    /// The sum of the claims in [`Entry::size`].
    space_claim: SpaceClaim,
    /// The logs that had a whole segment beyond their size limit when a timer last visited them.
    oversized: BTreeSet<u32>,
    /// See [`Logs::set_free_space`].
    free_space: Option<ByteCount>,
    /// The write cache, if the shard has one.
    write_behind: Option<write_behind::WriteBehind>,
    /// The logs that have work at a later time, as pairs of that time and the log's number.
    alarms: BTreeSet<(Timestamp, u32)>,
    /// The logs whose cleanup policy was to compact when a timer last visited them.
    compacted: BTreeSet<u32>,
    /// See [`Logs::cached`].
    cached_logs: u64,
    /// See [`Logs::space_waits`].
    space_waits: u64,
    /// Whether the first log in `queue` waits for space.
    is_waiting_for_space: bool,
    appended: Inflow,
}

/// The appends to all logs of a shard since its start.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Inflow {
    pub count: u64,
    pub bytes: u64,
}

impl Logs {
    /// Creates an empty set of logs. Without a journal, every plan of the device mode syncs its
    /// own file.
    pub fn new(journal: Option<Journal>) -> Logs {
        Logs { journal, ..Logs::default() }
    }

    /// Assigns offsets to a batch and stages it. Its I/O starts at the end of this turn or a later
    /// one.
    ///
    /// # Errors
    /// As [`PartitionLog::append`].
    pub fn append(
        &mut self,
        number: u32,
        batch: RecordBatch,
        origin: AppendOrigin,
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        self.stage_with(number, now, |log| log.append(batch, origin, now))
    }

    /// Like [`PartitionLog::append_replicated`], but also copies the batches to the write cache and
    /// lists the log for planning at the end of this turn.
    ///
    /// # Errors
    /// [`ReplicateError`].
    pub fn append_replicated(
        &mut self,
        number: u32,
        batches: Vec<RecordBatch>,
        now: Timestamp,
    ) -> Result<Offset, ReplicateError> {
        let end = self.log(number).check_replicated(&batches)?;
        for batch in batches {
            self.stage_with(number, now, |log| log.stage_replicated(batch, now));
        }
        Ok(end)
    }

    /// Runs an operation other than an append that may give a log something to write, such as a
    /// transaction marker, a retention pass or new settings.
    pub fn change<T>(&mut self, number: u32, change: impl FnOnce(&mut PartitionLog) -> T) -> T {
        let entry = self.entries.expect_mut(number);
        entry.follow_free_space(self.free_space);
        let log = &mut entry.log;
        let bytes_before = log.staged_bytes();
        let outcome = change(log);
        if log.has_staged() {
            let bytes = log.staged_bytes().0.saturating_sub(bytes_before.0);
            self.appended.count += u64::from(bytes > 0);
            self.appended.bytes += bytes;
            self.list_for_planning(number);
        }
        outcome
    }

    /// Whether the caller has to call [`Logs::end`] in this turn.
    pub fn wants_end(&self) -> bool {
        self.is_end_due
    }

    /// Whether the end of this turn would write a record, and no other append waits for that end.
    pub(crate) fn is_only_record_due(&self) -> bool {
        let can_begin = self.journal.as_ref().is_some_and(|journal| !journal.is_busy());
        can_begin && !self.queue.is_empty() && self.dirty.is_empty() && !self.is_waiting_for_space
    }

    /// Sets the most records in flight. A greater depth takes effect at the next completion.
    pub(crate) fn limit_records(&mut self, depth: usize) {
        if let Some(journal) = &mut self.journal {
            journal.set_depth(depth);
        }
    }

    /// Sets the largest append that the journal takes from now on.
    pub(crate) fn limit_journaled_bytes(&mut self, bytes: ByteCount) {
        if let Some(journal) = &mut self.journal {
            journal.set_plan_bytes_max(bytes);
        }
    }

    pub(crate) fn appended(&self) -> Inflow {
        self.appended
    }

    /// Ends the turn and fills `plans` in the order of submission: first the journal record, which
    /// most acknowledgements wait for, then the appends, then background work.
    pub fn end(&mut self, now: Timestamp, plans: &mut Vec<Plan>) {
        assert!(plans.is_empty(), "those of the turn before were submitted");
        self.add_abort_entries();

        self.cached_logs = 0;
        if !self.has_stopped_appends {
            self.plan_dirty(now, plans);
            self.plan_queued(now, plans);
        }
        let mut is_next_record_due = false;
        if let Some(journal) = &mut self.journal
            && let Some(record) = journal.seal()
        {
            plans.insert(0, record);
            is_next_record_due = !self.queue.is_empty() && !journal.is_busy();
        }

        self.start_due_syncs(now);
        plans.append(&mut self.housekeeping_plans);
        self.is_end_due = is_next_record_due;
    }

    /// Plans no further append. The logs cannot be closed afterwards, only recovered.
    pub(crate) fn stop_planning_appends(&mut self) {
        self.has_stopped_appends = true;
    }

    /// Puts a log into the journal's queue or into `dirty`, so that [`Logs::end`] plans it.
    fn list_for_planning(&mut self, number: u32) {
        let entry = self.entries.expect_mut(number);
        let journal = self.journal.as_ref().filter(|journal| journal.takes(&entry.log));
        // A log that has to wait for its append in flight is listed again when that completes.
        if (entry.log.is_planned() && journal.is_none()) || entry.listed == Listed::Dirty {
            return;
        }

        let may_wait = !entry.has_priority && !entry.log.active.has_staged_marker;
        if may_wait && let Some(journal) = journal {
            if entry.listed != Listed::Queued {
                entry.listed = Listed::Queued;
                self.queue.push_back(number);
                self.is_end_due |= !journal.is_busy();
            }
            return;
        }

        entry.listed = Listed::Dirty;
        self.dirty.push(number);
        self.is_end_due = true;
    }

    fn plan_dirty(&mut self, now: Timestamp, plans: &mut Vec<Plan>) {
        let mut dirty = take(&mut self.dirty);
        for number in dirty.drain(..) {
            let Some(entry) = self.entries.get(number) else { continue };
            if self.throttle.admit(&entry.log, now) == Admission::Throttled {
                continue;
            }
            if !self.try_plan(number, now, plans) {
                self.after_record.push(number);
            }
        }
        // The next turn reuses the allocation.
        self.dirty = dirty;
    }

    /// Puts a log's staged batches into the journal's next record or into a plan. Returns `false`
    /// if the batches have to wait for a later record.
    fn try_plan(&mut self, number: u32, now: Timestamp, plans: &mut Vec<Plan>) -> bool {
        if self.log(number).active.needs_steps() {
            // Markers are not in the write cache yet, and neither are batches that found it full.
            self.cache_staged(number, now);
        }

        let entry = self.entries.expect_mut(number);
        let may_write_behind = self.write_behind.as_ref().is_some_and(|cache| cache.admits(entry));
        let decision = match &mut self.journal {
            Some(journal) => journal.plan(&mut entry.log, may_write_behind, now),
            None => entry.log.plan(now).map_or(PlanDecision::Nothing, PlanDecision::Plan),
        };
        match decision {
            PlanDecision::Plan(plan) => plans.push(plan),
            PlanDecision::Later => return false,
            PlanDecision::Cached => {
                if let Some(cache) = &mut self.write_behind {
                    cache.recount(entry);
                }
                self.cached_logs += 1;
            }
            PlanDecision::Nothing => {}
        }
        entry.listed = Listed::No;
        true
    }
}
