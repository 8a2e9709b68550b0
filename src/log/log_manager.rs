//! All logs of a shard, with the commit journal and the write cache that they share.
//!
//! The shard works in *turns*, the iterations of its event loop. Appends during a turn only stage
//! their batches. [`Logs::end`] then makes one journal record for all small appends and one plan
//! for each log that needs its own, and [`Logs::complete`] takes their results.
//!
//! ```text
//! append   -> dirty --end--> plan ------------------> complete -> dirty, if more is staged
//!               ^       \--> later (a record is in flight)   \--> aborts, if it failed
//!               \--------------/ when that record completes
//! ```
//!
//! The engine, the crash simulation and the harness all drive this type. A turn visits only the
//! logs on these lists, so a log that is missing from its list is never written or acknowledged.

mod aborts;
mod members;
mod sync_scheduler;
mod throttle;
mod truncation;
mod write_behind;

use std::collections::BTreeMap;
use std::mem::{replace, take};

use smallvec::SmallVec;

pub use self::sync_scheduler::SyncPolicy;
pub use self::write_behind::CacheStats;
use super::journal::{Journal, PlanDecision};
use super::producers::AppendOrigin;
use super::{AppendError, Appended, Completed, PartitionLog};
use crate::disk::{Finished, Plan};
use crate::format::batch::RecordBatch;
use crate::units::Timestamp;

/// The logs of one shard by their numbers, and the commit journal that they share.
#[derive(Debug, Default)]
pub struct Logs {
    entries: BTreeMap<u32, Box<Entry>>,
    journal: Option<Journal>,
    /// To be planned at the end of this turn.
    dirty: Vec<u32>,
    /// To be planned when the journal record in flight has completed.
    later: Vec<u32>,
    /// Logs whose failed append is still in the journal, and needs an abort entry in the next
    /// record.
    aborts: Vec<u32>,
    /// Plans that no append waits for. They are submitted at the end of this turn.
    housekeeping_plans: Vec<Plan>,
    /// Whether the end of this turn may have something to do.
    is_begun: bool,
    scheduler: sync_scheduler::SyncScheduler,
    throttle: throttle::Throttle,
    write_behind: Option<write_behind::WriteBehind>,
    /// Logs whose batches the last turn gave to the journal alone.
    cached: Vec<u32>,
}

#[derive(Debug)]
struct Entry {
    log: PartitionLog,
    /// Whether the log is in `dirty`, in `later` or held by the throttle. It is in at most one.
    is_listed: bool,
    since: sync_scheduler::Since,
    account: write_behind::Account,
}

/// The logs that a completion concerned, with what changed in each.
pub type Moved = SmallVec<[(u32, Completed); 2]>;

impl Logs {
    /// No logs yet. Without a journal every plan of the device tier syncs its own file.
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

    /// Runs any other operation that may give a log something to write, such as a transaction
    /// marker, a retention pass or new settings.
    pub fn change<T>(&mut self, number: u32, change: impl FnOnce(&mut PartitionLog) -> T) -> T {
        let log = self.log_mut(number);
        let outcome = change(log);
        if log.has_staged() {
            self.list(number);
        }
        outcome
    }

    /// Whether [`Logs::end`] is due.
    pub fn wants_end(&self) -> bool {
        self.is_begun
    }

    /// Ends the turn and fills `plans` in the order of submission: first the journal record, which
    /// most acknowledgements wait for, then the appends, then background work.
    pub fn end(&mut self, now: Timestamp, plans: &mut Vec<Plan>) {
        assert!(plans.is_empty(), "those of the turn before were submitted");
        self.roll_back();
        self.plan_dirty(now, plans);
        if let Some(record) = self.journal.as_mut().and_then(Journal::seal) {
            plans.insert(0, record);
        }
        self.start_due_syncs(now);
        plans.append(&mut self.housekeeping_plans);
        self.is_begun = false;
    }

    /// Takes the outcome of a plan: of a log, or of the journal.
    pub fn complete(&mut self, finished: Finished, now: Timestamp) -> Moved {
        let owner = finished.plan.tag.owner;
        let mut moved = Moved::new();
        if self.journal.as_ref().is_some_and(|journal| journal.owner() == owner) {
            self.record_over(finished, &mut moved);
        } else if let Some(entry) = self.entries.get_mut(&owner) {
            moved.push((owner, entry.log.complete(finished, now)));
        }
        for (number, _) in &moved {
            self.follow_up(*number, now);
        }
        moved
    }

    /// The periodic work: housekeeping, `flush.ms`, eviction from the write cache, and another
    /// attempt at a frozen journal. The caller starts the steps of compaction, with a turn between
    /// two of them.
    pub fn tick(&mut self, now: Timestamp, nonce: u64) {
        for number in self.entries.keys().copied().collect::<Vec<_>>() {
            self.list_abort(number);
            let log = self.log(number);
            if log.next_due().is_some_and(|due| due <= now) {
                if !log.is_cleaning() {
                    self.start_housekeeping(number, now);
                }
                self.list(number);
            }
        }
        self.shrink_cache(now);
        if let Some(journal) = &mut self.journal {
            self.housekeeping_plans.extend(journal.restart(nonce));
            self.is_begun = true;
        }
    }

    /// Runs after a completion or a [`PartitionLog::resume`]. The log may have more to write, it
    /// may have freed journal space, or it may need an abort entry.
    pub fn follow_up(&mut self, number: u32, now: Timestamp) {
        if self.log(number).has_staged() {
            self.list(number);
        }
        self.list_abort(number);
        self.continue_scheduled_sync(number, now);
        self.tell_journal(number);
        let log = self.log(number);
        let is_wanted = log.is_syncing_segments() || log.housekeeping.wants_write_out;
        if is_wanted && !self.start_housekeeping(number, now) {
            // Another plan may have synced everything meanwhile.
            self.tell_journal(number);
        }
        self.continue_write_behind(number, now);
    }

    fn list(&mut self, number: u32) {
        let entry = self.entries.get_mut(&number).expect("only known logs are listed");
        // A log with a plan in flight is listed again when that plan completes.
        if !entry.log.is_planned() && !replace(&mut entry.is_listed, true) {
            self.dirty.push(number);
            self.is_begun = true;
        }
    }

    fn plan_dirty(&mut self, now: Timestamp, plans: &mut Vec<Plan>) {
        self.cached.clear();
        let mut dirty = take(&mut self.dirty);
        for number in dirty.drain(..) {
            if self.get(number).is_some_and(|log| log.active.needs_steps()) {
                // Markers, and batches that found the cache full.
                self.cache_staged(number, now);
            }
            let due = self.entries.get_mut(&number).filter(|it| !self.throttle.holds(&it.log, now));
            let Some(entry) = due else { continue };
            let may_write_behind = self.write_behind.as_ref().is_some_and(|it| it.admits(entry));
            let decision = match &mut self.journal {
                Some(journal) => journal.plan(&mut entry.log, may_write_behind, now),
                None => entry.log.plan(now).map_or(PlanDecision::Nothing, PlanDecision::Plan),
            };
            entry.is_listed = matches!(decision, PlanDecision::Later);
            match decision {
                PlanDecision::Plan(plan) => plans.push(plan),
                PlanDecision::Later => self.later.push(number),
                PlanDecision::Cached => {
                    self.write_behind.iter_mut().for_each(|it| it.recount(entry));
                    self.cached.push(number);
                }
                PlanDecision::Nothing => {}
            }
        }
        self.dirty = dirty;
    }

    fn start_due_syncs(&mut self, now: Timestamp) {
        while let Some(number) = self.journal.as_mut().and_then(Journal::next_segment_sync) {
            self.log_mut(number).sync_segments();
            // A log whose first record is still in flight has nothing to sync yet, and the journal
            // would choose it again. The next completion continues this loop.
            if !self.start_housekeeping(number, now) {
                return self.tell_journal(number);
            }
        }
    }

    fn start_housekeeping(&mut self, number: u32, now: Timestamp) -> bool {
        let Some(plan) = self.log_mut(number).housekeeping(now) else { return false };
        self.housekeeping_plans.push(plan);
        self.is_begun = true;
        true
    }

    fn tell_journal(&mut self, number: u32) {
        let Some(journal) = &mut self.journal else { return };
        self.is_begun |=
            journal.segments_synced(&self.entries[&number].log) || journal.wants_seal();
    }

    fn record_over(&mut self, finished: Finished, moved: &mut Moved) {
        let written = self.journal.as_mut().expect("the plan is its own").finish(finished);
        for number in written.aborts {
            let Some(entry) = self.entries.get_mut(&number) else { continue };
            entry.log.abort_completed(written.is_durable);
        }
        for number in written.members {
            let Some(entry) = self.entries.get_mut(&number) else { continue };
            moved.push((number, entry.log.record_over(written.is_durable)));
        }
        self.dirty.append(&mut self.later);
        self.is_begun |= !self.dirty.is_empty() || !self.aborts.is_empty();
    }
}
