//! Changes of the ISR: one at a time, and pending until the controller or the image decides.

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
    last: Timestamp,
}

impl LagTimer {
    /// Begins the first interval.
    pub fn new(lag_ms_max: u64, now: Timestamp) -> LagTimer {
        LagTimer { interval_ms: lag_ms_max.div_ceil(2), last: now }
    }

    /// Whether the interval is over. If so, the next one begins.
    pub fn poll(&mut self, now: Timestamp) -> bool {
        let is_due = self.interval_ms <= now.0.abs_diff(self.last.0);
        if is_due {
            self.last = now;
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
    Unsent,
    Queued,
    /// It was answered, and only the image can end it.
    AwaitingImage,
}

impl Leadership {
    /// Proposes to remove the followers that lag. To be called every half of the lag time.
    pub fn tick(&mut self, stored_end: Offset, now: Timestamp) {
        if let Some(pending) = &mut self.pending {
            // No image follows if the response came from a controller that was itself out of date.
            if pending.stage == ChangeProgress::AwaitingImage {
                pending.stage = ChangeProgress::Unsent;
            }
            return;
        }
        let lag_ms_max = self.settings.lag_ms_max;
        let keeps_up = |it: &Progress| {
            it.end() == Some(stored_end) || it.was_caught_up_within(lag_ms_max, now)
        };
        if self.followers.iter().any(|it| it.is_in_isr && !keeps_up(it)) {
            self.propose(|it| it.is_in_isr && keeps_up(it));
        }
    }

    /// The change to put into the [`IsrQueue`](super::IsrQueue), if there is a new one.
    pub fn pop_change(&mut self) -> Option<Change> {
        let pending = self.pending.as_mut().filter(|it| it.stage == ChangeProgress::Unsent)?;
        pending.stage = ChangeProgress::Queued;
        Some(pending.change.clone())
    }

    /// Whether a change of the ISR is undecided.
    pub fn is_changing_isr(&self) -> bool {
        self.pending.is_some()
    }

    /// Takes the controller's response. It counts only if its change is still the pending one.
    pub fn settle(&mut self, outcome: &Outcome, now: Timestamp) -> IsrMoves {
        let Some(pending) = self.pending.as_mut().filter(|it| it.change == outcome.change) else {
            return IsrMoves::default();
        };
        pending.stage = ChangeProgress::AwaitingImage;
        match &outcome.result {
            // A smaller ISR counts only from the image, which also has the min ISR by which the
            // controller has decided whether those who left may still be elected.
            Ok(state) if self.is_own_expansion(state) => {
                return self.commit(&state.isr, state.partition_epoch, now);
            }
            // The controller checks the partition epoch first, so it has not made the change.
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
            self.propose(|it| it.is_in_isr || it.broker == follower.broker);
        }
    }

    pub(super) fn is_in_maximal_isr(&self, follower: &Progress) -> bool {
        let proposed = self.pending.iter().flat_map(|it| &it.change.followers);
        follower.is_in_isr || proposed.map(|it| it.0).any(|it| it == follower.broker)
    }

    pub(super) fn commit(&mut self, isr: &[BrokerId], epoch: i32, now: Timestamp) -> IsrMoves {
        let mut moves = IsrMoves::default();
        self.partition_epoch = epoch;
        self.pending = None;
        for follower in &mut self.followers {
            let is_in_isr = isr.contains(&follower.broker);
            if is_in_isr && !follower.is_in_isr {
                // It may have joined at the high watermark, and gets time to reach the end.
                follower.caught_up_at = Some(now);
                moves.has_expanded = true;
            }
            moves.has_shrunk |= follower.is_in_isr && !is_in_isr;
            follower.is_in_isr = is_in_isr;
        }
        moves
    }

    fn propose(&mut self, is_member: impl Fn(&Progress) -> bool) {
        self.serial += 1;
        let members = self.followers.iter().filter(|it| is_member(it));
        let change = Change {
            key: self.key,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            leader: self.settings.broker,
            followers: members.map(|it| (it.broker, it.broker_epoch())).collect(),
            serial: self.serial,
        };
        self.pending = Some(Pending { change, stage: ChangeProgress::Unsent });
    }

    /// Whether a response is a state of this leadership whose ISR is the maximal one.
    fn is_own_expansion(&self, state: &Committed) -> bool {
        (state.leader, state.leader_epoch) == (self.settings.broker, self.leader_epoch)
            && state.partition_epoch >= self.partition_epoch
            && state.isr.len() == self.maximal_isr().count()
            && self.maximal_isr().all(|it| state.isr.contains(&it))
    }
}
