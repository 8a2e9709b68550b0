//! A turn of a shard, whole: appends during it, plans at its end, outcomes afterwards.
//!
//! ```text
//! append   -> dirty --end--> plan ------------------> complete -> dirty, if more is staged
//!               ^       \--> later (a record is in flight)   \--> voids, if it failed
//!               \--------------/ when that record is over
//! ```
//!
//! The engine, the crash simulation and the harness all drive this type. Nobody visits every log in
//! a turn, so a log that is missing from its list is never written, or never acknowledged.

mod sync_scheduler;
mod throttle;

use std::collections::BTreeMap;
use std::mem::replace;

use smallvec::SmallVec;

pub use self::sync_scheduler::SyncPolicy;
use super::journal::{Journal, PlanDecision};
use super::producers::AppendOrigin;
use super::{AppendError, Appended, Completed, LogState, PartitionLog};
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
    /// To be planned when the record in flight is over.
    later: Vec<u32>,
    /// Logs whose failed plan the next record takes back.
    aborts: Vec<u32>,
    /// Plans that no append waits for; they leave with the end of this turn.
    housekeeping_plans: Vec<Plan>,
    /// Whether the end of this turn may have something to do.
    is_begun: bool,
    scheduler: sync_scheduler::SyncScheduler,
    throttle: throttle::Throttle,
}

#[derive(Debug)]
struct Entry {
    log: PartitionLog,
    /// Whether it stands in `dirty`, in `later` or with the throttle: it never does twice.
    is_listed: bool,
    since: sync_scheduler::Since,
}

/// The logs that an outcome concerned, with what moved in each.
pub type Moved = SmallVec<[(u32, Completed); 2]>;

impl Logs {
    /// No logs yet. Without a journal every plan of the device tier syncs its own file.
    pub fn new(journal: Option<Journal>) -> Logs {
        Logs { journal, ..Logs::default() }
    }

    /// Assigns offsets to a batch; its bytes leave with the end of this turn or of a later one.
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
        self.change(number, |log| log.append(batch, origin, now))
    }

    /// Anything else that may leave a log with something to write: a marker, a retention pass, new
    /// settings.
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

    /// Ends the turn and fills `plans` in the order of submission: the record, for which the others
    /// wait longest, then the appends, then what gives the journal its space back.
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

    /// What only time brings about: housekeeping, `flush.ms`, a journal that may work again. Slices
    /// of a cleaning round are left to the caller, who puts a turn between two of them.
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
        if let Some(journal) = &mut self.journal {
            self.housekeeping_plans.extend(journal.restart(nonce));
            self.is_begun = true;
        }
    }

    /// A log has come further, by a plan or by [`PartitionLog::resume`]: it may have more to write,
    /// and the journal may have space again, or something to take back.
    pub fn follow_up(&mut self, number: u32, now: Timestamp) {
        if self.log(number).has_staged() {
            self.list(number);
        }
        self.list_abort(number);
        self.continue_scheduled_sync(number, now);
        self.tell_journal(number);
        if self.log(number).is_syncing_segments() && !self.start_housekeeping(number, now) {
            // Another plan may have synced everything meanwhile.
            self.tell_journal(number);
        }
    }

    /// Whether a log is read-only and may be recovered now. What failed must be out of the journal
    /// before its offsets are given again.
    pub fn may_resume(&mut self, number: u32) -> bool {
        self.list_abort(number);
        let log = self.log(number);
        matches!(log.state(), LogState::ReadOnly(_)) && !log.awaits_abort() && !log.is_in_flight()
    }

    fn list(&mut self, number: u32) {
        let entry = self.entries.get_mut(&number).expect("only known logs are listed");
        // While a plan is in flight its outcome is what makes the next one possible.
        if !entry.log.is_planned() && !replace(&mut entry.is_listed, true) {
            self.dirty.push(number);
            self.is_begun = true;
        }
    }

    fn list_abort(&mut self, number: u32) {
        let Some(tail) = self.journal.as_ref().map(Journal::tail) else { return };
        let log = self.log_mut(number);
        log.note_journal_tail(tail);
        if log.abort_wanted().is_some() && !self.aborts.contains(&number) {
            self.aborts.push(number);
            self.is_begun = true;
        }
    }

    /// Voids go into a record before its data, which would leave them no room under load.
    fn roll_back(&mut self) {
        let Some(journal) = &mut self.journal else { return };
        self.aborts.retain(|number| {
            self.entries.get_mut(number).is_some_and(|entry| !journal.roll_back(&mut entry.log))
        });
    }

    fn plan_dirty(&mut self, now: Timestamp, plans: &mut Vec<Plan>) {
        for number in self.dirty.drain(..) {
            let due = self.entries.get_mut(&number).filter(|it| !self.throttle.holds(&it.log, now));
            let Some(entry) = due else { continue };
            let decision = match &mut self.journal {
                Some(journal) => journal.plan(&mut entry.log, now),
                None => entry.log.plan(now).map_or(PlanDecision::Nothing, PlanDecision::Plan),
            };
            entry.is_listed = matches!(decision, PlanDecision::Later);
            match decision {
                PlanDecision::Plan(plan) => plans.push(plan),
                PlanDecision::Later => self.later.push(number),
                PlanDecision::Nothing => {}
            }
        }
    }

    fn start_due_syncs(&mut self, now: Timestamp) {
        while let Some(number) = self.journal.as_mut().and_then(Journal::next_segment_sync) {
            self.log_mut(number).sync_segments();
            // A log whose first record is still in flight has nothing to sync yet, and would be the
            // next one again: what is over later looks anew.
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

/// Who is in it.
impl Logs {
    /// Takes a log in, under its number.
    pub fn insert(&mut self, log: PartitionLog) {
        let entry =
            Box::new(Entry { log, is_listed: false, since: sync_scheduler::Since::default() });
        let former = self.entries.insert(entry.log.number(), entry);
        assert!(former.is_none(), "a number is given once");
    }

    /// Takes a log out that needs no record any more: deleted, or closed with everything synced.
    pub fn remove(&mut self, number: u32) -> Option<PartitionLog> {
        if let Some(journal) = &mut self.journal {
            journal.forget(number);
        }
        self.entries.remove(&number).map(|entry| entry.log)
    }

    /// A log that is in it.
    pub fn log(&self, number: u32) -> &PartitionLog {
        &self.entries[&number].log
    }

    /// The same for what stages nothing, as reads; else see [`Logs::change`].
    pub fn log_mut(&mut self, number: u32) -> &mut PartitionLog {
        &mut self.entries.get_mut(&number).expect("the log was inserted").log
    }

    /// Whether appends wait for the end of this turn.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// The journal, to be looked at.
    pub fn journal(&self) -> Option<&Journal> {
        self.journal.as_ref()
    }

    /// The journal, to be closed or asked to pass a record; the end of this turn acts on it.
    pub fn journal_mut(&mut self) -> Option<&mut Journal> {
        self.is_begun = true;
        self.journal.as_mut()
    }
}
