//! Decides when the connections to the leaders are opened, woken and closed.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::{Follower, Ticket};
use crate::units::{BrokerId, Timestamp};

/// A connection to one leader, with the task that sends the follower's requests over it.
pub trait LeaderLink {
    /// Identifies one run of the leader's process.
    type Target: PartialEq;

    /// The process that the link was opened for.
    fn target(&self) -> &Self::Target;

    /// Makes the task call [`Follower::next`] again, instead of waiting.
    fn wake(&mut self);

    /// Ends the task. The follower must hear no more from it.
    fn close(self);
}

impl Follower {
    /// Keeps one link for each leader, and wakes them all. To be called after new facts.
    ///
    /// A link is closed at once when its leader has restarted or no longer leads a followed
    /// partition, so that nothing waits for a response that may never come.
    pub fn update_links<L: LeaderLink>(
        &mut self,
        links: &mut BTreeMap<BrokerId, L>,
        target_of: impl Fn(BrokerId) -> Option<L::Target>,
        open: impl Fn(L::Target) -> L,
        now: Timestamp,
    ) {
        let mut targets = Vec::new();
        for leader in self.leaders() {
            if let Some(target) = target_of(leader) {
                targets.push((leader, target));
            }
        }

        let is_obsolete = |leader: &BrokerId, link: &mut L| {
            !targets.iter().any(|(id, target)| id == leader && target == link.target())
        };
        for (leader, link) in links.extract_if(.., is_obsolete) {
            link.close();
            self.lost(leader, now);
        }

        for (leader, target) in targets {
            let link = links.entry(leader).or_insert_with(|| open(target));
            link.wake();
        }
    }

    /// Calls [`Follower::done`], and wakes the link that waits for the task. Returns whether the
    /// replica's role has to be decided again: an elected replica leads only after its last task.
    #[must_use]
    pub fn end_task(
        &mut self,
        ticket: Ticket,
        outcome: Result<(), impl Display>,
        links: &mut BTreeMap<BrokerId, impl LeaderLink>,
        now: Timestamp,
    ) -> bool {
        let leader_to_wake = self.done(ticket, outcome, now);
        if let Some(leader) = leader_to_wake
            && let Some(link) = links.get_mut(&leader)
        {
            link.wake();
        }
        self.is_elected(ticket.key)
    }
}
