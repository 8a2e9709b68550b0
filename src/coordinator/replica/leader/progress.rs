//! What the leader knows about one follower.

use super::messages::{BROKER_EPOCH_NONE, FollowerFetch, Peer};
use crate::units::{BrokerId, Offset, Timestamp};

#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub broker: BrokerId,
    pub peer: Option<Peer>,
    /// As the controller last told it.
    pub is_in_isr: bool,
    pub last_fetch: Option<LastFetch>,
    /// The last time at which the leader had nothing that the follower has not got since.
    pub caught_up_at: Option<Timestamp>,
}

/// One fetch that passed all checks. Its offset is true only of the process with its broker epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastFetch {
    pub broker_epoch: i64,
    pub offset: Offset,
    pub log_start: Option<Offset>,
    pub at: Timestamp,
    /// The leader's stored end at that time.
    leader_end: Offset,
}

impl Progress {
    pub fn new(broker: BrokerId) -> Progress {
        Progress { broker, peer: None, is_in_isr: false, last_fetch: None, caught_up_at: None }
    }

    /// Its log end offset, if it has fetched.
    pub fn end(&self) -> Option<Offset> {
        self.last_fetch.map(|it| it.offset)
    }

    /// That of its last fetch.
    pub fn broker_epoch(&self) -> i64 {
        self.last_fetch.map_or(BROKER_EPOCH_NONE, |it| it.broker_epoch)
    }

    /// Whether a fetch with this epoch is from a process that has been replaced.
    pub fn is_outdated(&self, broker_epoch: i64) -> bool {
        let registered = self.peer.map_or(BROKER_EPOCH_NONE, |it| it.broker_epoch);
        broker_epoch != BROKER_EPOCH_NONE && broker_epoch < registered.max(self.broker_epoch())
    }

    /// Whether the controller would take it into the ISR, as far as the image tells (KIP-841).
    /// An offline replica may join: that is how one that was cut while in the ELR leaves it.
    pub fn is_eligible(&self) -> bool {
        let (Some(peer), Some(fetch)) = (self.peer, self.last_fetch) else { return false };
        let is_active = !peer.is_fenced && !peer.is_shutting_down;
        is_active && [BROKER_EPOCH_NONE, peer.broker_epoch].contains(&fetch.broker_epoch)
    }

    /// Whether it is eligible and online, so that it can be expected to go on fetching.
    pub fn is_available(&self) -> bool {
        self.is_eligible() && self.peer.is_some_and(|it| !it.is_offline)
    }

    pub fn was_caught_up_within(&self, lag_ms_max: i64, now: Timestamp) -> bool {
        self.caught_up_at.is_some_and(|at| now.0.saturating_sub(at.0) <= lag_ms_max)
    }

    pub fn note(&mut self, fetch: &FollowerFetch, leader_end: Offset, now: Timestamp) {
        let FollowerFetch { broker_epoch, offset, log_start, .. } = *fetch;
        let new = LastFetch { broker_epoch, offset, log_start, at: now, leader_end };
        let previous = self.last_fetch.replace(new);
        // A replica that has lost records must not hold the high watermark back while it copies.
        if !self.is_in_isr && previous.is_some_and(|it| offset < it.offset) {
            self.caught_up_at = None;
        }
        // Under steady writes a follower is never at the end, but it reaches where the end was.
        let reached = previous.filter(|it| offset >= it.leader_end).map(|it| it.at);
        let caught_up_at = if offset >= leader_end { Some(now) } else { reached };
        self.caught_up_at = self.caught_up_at.max(caught_up_at);
    }
}
