//! A share-partition on its leader: which offsets are available, locked or done.
//!
//! Every event changes the memory at once, and [`SharePartition::take_change`] gives what has yet
//! to be stored. Nothing is rolled back: after a failed write the state is loaded again. Locks are
//! never stored, and the state knows nothing of the batches in the log.

use std::ops::Range;
use std::sync::Arc;

use super::acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements};
use super::{Acquired, DeliveryState, RangeMap, ShareGroupConfig, StateBatch, StoredState};
use crate::units::{LeaderEpoch, Offset, Timestamp};

#[cfg(test)]
mod tests;

/// Rounding up to a batch's end may exceed a group's window, but not this span. So a state always
/// fits one record, even if each of its offsets has another outcome than the one before.
pub const SPAN_MAX: u64 = 10_000;

/// One group's progress in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharePartition {
    state_epoch: i32,
    leader_epoch: LeaderEpoch,
    /// All earlier offsets are done, and this one is not.
    start: Offset,
    /// The offsets from the start on. Those in a hole are available, and were never delivered.
    offsets: RangeMap<(Status, i16)>,
    /// The start offset of the last change that was taken.
    taken_start: Option<Offset>,
    untaken: RangeMap<(DeliveryState, i16)>,
    /// Nothing is acquired until a release is taken, so a write raises an available record's count
    /// by one at most. A failed write that arrives late could otherwise outrank an acceptance.
    has_untaken_release: bool,
    outcomes: Outcomes,
    given_up: Vec<GivenUp>,
}

/// A lock on consecutive offsets with one delivery count.
struct Lock<'a> {
    acquired: Acquired,
    owner: &'a Owner,
    deadline: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Status {
    Stored(DeliveryState),
    Locked(Owner, Timestamp),
}

/// The holder of a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// The member, which may also acknowledge in a later session.
    pub member: Arc<str>,
    /// The number of its session. Later sessions have greater numbers.
    pub session: u64,
}

/// The limits of one fetch, as far as it has not used them up in this or other partitions.
#[derive(Clone, Debug)]
pub struct Demand {
    /// The member that fetches.
    pub owner: Owner,
    /// Its group's settings.
    pub config: ShareGroupConfig,
    /// The records that it still takes.
    pub records_left: u64,
    /// Whether that limit holds within a batch too.
    pub is_exact: bool,
    /// Whether it has acquired anything.
    pub has_records: bool,
    /// The span from the start offset that there is memory for, at most [`SPAN_MAX`].
    pub span_max: u64,
}

/// The number of records whose deliveries have ended in each way.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Outcomes {
    /// A consumer has accepted them.
    pub accepted: u64,
    /// A consumer has released them, or its session has ended.
    pub released: u64,
    /// A consumer has rejected them.
    pub rejected: u64,
    /// Their locks have timed out.
    pub expired: u64,
    /// They were released or timed out in their last attempt, and so archived.
    pub exhausted: u64,
}

/// Offsets that the group never gets again, although no consumer has accepted or rejected them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GivenUp {
    /// The offsets. Deleted ones may include transaction markers and gaps.
    pub offsets: Range<Offset>,
    /// The reason.
    pub cause: GivenUpCause,
}

/// Why records are given up.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GivenUpCause {
    /// Their last attempt has ended with a release, a timeout or the end of its session.
    DeliveryLimit,
    /// The log start has passed them.
    Deleted,
}

impl SharePartition {
    /// Continues a stored state. `reset` is the start offset if that state has none.
    pub fn load(stored: &StoredState, leader_epoch: LeaderEpoch, reset: Offset) -> SharePartition {
        let mut loaded = SharePartition {
            state_epoch: stored.state_epoch,
            leader_epoch,
            start: stored.start.unwrap_or(reset),
            offsets: RangeMap::default(),
            taken_start: stored.start,
            untaken: RangeMap::default(),
            has_untaken_release: false,
            outcomes: Outcomes::default(),
            given_up: Vec::new(),
        };
        for StateBatch { offsets, state, count } in &stored.batches {
            loaded.offsets.set(offsets.clone(), (Status::Stored(*state), *count));
        }
        loaded.skip_done();
        loaded
    }

    /// Whether a stored state is the result of the changes that were taken, and not of a reset.
    pub fn continues(&self, stored: &StoredState) -> bool {
        stored.state_epoch == self.state_epoch && stored.start == self.taken_start
    }

    /// The offsets from the start offset to the last one that was handed out or archived.
    pub fn in_flight(&self) -> Range<Offset> {
        self.start..self.offsets.end().unwrap_or(self.start)
    }

    /// The offsets among `within` that the fetch would acquire next.
    pub fn wanted(&self, within: Range<Offset>, demand: &Demand) -> Option<Range<Offset>> {
        if self.has_untaken_release {
            return None;
        }
        let run = self.next_run(within, demand, demand.window(), demand.records_left)?;
        Some(run.offsets)
    }

    /// Locks the available offsets of one batch, as far as the limits allow, and adds them to
    /// `acquired`. Returns whether there were any.
    pub fn acquire(
        &mut self,
        mut batch: Range<Offset>,
        demand: &mut Demand,
        now: Timestamp,
        acquired: &mut Vec<Acquired>,
    ) -> bool {
        if self.wanted(batch.clone(), demand).is_none() {
            return false;
        }
        // A fetch that is not exact gets the whole batch, even beyond its limit and the window.
        let span = if demand.is_exact { demand.window() } else { demand.span_max };
        let mut left = if demand.is_exact { demand.records_left } else { SPAN_MAX };
        let lock = lock(&demand.owner, &demand.config, now);
        while let Some(run) = self.next_run(batch.clone(), demand, span, left) {
            self.offsets.set(run.offsets.clone(), (lock.clone(), run.count));
            let used =
                if goes_alone(run.count, &demand.config) { u64::MAX } else { length(&run.offsets) };
            left = left.saturating_sub(used);
            batch.start = run.offsets.end;
            demand.records_left = demand.records_left.saturating_sub(used);
            demand.has_records = true;
            match acquired.last_mut() {
                Some(last) if last.offsets.end == run.offsets.start && last.count == run.count => {
                    last.offsets.end = run.offsets.end;
                }
                Some(_) | None => acquired.push(run),
            }
        }
        true
    }

    /// Archives the available ones of offsets that have no records for consumers.
    pub fn pass_over(&mut self, mut offsets: Range<Offset>) {
        while let Some((run, count)) = self.first_available(offsets.clone()) {
            offsets.start = run.end;
            self.store(run, DeliveryState::Archived, count);
            self.skip_done();
        }
    }

    /// Follows the log start, and gives up the unfinished offsets before it. Locked ones count as
    /// unfinished, because their release would not bring them back.
    pub fn advance_start(&mut self, log_start: Offset) {
        if log_start <= self.start {
            return;
        }
        for (offsets, found) in self.offsets.within(self.start..log_start) {
            if !found.is_some_and(is_done) {
                self.given_up.push(GivenUp { offsets, cause: GivenUpCause::Deleted });
            }
        }
        self.start = log_start;
        self.skip_done();
    }

    /// Applies all acknowledgements or none. Offsets before the start offset are ignored.
    ///
    /// # Errors
    /// [`AcknowledgeError`].
    pub fn acknowledge(
        &mut self,
        owner: &Owner,
        all: &Acknowledgements,
        config: &ShareGroupConfig,
        now: Timestamp,
    ) -> Result<(), AcknowledgeError> {
        for (Acquired { offsets, count }, kind) in self.check(owner, all, config)? {
            match kind {
                AcknowledgeType::Gap => self.store(offsets, DeliveryState::Archived, count),
                AcknowledgeType::Accept => {
                    self.outcomes.accepted += length(&offsets);
                    self.store(offsets, DeliveryState::Acknowledged, count);
                }
                AcknowledgeType::Release => {
                    self.outcomes.released += self.unlock(offsets, count, config)
                }
                AcknowledgeType::Reject => {
                    self.outcomes.rejected += length(&offsets);
                    self.store(offsets, DeliveryState::Archived, count);
                }
                AcknowledgeType::Renew => {
                    self.offsets.set(offsets, (lock(owner, config, now), count))
                }
            }
        }
        self.skip_done();
        Ok(())
    }

    /// Releases the locks of a session that has ended, and of its member's earlier sessions.
    pub fn release(&mut self, ended: &Owner, config: &ShareGroupConfig) {
        let is_over = |lock: &Lock<'_>| {
            lock.owner.member == ended.member && lock.owner.session <= ended.session
        };
        self.outcomes.released += self.unlock_all(&is_over, config);
    }

    /// Releases the locks that have timed out.
    pub fn expire(&mut self, now: Timestamp, config: &ShareGroupConfig) {
        self.outcomes.expired += self.unlock_all(&|lock| lock.deadline <= now, config);
    }

    /// The time at which the next lock times out, if there is a lock.
    pub fn deadline(&self) -> Option<Timestamp> {
        self.locks().map(|lock| lock.deadline).min()
    }

    /// The time at which the next lock of one session times out, if that session has a lock.
    pub fn deadline_of(&self, session: u64) -> Option<Timestamp> {
        let own = self.locks().filter(|lock| lock.owner.session == session);
        own.map(|lock| lock.deadline).min()
    }

    /// The first lock, if the window is full and so keeps back records before `end`.
    pub fn holder(&self, end: Offset, config: &ShareGroupConfig) -> Option<(Acquired, &Owner)> {
        let in_flight = self.in_flight();
        let is_full = u64::from(config.locks_max) <= length(&in_flight) && in_flight.end < end;
        if !is_full || self.first_available(in_flight).is_some() {
            return None;
        }
        let first = self.locks().next()?;
        Some((first.acquired, first.owner))
    }

    /// The number of acknowledged and archived offsets from the start offset on.
    pub fn done_count(&self) -> i32 {
        let done = self.offsets.iter().filter(|(_, entry)| is_done(entry));
        let count: u64 = done.map(|(offsets, _)| length(&offsets)).sum();
        i32::try_from(count).unwrap_or(i32::MAX)
    }

    /// Whether fetches have to wait for the next [`SharePartition::take_change`].
    pub fn has_untaken_release(&self) -> bool {
        self.has_untaken_release
    }

    /// Whether [`SharePartition::take_change`] has something to give.
    pub fn has_change(&self) -> bool {
        self.taken_start != Some(self.start) || self.untaken.count() != 0
    }

    /// Takes all that has changed since the last call, for the share coordinator.
    pub fn take_change(&mut self) -> Option<StoredState> {
        if !self.has_change() {
            return None;
        }
        let untaken = std::mem::take(&mut self.untaken);
        self.taken_start = Some(self.start);
        self.has_untaken_release = false;
        Some(StoredState {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start: self.taken_start,
            done_count: self.done_count(),
            batches: untaken
                .iter()
                .map(|(offsets, &(state, count))| StateBatch { offsets, state, count })
                .collect(),
        })
    }

    /// Takes the outcomes since the last call.
    pub fn take_outcomes(&mut self) -> Outcomes {
        std::mem::take(&mut self.outcomes)
    }

    /// Takes the offsets that were given up since the last call.
    pub fn take_given_up(&mut self) -> Vec<GivenUp> {
        std::mem::take(&mut self.given_up)
    }

    /// Moves the start offset over the offsets that are done, and forgets all before it.
    fn skip_done(&mut self) {
        for (offsets, found) in self.offsets.within(self.in_flight()) {
            if !found.is_some_and(is_done) {
                break;
            }
            self.start = offsets.end;
        }
        self.offsets.remove(Offset(0)..self.start);
        self.untaken.remove(Offset(0)..self.start);
    }

    /// The first available offsets with one count, up to `left` of them. The `span` limits only new
    /// offsets, since those in flight must be done before it has room again.
    fn next_run(
        &self,
        within: Range<Offset>,
        demand: &Demand,
        span: u64,
        left: u64,
    ) -> Option<Acquired> {
        let end = within.end.min(self.in_flight().end.max(self.start + span));
        let end = end.min(self.start + demand.span_max);
        let (run, count) = self.first_available(within.start..end)?;
        let count = count.saturating_add(1);
        let most = if goes_alone(count, &demand.config) {
            u64::from(!demand.has_records)
        } else {
            length(&run)
        };
        let offsets = run.start..run.start + most.min(left);
        if offsets.is_empty() { None } else { Some(Acquired { offsets, count }) }
    }

    fn first_available(&self, within: Range<Offset>) -> Option<(Range<Offset>, i16)> {
        self.offsets.within(within.start.max(self.start)..within.end).find_map(|(run, found)| {
            match found {
                None => Some((run, 0)),
                Some((Status::Stored(DeliveryState::Available), count)) => Some((run, *count)),
                Some(_) => None,
            }
        })
    }

    /// Splits acknowledgements along the locks, all of which have to be the member's.
    fn check(
        &self,
        owner: &Owner,
        all: &Acknowledgements,
        config: &ShareGroupConfig,
    ) -> Result<Vec<(Acquired, AcknowledgeType)>, AcknowledgeError> {
        let in_flight = self.in_flight();
        let mut unlocked_to = self.start;
        let mut checked = Vec::new();
        for (run, kind, end) in all.runs_from(self.start) {
            if in_flight.is_empty() || run.start < unlocked_to {
                return Err(AcknowledgeError::NotHeld);
            }
            if in_flight.end < end {
                return Err(AcknowledgeError::NotHandedOut);
            }
            for (offsets, found) in self.offsets.within(run.clone()) {
                match found {
                    Some((Status::Locked(holder, _), count)) if holder.member == owner.member => {
                        checked.push((Acquired { offsets, count: *count }, kind));
                    }
                    Some(_) | None => return Err(AcknowledgeError::NotHeld),
                }
            }
            if kind != AcknowledgeType::Renew {
                unlocked_to = run.end;
            } else if !config.may_renew {
                return Err(AcknowledgeError::RenewalIsOff);
            }
        }
        Ok(checked)
    }

    fn locks(&self) -> impl Iterator<Item = Lock<'_>> {
        self.offsets.iter().filter_map(|(offsets, (status, count))| match status {
            Status::Locked(owner, deadline) => {
                let acquired = Acquired { offsets, count: *count };
                Some(Lock { acquired, owner, deadline: *deadline })
            }
            Status::Stored(_) => None,
        })
    }

    fn unlock_all(
        &mut self,
        is_over: &dyn Fn(&Lock<'_>) -> bool,
        config: &ShareGroupConfig,
    ) -> u64 {
        let over = Vec::from_iter(self.locks().filter(is_over).map(|lock| lock.acquired));
        let mut records = 0;
        for Acquired { offsets, count } in over {
            records += self.unlock(offsets, count, config);
        }
        self.skip_done();
        records
    }

    /// Ends a delivery without success, and returns the number of its records.
    fn unlock(&mut self, offsets: Range<Offset>, count: i16, config: &ShareGroupConfig) -> u64 {
        let records = length(&offsets);
        if count < config.delivery_count_max {
            self.has_untaken_release = true;
            self.store(offsets, DeliveryState::Available, count);
        } else {
            self.outcomes.exhausted += records;
            let cause = GivenUpCause::DeliveryLimit;
            self.given_up.push(GivenUp { offsets: offsets.clone(), cause });
            self.store(offsets, DeliveryState::Archived, count);
        }
        records
    }

    fn store(&mut self, offsets: Range<Offset>, state: DeliveryState, count: i16) {
        self.offsets.set(offsets.clone(), (Status::Stored(state), count));
        self.untaken.set(offsets, (state, count));
    }
}

impl Demand {
    /// The span from the start offset in which the fetch may begin to acquire.
    fn window(&self) -> u64 {
        self.span_max.min(self.config.locks_max.into())
    }
}

/// A record's last attempt is the only record of its fetch, so that a record that crashes its
/// consumer takes no other with it. With a limit of two, every second attempt would be so slow.
fn goes_alone(count: i16, config: &ShareGroupConfig) -> bool {
    2 < config.delivery_count_max && config.delivery_count_max <= count
}

fn lock(owner: &Owner, config: &ShareGroupConfig, now: Timestamp) -> Status {
    Status::Locked(owner.clone(), Timestamp(now.0 + i64::from(config.lock_duration_ms)))
}

fn is_done((status, _): &(Status, i16)) -> bool {
    matches!(status, Status::Stored(state) if *state != DeliveryState::Available)
}

fn length(offsets: &Range<Offset>) -> u64 {
    offsets.end - offsets.start
}
