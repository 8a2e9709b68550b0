//! A share-partition on its leader: which offsets are available, locked or done.
//!
//! Every event changes the state in memory at once, and [`SharePartition::take_change`] returns the
//! changes that have yet to be stored. Nothing is rolled back: after a failed write the state is
//! loaded again. Locks are never stored, and the state knows nothing of the batches in the log.
//!
//! An offset is *done* once it is acknowledged or archived. A group's *window* is the span from the
//! start offset in which records are handed out (`share.partition.max.record.locks`).

use std::ops::Range;
use std::sync::Arc;

use super::acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements, Run};
use super::{Acquired, DeliveryState, RangeMap, ShareGroupConfig, StateBatch, StoredState};
use crate::units::{LeaderEpoch, Offset, Timestamp};

#[cfg(test)]
mod tests;

/// The greatest span of offsets in flight. Rounding up to a batch's end may exceed a group's
/// window, but not this span. So a state always fits into one record, even if no two neighbouring
/// offsets have the same outcome.
pub const SPAN_MAX: u64 = 10_000;

/// One group's progress in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SharePartition {
    state_epoch: i32,
    leader_epoch: LeaderEpoch,
    /// All earlier offsets are done, and this one is not.
    start: Offset,
    /// The offsets from the start offset on. An offset in a hole is available, and was never
    /// delivered.
    offsets: RangeMap<Delivery>,
    /// The start offset of the last change that was taken.
    taken_start: Option<Offset>,
    /// The offsets that have changed since the last change was taken.
    untaken: RangeMap<StoredDelivery>,
    /// Whether `untaken` has a release. Nothing is acquired until that release is taken, so one
    /// write raises an available record's delivery count by at most one. Otherwise a failed write
    /// that arrives late could have a higher count than an acceptance, and override it.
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

/// The state of an offset in memory.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Delivery {
    status: Status,
    /// The number of times that the offset has been handed out.
    count: i16,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Status {
    Stored(DeliveryState),
    Locked { owner: Owner, deadline: Timestamp },
}

/// The state of an offset as the share coordinator stores it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct StoredDelivery {
    state: DeliveryState,
    count: i16,
}

/// The owner of a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// The member, which may also acknowledge in a later session.
    pub member: Arc<str>,
    /// The number of the member's session. Later sessions have greater numbers.
    pub session: u64,
}

/// The remaining limits of one fetch, which all of its partitions share.
#[derive(Clone, Debug)]
pub struct Demand {
    /// The member that fetches.
    pub owner: Owner,
    /// The settings of the member's group.
    pub config: ShareGroupConfig,
    /// The number of records that the fetch may still acquire.
    pub records_left: u64,
    /// Whether `records_left` also holds within a batch. Otherwise the fetch gets whole batches.
    pub is_exact: bool,
    /// Whether the fetch has acquired any record.
    pub has_records: bool,
    /// The span from the start offset that there is memory for, at most [`SPAN_MAX`].
    pub span_max: u64,
}

/// The number of records whose deliveries have ended in each way.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Outcomes {
    /// Records that a consumer has accepted.
    pub accepted: u64,
    /// Records that a consumer has released, or held when its session ended.
    pub released: u64,
    /// Records that a consumer has rejected.
    pub rejected: u64,
    /// Records whose locks have timed out.
    pub expired: u64,
    /// Records that were archived because they were released or timed out in their last attempt.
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
        let mut partition = SharePartition {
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
            let delivery = Delivery { status: Status::Stored(*state), count: *count };
            partition.offsets.set(offsets.clone(), delivery);
        }
        partition.skip_done();
        partition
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
    pub fn next_to_acquire(&self, within: Range<Offset>, demand: &Demand) -> Option<Range<Offset>> {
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
        if self.next_to_acquire(batch.clone(), demand).is_none() {
            return false;
        }
        // A fetch that is not exact gets the whole batch, even beyond its limit and the window.
        let span = if demand.is_exact { demand.window() } else { demand.span_max };
        let mut records_left = if demand.is_exact { demand.records_left } else { SPAN_MAX };
        let lock = new_lock(&demand.owner, &demand.config, now);

        while let Some(run) = self.next_run(batch.clone(), demand, span, records_left) {
            self.offsets
                .set(run.offsets.clone(), Delivery { status: lock.clone(), count: run.count });
            batch.start = run.offsets.end;

            // A record that is delivered alone uses up the whole fetch.
            let records_used = if is_delivered_alone(run.count, &demand.config) {
                u64::MAX
            } else {
                length(&run.offsets)
            };
            records_left = records_left.saturating_sub(records_used);
            demand.records_left = demand.records_left.saturating_sub(records_used);
            demand.has_records = true;

            if let Some(last) = acquired.last_mut()
                && last.offsets.end == run.offsets.start
                && last.count == run.count
            {
                last.offsets.end = run.offsets.end;
            } else {
                acquired.push(run);
            }
        }
        true
    }

    /// Archives those of `offsets` that are available. It is for offsets that have no records for
    /// consumers.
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
        for (offsets, delivery) in self.offsets.within(self.start..log_start) {
            if !delivery.is_some_and(is_done) {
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
        acknowledgements: &Acknowledgements,
        config: &ShareGroupConfig,
        now: Timestamp,
    ) -> Result<(), AcknowledgeError> {
        let locked_runs = self.split_along_locks(owner, acknowledgements, config)?;
        for (Acquired { offsets, count }, kind) in locked_runs {
            match kind {
                AcknowledgeType::Gap => self.store(offsets, DeliveryState::Archived, count),
                AcknowledgeType::Accept => {
                    self.outcomes.accepted += length(&offsets);
                    self.store(offsets, DeliveryState::Acknowledged, count);
                }
                AcknowledgeType::Release => {
                    let records = self.unlock(offsets, count, config);
                    self.outcomes.released += records;
                }
                AcknowledgeType::Reject => {
                    self.outcomes.rejected += length(&offsets);
                    self.store(offsets, DeliveryState::Archived, count);
                }
                AcknowledgeType::Renew => {
                    let status = new_lock(owner, config, now);
                    self.offsets.set(offsets, Delivery { status, count });
                }
            }
        }
        self.skip_done();
        Ok(())
    }

    /// Releases the locks of a session that has ended, and of its member's earlier sessions.
    pub fn release(&mut self, ended: &Owner, config: &ShareGroupConfig) {
        let has_ended = |lock: &Lock<'_>| {
            lock.owner.member == ended.member && lock.owner.session <= ended.session
        };
        let records = self.unlock_all(&has_ended, config);
        self.outcomes.released += records;
    }

    /// Releases the locks that have timed out.
    pub fn expire(&mut self, now: Timestamp, config: &ShareGroupConfig) {
        let records = self.unlock_all(&|lock| lock.deadline <= now, config);
        self.outcomes.expired += records;
    }

    /// The time at which the next lock times out, if there is a lock.
    pub fn deadline(&self) -> Option<Timestamp> {
        self.locks().map(|lock| lock.deadline).min()
    }

    /// The time at which the next lock of one session times out, if that session has a lock.
    pub fn deadline_of(&self, session: u64) -> Option<Timestamp> {
        let session_locks = self.locks().filter(|lock| lock.owner.session == session);
        session_locks.map(|lock| lock.deadline).min()
    }

    /// Returns the first lock and its owner, if the window is full and so holds back records before
    /// `end`.
    pub fn blocking_lock(
        &self,
        end: Offset,
        config: &ShareGroupConfig,
    ) -> Option<(Acquired, &Owner)> {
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
        let done = self.offsets.iter().filter(|(_, delivery)| is_done(delivery));
        let count: u64 = done.map(|(offsets, _)| length(&offsets)).sum();
        i32::try_from(count).unwrap_or(i32::MAX)
    }

    /// Whether fetches have to wait for the next [`SharePartition::take_change`].
    pub fn has_untaken_release(&self) -> bool {
        self.has_untaken_release
    }

    /// Whether [`SharePartition::take_change`] would return a change.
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
                .map(|(offsets, &StoredDelivery { state, count })| StateBatch {
                    offsets,
                    state,
                    count,
                })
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

    /// Moves the start offset past the offsets that are done, and forgets all offsets before the
    /// new start.
    fn skip_done(&mut self) {
        for (offsets, delivery) in self.offsets.within(self.in_flight()) {
            if !delivery.is_some_and(is_done) {
                break;
            }
            self.start = offsets.end;
        }
        self.offsets.remove(Offset(0)..self.start);
        self.untaken.remove(Offset(0)..self.start);
    }

    /// Returns the first run of available offsets that the fetch may acquire, with the delivery
    /// count that it would get. The run has at most `records_max` offsets.
    ///
    /// `span` limits only offsets that were never handed out. Offsets in flight stay available,
    /// because the window has room again only when they are done.
    fn next_run(
        &self,
        within: Range<Offset>,
        demand: &Demand,
        span: u64,
        records_max: u64,
    ) -> Option<Acquired> {
        let window_end = self.in_flight().end.max(self.start + span);
        let memory_end = self.start + demand.span_max;
        let end = within.end.min(window_end).min(memory_end);
        let (available, previous_count) = self.first_available(within.start..end)?;
        let count = previous_count.saturating_add(1);

        let records = if !is_delivered_alone(count, &demand.config) {
            length(&available)
        } else if demand.has_records {
            return None;
        } else {
            1
        };
        let offsets = available.start..available.start + records.min(records_max);
        if offsets.is_empty() { None } else { Some(Acquired { offsets, count }) }
    }

    /// Returns the first run of available offsets, and how often they have been delivered.
    fn first_available(&self, within: Range<Offset>) -> Option<(Range<Offset>, i16)> {
        let start = within.start.max(self.start);
        for (offsets, delivery) in self.offsets.within(start..within.end) {
            let Some(delivery) = delivery else { return Some((offsets, 0)) };
            if matches!(delivery.status, Status::Stored(DeliveryState::Available)) {
                return Some((offsets, delivery.count));
            }
        }
        None
    }

    /// Splits acknowledgements at the edges of the locks, all of which have to be the member's.
    fn split_along_locks(
        &self,
        owner: &Owner,
        acknowledgements: &Acknowledgements,
        config: &ShareGroupConfig,
    ) -> Result<Vec<(Acquired, AcknowledgeType)>, AcknowledgeError> {
        let in_flight = self.in_flight();
        // Earlier runs of this request end the member's locks before this offset.
        let mut unlocked_end = self.start;
        let mut locked_runs = Vec::new();
        for Run { offsets: run, kind, acknowledgement_end } in
            acknowledgements.runs_from(self.start)
        {
            if in_flight.is_empty() || run.start < unlocked_end {
                return Err(AcknowledgeError::NotOwned);
            }
            if in_flight.end < acknowledgement_end {
                return Err(AcknowledgeError::NotHandedOut);
            }

            for (offsets, delivery) in self.offsets.within(run.clone()) {
                let Some(Delivery { status: Status::Locked { owner: holder, .. }, count }) =
                    delivery
                else {
                    return Err(AcknowledgeError::NotOwned);
                };
                if holder.member != owner.member {
                    return Err(AcknowledgeError::NotOwned);
                }
                locked_runs.push((Acquired { offsets, count: *count }, kind));
            }

            if kind != AcknowledgeType::Renew {
                unlocked_end = run.end;
            } else if !config.may_renew {
                return Err(AcknowledgeError::RenewalIsOff);
            }
        }
        Ok(locked_runs)
    }

    fn locks(&self) -> impl Iterator<Item = Lock<'_>> {
        self.offsets.iter().filter_map(|(offsets, delivery)| match &delivery.status {
            Status::Locked { owner, deadline } => {
                let acquired = Acquired { offsets, count: delivery.count };
                Some(Lock { acquired, owner, deadline: *deadline })
            }
            Status::Stored(_) => None,
        })
    }

    /// Releases the locks that have ended, and returns the number of their records.
    fn unlock_all(
        &mut self,
        has_ended: &dyn Fn(&Lock<'_>) -> bool,
        config: &ShareGroupConfig,
    ) -> u64 {
        let ended_locks: Vec<_> =
            self.locks().filter(has_ended).map(|lock| lock.acquired).collect();
        let mut records = 0;
        for Acquired { offsets, count } in ended_locks {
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

    /// Sets the state of offsets, and notes them for the next change.
    fn store(&mut self, offsets: Range<Offset>, state: DeliveryState, count: i16) {
        self.offsets.set(offsets.clone(), Delivery { status: Status::Stored(state), count });
        self.untaken.set(offsets, StoredDelivery { state, count });
    }
}

impl Demand {
    /// The span from the start offset in which the fetch may begin to acquire.
    fn window(&self) -> u64 {
        self.span_max.min(self.config.locks_max.into())
    }
}

/// Whether the delivery with this count is the only record of its fetch. That holds for a record's
/// last attempt, so that a record that crashes its consumer does not use up the attempts of other
/// records. A limit of two attempts is exempt, since every retry would then be that slow.
fn is_delivered_alone(count: i16, config: &ShareGroupConfig) -> bool {
    2 < config.delivery_count_max && config.delivery_count_max <= count
}

fn new_lock(owner: &Owner, config: &ShareGroupConfig, now: Timestamp) -> Status {
    let deadline = Timestamp(now.0 + i64::from(config.lock_duration_ms));
    Status::Locked { owner: owner.clone(), deadline }
}

fn is_done(delivery: &Delivery) -> bool {
    matches!(delivery.status, Status::Stored(state) if state != DeliveryState::Available)
}

fn length(offsets: &Range<Offset>) -> u64 {
    offsets.end - offsets.start
}
