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
//! The *image* is this broker's copy of the cluster's metadata.
//!
//! Until the controller responds to a change, the leader cannot know whether that change was made.
//! So the high watermark waits for the *maximal ISR*: the members of the known ISR and of the
//! proposed one.
//!
//! Followers get only *stored* records, which are as durable as the partition's mode promises. So
//! the stored end takes the place of Kafka's log end offset. Times are those of a clock that never
//! goes back.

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
/// The value has to be kept for as long as the image names this broker as the leader, even while
/// the log is out of service. A new `Leadership` would not know of a change that the controller may
/// still make.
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
        leadership.update_followers(facts.replicas);
        leadership.commit(facts.isr, facts.partition_epoch, now);
        leadership.update_peers_and_min_isr(facts);
        leadership
    }

    /// Takes a new image in which this broker still leads, in the same leader epoch or a later one.
    /// Also to be called if only a broker's registration or a setting has changed.
    pub fn update(&mut self, facts: &Facts<'_>, next: Offset, now: Timestamp) -> IsrMoves {
        let mut moves = IsrMoves::default();
        if facts.partition_epoch >= self.partition_epoch {
            self.update_followers(facts.replicas);
        }
        // A pending change names the old partition epoch, so the controller can't make it any more.
        if facts.partition_epoch > self.partition_epoch {
            moves = self.commit(facts.isr, facts.partition_epoch, now);
        }
        if facts.leader_epoch > self.leader_epoch {
            self.begin_epoch(facts.leader_epoch, next, now);
        }
        self.update_peers_and_min_isr(facts);
        moves
    }

    /// The offset that the high watermark must not pass, or `None` if no other replica counts.
    /// Offset 0 makes it stand still.
    pub fn limit(&self, now: Timestamp) -> Option<Offset> {
        // The controller may elect a replica that left such a small ISR, as if it had everything.
        if self.is_under_min_isr() {
            return Some(Offset(0));
        }

        self.followers
            .iter()
            .filter(|follower| self.is_in_maximal_isr(follower) || self.may_join(follower, now))
            .map(|follower| follower.end().unwrap_or(Offset(0)))
            .min()
    }

    /// Whether a follower has recently caught up, and so is about to join the ISR. The high
    /// watermark waits for such a follower, which under load might otherwise never reach it.
    fn may_join(&self, follower: &Progress, now: Timestamp) -> bool {
        follower.is_available() && follower.was_caught_up_within(self.settings.lag_ms_max, now)
    }

    /// Hands on the results of an event: the limit of the high watermark for the log, and any new
    /// change for the controller. The limit comes first, because the controller may add a follower
    /// as soon as it is asked.
    pub fn carry_out(
        &mut self,
        now: Timestamp,
        set_limit: impl FnOnce(Offset),
        send_change: impl FnOnce(Change),
    ) {
        set_limit(self.limit(now).unwrap_or(Offset::MAX));
        if let Some(change) = self.pop_change() {
            send_change(change);
        }
    }

    /// The epoch in which this broker leads.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The ISR that the controller has last reported, with this broker first.
    pub fn isr(&self) -> impl Iterator<Item = BrokerId> {
        let members = self.followers.iter().filter(|follower| follower.is_in_isr);
        [self.settings.broker].into_iter().chain(members.map(|member| member.broker))
    }

    /// The ISR together with the members of a pending change.
    pub fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> {
        let members = self.followers.iter().filter(|follower| self.is_in_maximal_isr(follower));
        [self.settings.broker].into_iter().chain(members.map(|member| member.broker))
    }

    /// Whether a follower is in the ISR, and so must not be throttled.
    pub fn is_in_isr(&self, broker: BrokerId) -> bool {
        self.isr().any(|member| member == broker)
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
        self.followers.iter().any(|follower| !follower.is_in_isr)
    }

    fn follower(&self, broker: BrokerId) -> Option<&Progress> {
        self.followers.iter().find(|follower| follower.broker == broker)
    }

    /// Makes `followers` match the partition's replicas. A replica that stays keeps its progress.
    fn update_followers(&mut self, replicas: &[BrokerId]) {
        let this_broker = self.settings.broker;
        let other_brokers = replicas.iter().copied().filter(|broker| *broker != this_broker);
        let known_brokers = self.followers.iter().map(|follower| follower.broker);
        if other_brokers.clone().eq(known_brokers) {
            return;
        }
        let progress_of = |broker| self.follower(broker).copied().unwrap_or(Progress::new(broker));
        self.followers = other_brokers.map(progress_of).collect();
    }

    fn update_peers_and_min_isr(&mut self, facts: &Facts<'_>) {
        self.min_isr = facts.min_isr;
        for follower in &mut self.followers {
            follower.peer = (facts.peer)(follower.broker);
        }
    }

    fn begin_epoch(&mut self, epoch: LeaderEpoch, next: Offset, now: Timestamp) {
        // In an epoch that this broker never saw, another leader may have truncated the followers.
        let has_missed_epoch = epoch.0 - 1 != self.leader_epoch.0;
        self.leader_epoch = epoch;
        self.epoch_start = next;
        self.pending = None;
        for follower in &mut self.followers {
            if has_missed_epoch {
                follower.last_fetch = None;
            }
            follower.caught_up_at = follower.is_in_isr.then_some(now);
        }
    }

    /// The offset at which this leader epoch starts. It is at most `next`, because a failed write
    /// takes offsets back, even those from before the election.
    fn epoch_start(&self, next: Offset) -> Offset {
        self.epoch_start.min(next)
    }
}
