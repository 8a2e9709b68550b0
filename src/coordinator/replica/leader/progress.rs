//! The leader's knowledge of one follower.

use super::messages::{BROKER_EPOCH_NONE, FollowerFetch, Peer};
use crate::units::{BrokerId, Offset, Timestamp};

#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub broker: BrokerId,
    /// The follower's broker in the image; `None` if that broker is not registered.
    pub peer: Option<Peer>,
    /// Whether the follower is in the ISR that the controller has last reported.
    pub is_in_isr: bool,
    pub last_fetch: Option<LastFetch>,
    /// The latest time at which the leader's log ended at an offset that the follower has reached
    /// since.
    pub caught_up_at: Option<Timestamp>,
}

/// A fetch that has passed all checks. Its offset holds only for the process that has its broker
/// epoch.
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

    /// The follower's log end offset, if it has fetched.
    pub fn end(&self) -> Option<Offset> {
        self.last_fetch.map(|fetch| fetch.offset)
    }

    /// The follower's log start offset, if its last fetch had one.
    pub fn log_start(&self) -> Option<Offset> {
        self.last_fetch?.log_start
    }

    /// Whether `offset` lies between the start and the end of the follower's log.
    pub fn can_serve(&self, offset: Offset) -> bool {
        let Some(fetch) = self.last_fetch else { return false };
        fetch.log_start.is_none_or(|log_start| log_start <= offset) && offset <= fetch.offset
    }

    /// The broker epoch of the follower's last fetch.
    pub fn broker_epoch(&self) -> i64 {
        self.last_fetch.map_or(BROKER_EPOCH_NONE, |fetch| fetch.broker_epoch)
    }

    /// Whether a fetch with this epoch is from a process that has been replaced.
    pub fn is_outdated(&self, broker_epoch: i64) -> bool {
        let registered_epoch = self.peer.map_or(BROKER_EPOCH_NONE, |peer| peer.broker_epoch);
        let newest_epoch = registered_epoch.max(self.broker_epoch());
        broker_epoch != BROKER_EPOCH_NONE && broker_epoch < newest_epoch
    }

    /// Whether the controller would take the follower into the ISR, as far as the image tells
    /// (KIP-841). An offline replica may join, because joining is how a replica that was truncated
    /// for repair leaves the eligible leader replicas.
    pub fn is_eligible(&self) -> bool {
        let Some(peer) = self.peer else { return false };
        let Some(fetch) = self.last_fetch else { return false };
        let is_active = !peer.is_fenced && !peer.is_shutting_down;
        let is_from_registered_process =
            fetch.broker_epoch == BROKER_EPOCH_NONE || fetch.broker_epoch == peer.broker_epoch;
        is_active && is_from_registered_process
    }

    /// Whether the follower's broker is registered and unfenced, and the replica is not offline.
    pub fn is_online(&self) -> bool {
        self.peer.is_some_and(|peer| !peer.is_fenced && !peer.is_offline)
    }

    /// Whether the follower is eligible and not offline, so that it is likely to go on fetching.
    pub fn is_available(&self) -> bool {
        self.is_eligible() && self.peer.is_some_and(|peer| !peer.is_offline)
    }

    pub fn was_caught_up_within(&self, lag_ms_max: i64, now: Timestamp) -> bool {
        self.caught_up_at.is_some_and(|at| now.0.saturating_sub(at.0) <= lag_ms_max)
    }

    /// Records a fetch that has passed all checks. `leader_end` is the leader's stored end.
    pub fn note_fetch(&mut self, fetch: &FollowerFetch, leader_end: Offset, now: Timestamp) {
        let FollowerFetch { broker_epoch, offset, log_start, .. } = *fetch;
        let previous = self.last_fetch;
        self.last_fetch = Some(LastFetch { broker_epoch, offset, log_start, at: now, leader_end });

        // A replica that has lost records must not hold the high watermark back while it copies.
        let has_lost_records = previous.is_some_and(|previous| offset < previous.offset);
        if has_lost_records && !self.is_in_isr {
            self.caught_up_at = None;
        }

        if offset >= leader_end {
            self.caught_up_at = self.caught_up_at.max(Some(now));
        } else if let Some(previous) = previous
            && offset >= previous.leader_end
        {
            // Under steady writes a follower is never at the end, but it reaches the end that the
            // leader had at the previous fetch.
            self.caught_up_at = self.caught_up_at.max(Some(previous.at));
        }
    }
}
