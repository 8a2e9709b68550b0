//! Decides when a replica that the controller has elected may act as the leader.

use crate::replica::follower::{Follower, Key};

/// The state of the broker and of a replica's log, as far as it can prevent a leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Readiness {
    /// Whether the image of the metadata has this process's broker epoch. Another process may have
    /// taken the id.
    pub is_registered: bool,
    /// Whether the log is neither damaged nor offline.
    pub is_intact: bool,
    /// See [`Health::Refilling`](crate::replica::assignment::Health::Refilling).
    pub is_refilling: bool,
    /// Whether the broker is closing its logs.
    pub is_stopping: bool,
}

impl Readiness {
    /// Whether the replica is to lead now. `follower` must already have the current image's facts.
    ///
    /// A leadership that ends does not begin again in the same leader epoch, because a log is
    /// repaired only while another broker leads.
    pub fn may_lead(self, key: Key, follower: &Follower) -> bool {
        follower.is_elected(key)
            && self.is_registered
            && self.is_intact
            && !self.is_refilling
            && !follower.has_task(key)
            && !self.is_stopping
    }
}
