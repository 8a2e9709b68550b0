//! The leader: which followers are in sync, and how far the high watermark may go.
//!
//! ```text
//! update(facts)      the image has changed
//! note_fetch(fetch)  a follower has asked for records -> perhaps a larger ISR
//! tick()             every half of the lag time       -> perhaps a smaller ISR
//! pop_change()       -> IsrQueue -> the controller -> settle(outcome)
//! limit()            -> the log, after each of these and before it stores anything more
//! ```
//!
//! Nobody knows whether the controller has made a change that it has not answered. So the high
//! watermark waits for the *maximal ISR*: the members of the known ISR and of the proposed one.
//!
//! Followers get only what is stored, so the stored end takes the place of Kafka's log end offset.
//! Times are those of a clock that never goes back.

mod messages;

mod readiness;

mod progress;

mod fetch;

mod isr;

mod clients;

mod status;

mod queue;

pub use isr::LagTimer;
pub use messages::{
    BROKER_EPOCH_NONE, Change, Committed, Facts, FetchDecision, FollowerFetch, IsrMoves, LogView,
    Outcome, Peer, Settings, code,
};
pub use queue::{CHANGES_PER_REQUEST_MAX, IsrQueue};
pub use readiness::Readiness;
pub use status::{FollowerStatus, OutOfSync};

use super::follower::Key;
use crate::units::{BrokerId, LeaderEpoch, Offset, Timestamp};
use isr::Pending;
use progress::Progress;

/// One partition that this broker leads.
///
/// It has to be kept for as long as the image names this broker as the leader, even while the log
/// is out of service. A new one would not know of a change that the controller may still make.
#[derive(Debug)]
pub struct Leadership {
    key: Key,
    settings: Settings,
    leader_epoch: LeaderEpoch,
    /// The log's next offset at the election. Earlier leaders have committed nothing beyond it.
    epoch_start: Offset,
    /// The epoch of the known ISR. The controller's response may put it ahead of the image.
    partition_epoch: i32,
    min_isr: usize,
    /// The other replicas, in the image's order.
    followers: Vec<Progress>,
    pending: Option<Pending>,
    /// The number of the last change.
    serial: u64,
}

impl Leadership {
    /// Begins to lead a log whose next offset is `next`.
    pub fn new(settings: Settings, facts: &Facts<'_>, next: Offset, now: Timestamp) -> Leadership {
        let mut leadership = Leadership {
            key: facts.key,
            settings,
            leader_epoch: facts.leader_epoch,
            epoch_start: next,
            partition_epoch: facts.partition_epoch,
            min_isr: facts.min_isr,
            followers: Vec::new(),
            pending: None,
            serial: 0,
        };
        leadership.take_replicas(facts.replicas);
        leadership.commit(facts.isr, facts.partition_epoch, now);
        leadership.take_peers(facts);
        leadership
    }

    /// Takes a new image in which this broker still leads, in the same leader epoch or a later one.
    /// Also to be called if only a broker's registration or a setting has changed.
    pub fn update(&mut self, facts: &Facts<'_>, next: Offset, now: Timestamp) -> IsrMoves {
        let mut moves = IsrMoves::default();
        if facts.partition_epoch >= self.partition_epoch {
            self.take_replicas(facts.replicas);
        }
        // A pending change names the old partition epoch, so the controller can't make it any more.
        if facts.partition_epoch > self.partition_epoch {
            moves = self.commit(facts.isr, facts.partition_epoch, now);
        }
        if facts.leader_epoch > self.leader_epoch {
            self.begin_epoch(facts.leader_epoch, next, now);
        }
        self.take_peers(facts);
        moves
    }

    /// The offset that the high watermark must not pass, or `None` if no other replica counts.
    /// Offset 0 makes it stand still.
    pub fn limit(&self, now: Timestamp) -> Option<Offset> {
        // The controller may elect a replica that left such a small ISR, as if it had everything.
        if self.is_under_min_isr() {
            return Some(Offset(0));
        }
        // Without this, a follower that returns under load might never reach the high watermark.
        let is_about_to_join = |it: &Progress| {
            it.is_available() && it.was_caught_up_within(self.settings.lag_ms_max, now)
        };
        let counts = |it: &&Progress| self.is_in_maximal_isr(it) || is_about_to_join(it);
        self.followers.iter().filter(counts).map(|it| it.end().unwrap_or(Offset(0))).min()
    }

    /// Hands on the results of an event: the limit of the high watermark for the log, and any new
    /// change for the controller. The limit comes first, because the controller may add a follower
    /// as soon as it is asked.
    pub fn carry_out(
        &mut self,
        now: Timestamp,
        set_limit: impl FnOnce(Offset),
        ask: impl FnOnce(Change),
    ) {
        set_limit(self.limit(now).unwrap_or(Offset::MAX));
        if let Some(change) = self.pop_change() {
            ask(change);
        }
    }

    /// The epoch in which it leads.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The ISR as the controller last told it, with this broker first.
    pub fn isr(&self) -> impl Iterator<Item = BrokerId> {
        let members = self.followers.iter().filter(|it| it.is_in_isr).map(|it| it.broker);
        [self.settings.broker].into_iter().chain(members)
    }

    /// The ISR together with the members of a pending change.
    pub fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> {
        let members = self.followers.iter().filter(|it| self.is_in_maximal_isr(it));
        [self.settings.broker].into_iter().chain(members.map(|it| it.broker))
    }

    /// Whether a follower is in the ISR, and so must not be throttled.
    pub fn is_in_isr(&self, broker: BrokerId) -> bool {
        self.isr().any(|it| it == broker)
    }

    /// `min.insync.replicas`, but not more than there are replicas.
    pub fn min_isr(&self) -> usize {
        self.min_isr.min(self.followers.len() + 1)
    }

    /// Whether the high watermark stands still and writes with acks=all are refused.
    pub fn is_under_min_isr(&self) -> bool {
        self.isr().count() < self.min_isr()
    }

    /// Whether a replica is outside the ISR.
    pub fn is_under_replicated(&self) -> bool {
        self.followers.iter().any(|it| !it.is_in_isr)
    }

    fn take_replicas(&mut self, replicas: &[BrokerId]) {
        let own = self.settings.broker;
        let others = || replicas.iter().copied().filter(|it| *it != own);
        if others().eq(self.followers.iter().map(|it| it.broker)) {
            return;
        }
        let known = |broker| self.followers.iter().find(|it| it.broker == broker).copied();
        self.followers = others().map(|it| known(it).unwrap_or(Progress::new(it))).collect();
    }

    fn take_peers(&mut self, facts: &Facts<'_>) {
        self.min_isr = facts.min_isr;
        for follower in &mut self.followers {
            follower.peer = (facts.peer)(follower.broker);
        }
    }

    fn begin_epoch(&mut self, epoch: LeaderEpoch, next: Offset, now: Timestamp) {
        // In an epoch that this broker never saw, another leader may have truncated the followers.
        let has_missed_one = epoch.0 - 1 != self.leader_epoch.0;
        self.leader_epoch = epoch;
        self.epoch_start = next;
        self.pending = None;
        for follower in &mut self.followers {
            if has_missed_one {
                follower.last_fetch = None;
            }
            follower.caught_up_at = follower.is_in_isr.then_some(now);
        }
    }

    /// A failed write takes offsets back, also those from before the election.
    fn epoch_start(&self, next: Offset) -> Offset {
        self.epoch_start.min(next)
    }
}
