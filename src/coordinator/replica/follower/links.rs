//! When the connections to the leaders are opened, woken and closed.

use std::collections::BTreeMap;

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
    /// A link ends at once when its leader leads nothing here or has restarted, so that nothing
    /// waits for a response that may never come.
    pub fn update_links<L: LeaderLink>(
        &mut self,
        links: &mut BTreeMap<BrokerId, L>,
        target_of: impl Fn(BrokerId) -> Option<L::Target>,
        open: impl Fn(L::Target) -> L,
        now: Timestamp,
    ) {
        let wanted = Vec::from_iter(self.leaders().filter_map(|id| Some((id, target_of(id)?))));
        let is_obsolete = |leader: &BrokerId, link: &mut L| {
            !wanted.iter().any(|(id, target)| id == leader && target == link.target())
        };
        for (leader, link) in links.extract_if(.., is_obsolete) {
            link.close();
            self.lost(leader, now);
        }
        for (leader, target) in wanted {
            links.entry(leader).or_insert_with(|| open(target)).wake();
        }
    }

    /// Calls [`Follower::done`], and wakes the link that waits for the task. Says whether the
    /// replica's role has to be decided again: an elected replica leads only after its last task.
    #[must_use]
    pub fn end_task(
        &mut self,
        ticket: Ticket,
        outcome: Result<(), String>,
        links: &mut BTreeMap<BrokerId, impl LeaderLink>,
        now: Timestamp,
    ) -> bool {
        if let Some(link) = self.done(ticket, outcome, now).and_then(|it| links.get_mut(&it)) {
            link.wake();
        }
        self.is_elected(ticket.key)
    }
}
