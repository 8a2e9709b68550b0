//! Decides when a replica whose log has a fault counts as failed, when its damaged records are
//! dropped (it is *cut*), and when it is sound again.
//!
//! The caller checks such replicas periodically. Apart from the delays, each check decides from
//! the present state alone. Times are milliseconds of a monotonic clock.

use std::collections::{BTreeMap, BTreeSet};

use super::assignment::{Health, Replica, ReplicaId};
use super::follower::Follower;
use crate::backoff::Backoff;

/// The delays of healing.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// A log that has been read-only for this long is failed. Until then retention may free space,
    /// and producers with `acks=all` wait for the replica.
    pub read_only_ms_max: u64,
    /// The pause after the first attempt to heal a replica. Each further attempt doubles it.
    pub pause_ms_min: u64,
    /// The longest pause.
    pub pause_ms_max: u64,
}

/// The condition of a replica's open log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// The log takes appends and has no known damage.
    Working,
    /// The log has all its records, but takes no appends.
    ReadOnly,
    /// The log is damaged or offline, so it may lack records that it has confirmed.
    Broken,
}

/// The change of a replica's [`Health`] that a check asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transition {
    /// The replica becomes failed, or stays so.
    Fail {
        /// Whether records may be lost, so that the broker must not claim a clean stop.
        is_loss: bool,
    },
    /// The replica is no longer failed. If it was cut, it is still refilling.
    EndFailure,
    /// The replica has fetched again what the cut took.
    EndRefill,
}

/// The timers of one shard's faulty replicas.
#[derive(Debug)]
pub struct Healing {
    timing: Timing,
    read_only_since_ms: BTreeMap<ReplicaId, u64>,
    /// The last attempt to heal each replica. It is kept after a success, so that a failing disk
    /// does not flap in and out of the ISR.
    attempts: BTreeMap<ReplicaId, Attempt>,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    /// The earliest time of the next attempt.
    next_ms: u64,
    pause_ms: u64,
    /// Whether this attempt was allowed to cut the log.
    may_cut: bool,
}

impl Healing {
    /// Begins without faulty replicas.
    pub fn new(timing: Timing) -> Healing {
        Healing { timing, read_only_since_ms: BTreeMap::new(), attempts: BTreeMap::new() }
    }

    /// Forgets old attempts, and the read-only times of the replicas that are not `faulty`.
    pub fn prune(&mut self, faulty: &BTreeSet<ReplicaId>, now_ms: u64) {
        self.read_only_since_ms.retain(|id, _| faulty.contains(id));
        self.attempts.retain(|_, attempt| now_ms < attempt.next_ms + self.timing.pause_ms_max);
    }

    /// Checks a replica whose log is open.
    pub fn check(
        &mut self,
        replica: &Replica,
        condition: Condition,
        follower: &Follower,
        now_ms: u64,
    ) -> Option<Transition> {
        if condition == Condition::ReadOnly {
            let since_ms = *self.read_only_since_ms.entry(replica.id).or_insert(now_ms);
            if since_ms + self.timing.read_only_ms_max <= now_ms && replica.is_dispensable() {
                return Some(Transition::Fail { is_loss: false });
            }
        } else {
            self.read_only_since_ms.remove(&replica.id);
        }
        if condition == Condition::Broken {
            return Some(Transition::Fail { is_loss: true });
        }

        let lag = follower.status(replica.id).and_then(|status| status.lag);
        match replica.health {
            Health::Failed => Some(Transition::EndFailure),
            Health::Refilling if replica.is_refilled(lag) => Some(Transition::EndRefill),
            Health::Refilling | Health::Sound => None,
        }
    }

    /// Whether a failed replica is to be cut now, which makes it [`Health::Refilling`]. `follower`
    /// must already know of the failure.
    ///
    /// The cut waits for a fetch in flight. That fetch may still bring the replica into the ISR,
    /// and the leader would then count on records that are gone.
    pub fn begin_cut(&mut self, replica: &Replica, follower: &Follower, now_ms: u64) -> bool {
        let is_quiet = !follower.has_task(replica.id) && !follower.is_confirming(replica.id);
        if !replica.may_be_cut() || !is_quiet {
            return false;
        }
        self.begin_attempt(replica, now_ms)
    }

    /// Begins an attempt to cut or reopen the replica if one is due, and returns whether it did.
    /// The first attempt that may cut does not wait for the pause.
    pub fn begin_attempt(&mut self, replica: &Replica, now_ms: u64) -> bool {
        let last_attempt = self.attempts.get(&replica.id).copied();
        let may_cut = replica.may_be_cut();
        if let Some(last_attempt) = last_attempt {
            let is_first_cut = may_cut && !last_attempt.may_cut;
            if now_ms < last_attempt.next_ms && !is_first_cut {
                return false;
            }
        }

        let backoff = Backoff::from_millis(self.timing.pause_ms_min, self.timing.pause_ms_max);
        let pause_ms = backoff.after_ms(last_attempt.map_or(0, |attempt| attempt.pause_ms));
        let next_ms = now_ms + pause_ms;
        self.attempts.insert(replica.id, Attempt { next_ms, pause_ms, may_cut });
        true
    }
}
