//! JoinGroup in a classic group.
//!
//! A client joins first without a member id. A static member, which has an instance id, gets its
//! member id at once. A recent client without an instance id gets a *pending* id, and has to join
//! again with it.

use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::Ticket;
use crate::coordinator::group::classic::group::{Member, State, protocols_len};
use crate::coordinator::group::classic::transition::Transition;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::request::Join;
use crate::coordinator::group::response::GroupResponse;
use crate::coordinator::group::settings::NEW_MEMBER_TIMEOUT_MS;
use crate::format::group_records::MemberMetadata;

/// The largest number of protocols that real clients send. They send more than one while a group
/// moves from one protocol to another.
const PROTOCOLS_OF_A_MEMBER: usize = 4;

impl Transition<'_> {
    /// Handles JoinGroup (Kafka's `classicGroupJoinToClassicGroup`).
    pub fn join(&mut self, ticket: Ticket, join: Join) {
        if !self.has_room_for(&join.member) {
            self.group.pending_ids.remove(join.member.as_str());
            return self.refuse_join(ticket, "", GroupError::GroupMaxSizeReached);
        }
        if let Err(error) = self.check_metadata_size(&join) {
            return self.refuse_join(ticket, &join.member, error);
        }
        if !self.group.supports(&join.protocol_type, &join.protocols) {
            return self.refuse_join(ticket, &join.member, GroupError::InconsistentGroupProtocol);
        }

        if !join.member.is_empty() {
            self.join_with_id(ticket, join);
        } else if let Some(old_id) = self.replaced_member_id(&join) {
            self.replace_static_member(ticket, &old_id, join);
        } else if join.needs_id && join.instance.is_none() {
            self.give_pending_id(ticket, &join);
        } else {
            self.add_member(ticket, join.fresh_id.as_str().into(), join);
        }
    }

    /// Whether the member can join within `group.max.size` (Kafka's `acceptJoiningMember`).
    fn has_room_for(&self, member_id: &str) -> bool {
        let members_max = self.settings.members_max;
        let member = self.group.member(member_id);
        match self.group.state() {
            State::Empty => true,
            State::Preparing { .. } => {
                member.is_some_and(Member::is_joining) || self.group.joining_count() < members_max
            }
            State::Completing | State::Stable => member.is_some() || self.group.len() < members_max,
        }
    }

    /// Checks that the group can store the member's protocols with their metadata.
    ///
    /// Kafka's only limit is the size of a generation's record, which holds the metadata of one
    /// protocol for each member. It refuses the SyncGroup that would write a larger record. The
    /// limit here admits every group whose record fits a batch, provided that its members send at
    /// most [`PROTOCOLS_OF_A_MEMBER`] protocols.
    fn check_metadata_size(&self, join: &Join) -> Result<(), GroupError> {
        let limit = PROTOCOLS_OF_A_MEMBER * self.settings.write_bytes_max;
        let new_len = protocols_len(&join.protocols);
        if new_len > limit {
            return Err(GroupError::UnknownServerError);
        }

        let replaced_id = self.replaced_member_id(join);
        let former = self.group.member(replaced_id.as_deref().unwrap_or(&join.member));
        let former_len = former.map_or(0, |member| protocols_len(&member.protocols));
        if self.group.total_protocols_len() - former_len + new_len > limit {
            return Err(GroupError::GroupMaxSizeReached);
        }
        Ok(())
    }

    /// The former id of a static member that comes back without its member id.
    fn replaced_member_id(&self, join: &Join) -> Option<Arc<str>> {
        if !join.member.is_empty() {
            return None;
        }
        self.group.static_member_id(join.instance.as_deref()?)
    }

    /// Gives a new client its member id, with which it has to join within its session timeout.
    fn give_pending_id(&mut self, ticket: Ticket, join: &Join) {
        if self.group.pending_ids.len() >= self.settings.members_max {
            return self.refuse_join(ticket, "", GroupError::GroupMaxSizeReached);
        }
        let id: Arc<str> = join.fresh_id.as_str().into();
        self.group.pending_ids.insert(id.clone());
        self.start_session(&id, i64::from(join.session_timeout_ms));
        self.refuse_join(ticket, &id, GroupError::MemberIdRequired);
    }

    fn add_member(&mut self, ticket: Ticket, id: Arc<str>, join: Join) {
        if self.group.len() == 0 {
            self.group.protocol_type = Some(join.protocol_type);
        }
        if matches!(self.group.state(), State::Preparing { initial: true }) {
            self.group.initial_delay.has_new_member = true;
        }

        let metadata = MemberMetadata {
            id: id.to_string(),
            instance: join.instance,
            client_id: join.client.id,
            client_host: join.client.host,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            session_timeout_ms: join.session_timeout_ms,
            subscription: Bytes::new(),
            assignment: Bytes::new(),
        };
        let mut member = Member::new(id.clone(), metadata, join.protocols);
        member.is_new = true;
        self.group.add(member, Some(ticket));

        self.start_session(&id, NEW_MEMBER_TIMEOUT_MS);
        self.rebalance_or_complete();
    }

    /// Handles a join that names a member id, which is either pending or belongs to a member.
    fn join_with_id(&mut self, ticket: Ticket, join: Join) {
        let id = join.member.clone();
        if self.group.pending_ids.contains(id.as_str()) {
            if join.instance.is_some() {
                // Static members never get a pending id, so this id belongs to another client.
                return self.refuse_join(ticket, &id, GroupError::UnknownMemberId);
            }
            return self.add_member(ticket, id.as_str().into(), join);
        }
        if let Err(error) = self.group.check_member(&id, join.instance.as_deref()) {
            return self.refuse_join(ticket, &id, error);
        }

        let member = self.group.member(&id).expect("it was checked");
        let has_other_protocols = member.protocols != join.protocols;
        let needs_rebalance = match self.group.state() {
            State::Empty => return self.refuse_join(ticket, &id, GroupError::UnknownMemberId),
            State::Preparing { .. } => true,
            State::Completing => has_other_protocols,
            // The leader joins again when it wants to compute new assignments.
            State::Stable => has_other_protocols || self.group.is_leader(&id),
        };
        if needs_rebalance {
            self.update_member(ticket, &id, join);
            self.rebalance_or_complete();
        } else {
            let response = self.join_response(&id);
            self.respond(ticket, GroupResponse::Join(response));
        }
    }

    /// Stores the protocols and timeouts of a member that joins again, and lets its request wait.
    fn update_member(&mut self, ticket: Ticket, id: &str, join: Join) {
        if let Some(earlier_ticket) = self.group.update(id, join, ticket) {
            // The client has given up waiting for the response to its earlier join.
            self.refuse_join(earlier_ticket, id, GroupError::RebalanceInProgress);
        }
    }

    /// Gives a static member that comes back without its member id its former place under a new id
    /// (Kafka's `updateStaticMemberThenRebalanceOrCompleteJoin`).
    fn replace_static_member(&mut self, ticket: Ticket, old_id: &str, join: Join) {
        let can_skip_assignment = join.can_skip_assignment;
        let former_leader = self.group.leader_id_or_empty();
        let new_id: Arc<str> = join.fresh_id.as_str().into();

        let waiting = self.group.replace_id(old_id, &new_id);
        if let Some(old_ticket) = waiting.join {
            self.refuse_join(old_ticket, old_id, GroupError::FencedInstanceId);
        }
        if let Some(old_ticket) = waiting.sync {
            self.refuse_sync(old_ticket, GroupError::FencedInstanceId);
        }
        self.cancel_session(old_id);
        self.restart_session(&new_id);
        self.update_member(ticket, &new_id, join);

        match self.group.state() {
            State::Stable if self.would_keep_protocol() => {
                // No rebalance is needed, so the member gets its response at once.
                self.group.take_join_ticket(&new_id);
                self.write_group();
                let mut response = self.join_response(&new_id);
                if can_skip_assignment {
                    response.skip_assignment = self.group.is_leader(&new_id);
                } else {
                    // An older client must not learn that it is the leader, or it would compute
                    // assignments without a rebalance.
                    response.leader = former_leader;
                    response.members = Vec::new();
                }
                self.respond(ticket, GroupResponse::Join(response));
            }
            State::Stable | State::Completing => self.prepare_rebalance(),
            State::Preparing { .. } => self.complete_rejoin_if_all_joined(),
            State::Empty => unreachable!("a group with a static member is not empty"),
        }
    }

    /// Whether the members would elect the group's present protocol again.
    fn would_keep_protocol(&self) -> bool {
        self.group.protocol == Some(self.group.elect_protocol())
    }
}
