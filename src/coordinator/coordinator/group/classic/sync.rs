//! SyncGroup and Heartbeat in a classic group.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::coordinator::Ticket;
use crate::coordinator::group::classic::group::State;
use crate::coordinator::group::classic::transition::{Timer, Transition};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::request::{Identity, Sync};
use crate::coordinator::group::response::{GroupResponse, Synced};

impl Transition<'_> {
    /// Handles SyncGroup, with which a member asks for its assignment (Kafka's
    /// `classicGroupSyncToClassicGroup`). The response waits until the leader has sent the
    /// assignments in its own SyncGroup.
    pub fn sync(&mut self, ticket: Ticket, sync: Sync) {
        if let Err(error) = self.check_sync(&sync) {
            return self.refuse_sync(ticket, error);
        }

        let id = sync.identity.member;
        match self.group.state() {
            State::Empty | State::Preparing { .. } => {
                self.refuse_sync(ticket, GroupError::RebalanceInProgress);
            }
            State::Completing => {
                let member = self.group.member_mut(&id).expect("it was checked");
                if let Some(earlier_ticket) = member.sync_ticket.replace(ticket) {
                    self.refuse_sync(earlier_ticket, GroupError::RebalanceInProgress);
                }
                self.mark_synced(&id);
                if self.group.is_leader(&id) {
                    self.apply_assignments(sync.assignments);
                }
            }
            State::Stable => {
                self.mark_synced(&id);
                self.respond_with_assignment(ticket, &id);
            }
        }
    }

    fn check_sync(&self, sync: &Sync) -> Result<(), GroupError> {
        self.group.check_member_and_generation(&sync.identity)?;

        let conflicts = |in_request: &Option<String>, in_group: &Option<String>| {
            in_request.is_some() && in_group.is_some() && in_request != in_group
        };
        if conflicts(&sync.protocol_type, &self.group.protocol_type)
            || conflicts(&sync.protocol, &self.group.protocol)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        Ok(())
    }

    /// Notes that a member has asked for its assignment.
    fn mark_synced(&mut self, id: &str) {
        self.group.unsynced.remove(id);
        if self.group.unsynced.is_empty() {
            self.cancel_timer(Timer::Sync);
        }
    }

    /// Stores the leader's assignments, makes the group stable, and responds to the members that
    /// wait. A member that the leader has left out gets an empty assignment.
    fn apply_assignments(&mut self, assignments: Vec<(String, Bytes)>) {
        let mut assignments: BTreeMap<String, Bytes> = assignments.into_iter().collect();
        let ids = self.group.member_ids();
        for id in &ids {
            let member = self.group.member_mut(id).expect("one of its members");
            member.assignment = assignments.remove(id.as_ref()).unwrap_or_default();
        }

        let record = self.group.as_record();
        if !self.settings.fits(&record) {
            // Kafka fails in the same way when it tries to write the record.
            self.abort_assignment(GroupError::UnknownServerError);
            return self.prepare_rebalance();
        }
        // As in Kafka, the record has the timestamp of the previous state, because the group
        // becomes stable only after the record is made.
        self.out.write(vec![record]);
        self.group.enter(State::Stable, self.now);

        for id in &ids {
            let member = self.group.member_mut(id).expect("one of its members");
            if let Some(ticket) = member.sync_ticket.take() {
                self.respond_with_assignment(ticket, id);
                self.restart_session(id);
            }
        }
    }

    fn respond_with_assignment(&mut self, ticket: Ticket, id: &str) {
        let member = self.group.member(id).expect("it was checked");
        let response = Synced {
            protocol_type: self.group.protocol_type.clone(),
            protocol: self.group.protocol.clone(),
            assignment: member.assignment.clone(),
        };
        self.respond(ticket, GroupResponse::Sync(Ok(response)));
    }

    /// Handles Heartbeat, which extends the member's session (Kafka's
    /// `classicGroupHeartbeatToClassicGroup`).
    ///
    /// # Errors
    /// REBALANCE_IN_PROGRESS if the member has to join again, or another error if the sender is not
    /// a member of this generation.
    pub fn heartbeat(&mut self, identity: &Identity) -> Result<(), GroupError> {
        self.group.check_member_and_generation(identity)?;
        self.restart_session(&identity.member);
        match self.group.state() {
            State::Empty => Err(GroupError::UnknownMemberId),
            State::Preparing { .. } => Err(GroupError::RebalanceInProgress),
            State::Completing | State::Stable => Ok(()),
        }
    }
}
