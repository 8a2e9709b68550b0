//! Changes of the ISR. A partition has one change at a time, which is pending until the
//! controller's response or a new image of the metadata decides it.

use super::Leadership;
use super::messages::{Change, Committed, IsrMoves, Outcome, code};
use super::progress::Progress;
use crate::replica::follower::Ends;
use crate::units::{BrokerId, Offset, Timestamp};

/// Says when [`Leadership::tick`] is due for a shard's leaderships.
#[derive(Clone, Copy, Debug)]
pub struct LagTimer {
    /// The time between two ticks: half of `replica.lag.time.max.ms`.
    pub interval_ms: u64,
    last_tick: Timestamp,
}

impl LagTimer {
    /// Begins the first interval.
    pub fn new(lag_ms_max: u64, now: Timestamp) -> LagTimer {
        LagTimer { interval_ms: lag_ms_max.div_ceil(2), last_tick: now }
    }

    /// Whether the interval is over. If so, the next one begins.
    pub fn poll(&mut self, now: Timestamp) -> bool {
        let is_due = self.interval_ms <= now.0.abs_diff(self.last_tick.0);
        if is_due {
            self.last_tick = now;
        }
        is_due
    }
}

/// A change that the controller may have made, or may still make.
#[derive(Debug)]
pub(super) struct Pending {
    change: Change,
    stage: ChangeProgress,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ChangeProgress {
    /// The change has yet to be put into the queue.
    Unsent,
    /// The change is in the queue, or in flight to the controller.
    Queued,
    /// The controller has responded, but only a new image can end the change.
    AwaitingImage,
}

impl Leadership {
    /// Proposes to remove the followers that lag. To be called every half of the lag time.
    pub fn tick(&mut self, stored_end: Offset, now: Timestamp) {
        if let Some(pending) = &mut self.pending {
            // The change is sent again, because no image follows if the response came from a
            // controller that was itself out of date.
            if pending.stage == ChangeProgress::AwaitingImage {
                pending.stage = ChangeProgress::Unsent;
            }
            return;
        }

        let lag_ms_max = self.settings.lag_ms_max;
        let keeps_up = |follower: &Progress| {
            follower.end() == Some(stored_end) || follower.was_caught_up_within(lag_ms_max, now)
        };
        if self.followers.iter().any(|follower| follower.is_in_isr && !keeps_up(follower)) {
            self.propose(|follower| follower.is_in_isr && keeps_up(follower));
        }
    }

    /// The change to put into the [`IsrQueue`](super::IsrQueue), if there is a new one.
    pub fn pop_change(&mut self) -> Option<Change> {
        let pending = self.pending.as_mut()?;
        if pending.stage != ChangeProgress::Unsent {
            return None;
        }
        pending.stage = ChangeProgress::Queued;
        Some(pending.change.clone())
    }

    /// Whether a change of the ISR is undecided.
    pub fn is_changing_isr(&self) -> bool {
        self.pending.is_some()
    }

    /// Takes the controller's response to a change. The response is ignored unless that change is
    /// still pending.
    pub fn settle(&mut self, outcome: &Outcome, now: Timestamp) -> IsrMoves {
        let Some(pending) = &mut self.pending else { return IsrMoves::default() };
        if pending.change != outcome.change {
            return IsrMoves::default();
        }

        pending.stage = ChangeProgress::AwaitingImage;
        match &outcome.result {
            // A larger ISR counts at once. A smaller ISR counts only once the image shows it. That
            // image also has the min ISR by which the controller has decided whether the replicas
            // that left may still be elected.
            Ok(state) if self.is_own_expansion(state) => {
                return self.commit(&state.isr, state.partition_epoch, now);
            }
            // The controller checks the partition epoch first, so these errors prove that it has
            // not made the change.
            Err(code::INELIGIBLE_REPLICA | code::OPERATION_NOT_ATTEMPTED) => self.pending = None,
            Ok(_) | Err(_) => {}
        }
        IsrMoves::default()
    }

    /// Proposes to add a follower that has just fetched, if it has all that may be committed.
    pub(super) fn expand_if_due(&mut self, index: usize, ends: Ends) {
        let follower = self.followers[index];
        if follower.is_in_isr || self.pending.is_some() || !follower.is_eligible() {
            return;
        }
        // A new leader's high watermark may be behind what its predecessor has committed.
        let committed_end_max = ends.high_watermark.max(self.epoch_start(ends.next));
        if follower.end() >= Some(committed_end_max) {
            self.propose(|other| other.is_in_isr || other.broker == follower.broker);
        }
    }

    /// Whether a follower is in the known ISR or in the proposed one.
    pub(super) fn is_in_maximal_isr(&self, follower: &Progress) -> bool {
        if follower.is_in_isr {
            return true;
        }
        let Some(pending) = &self.pending else { return false };
        pending.change.followers.iter().any(|(broker, _)| *broker == follower.broker)
    }

    /// Adopts an ISR that the controller has committed, which ends any pending change.
    pub(super) fn commit(
        &mut self,
        isr: &[BrokerId],
        partition_epoch: i32,
        now: Timestamp,
    ) -> IsrMoves {
        let mut moves = IsrMoves::default();
        self.partition_epoch = partition_epoch;
        self.pending = None;
        for follower in &mut self.followers {
            let is_in_isr = isr.contains(&follower.broker);
            if is_in_isr && !follower.is_in_isr {
                // The follower may have joined at the high watermark, so it gets time to reach the
                // log's end.
                follower.caught_up_at = Some(now);
                moves.has_expanded = true;
            }
            if follower.is_in_isr && !is_in_isr {
                moves.has_shrunk = true;
            }
            follower.is_in_isr = is_in_isr;
        }
        moves
    }

    /// Begins a change to the ISR that has this broker and the followers that `is_member` selects.
    fn propose(&mut self, is_member: impl Fn(&Progress) -> bool) {
        self.serial += 1;
        let members = self.followers.iter().filter(|follower| is_member(follower));
        let change = Change {
            key: self.key,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            leader: self.settings.broker,
            followers: members.map(|member| (member.broker, member.broker_epoch())).collect(),
            serial: self.serial,
        };
        self.pending = Some(Pending { change, stage: ChangeProgress::Unsent });
    }

    /// Whether the state in a response belongs to this leadership, and has the maximal ISR.
    fn is_own_expansion(&self, state: &Committed) -> bool {
        let is_this_leadership =
            state.leader == self.settings.broker && state.leader_epoch == self.leader_epoch;
        let has_maximal_isr = state.isr.len() == self.maximal_isr().count()
            && self.maximal_isr().all(|broker| state.isr.contains(&broker));
        is_this_leadership && state.partition_epoch >= self.partition_epoch && has_maximal_isr
    }
}
