//! Members that speak the classic protocol in a group with the consumer protocol.
//!
//! A group has such *classic members* while its clients are migrated one by one. The coordinator
//! computes their assignments too, so the group has no leader. It makes a classic member pick up a
//! new assignment by telling it to join again.

use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::group::classic::{CONSUMER, Timer};
use crate::coordinator::group::consumer::heartbeat::Sender;
use crate::coordinator::group::consumer::{Member, MemberState, Transition};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::request::{Identity, Join, Sync};
use crate::coordinator::group::response::{Joined, Synced};
use crate::format::consumer_protocol::{Subscription, encode_assignment};
use crate::format::group_records::{ClassicMember, ModernMember};
use crate::sorting::DynSort;
use crate::units::TopicId;

/// The result of checking the members that a LeaveGroup names.
pub struct CheckedLeave {
    /// The outcome for each member, in the order of the request.
    pub outcomes: Vec<Result<(), GroupError>>,
    /// The members that may leave, without duplicates.
    pub leaving_ids: Vec<Arc<str>>,
}

impl Transition<'_> {
    /// Handles JoinGroup (Kafka's `classicGroupJoinToConsumerGroup`).
    ///
    /// # Errors
    /// The reason for which the member cannot join. MEMBER_ID_REQUIRED is returned inside an `Ok`
    /// response instead, because it comes with the id that the client has to use.
    pub fn join(&mut self, join: &Join) -> Result<Joined, GroupError> {
        self.check_room(&join.member)?;
        let subscription = self.check_protocols(join)?;
        let has_no_id = join.member.is_empty();
        if has_no_id && join.needs_id && join.instance.is_none() {
            return Ok(Joined::refused(&join.fresh_id, GroupError::MemberIdRequired));
        }

        let id = if has_no_id { &join.fresh_id } else { &join.member };
        let id: Arc<str> = id.as_str().into();
        let metadata = member_metadata(join, &subscription);
        self.check_fits(&id, &metadata)?;
        let sender = self.identify_classic_sender(&id, join)?;

        if let Sender::Replacement { old_id } = &sender {
            self.replace_static_member(old_id, &id);
        }
        let has_subscription_changed = self.update_member(&id, metadata, &sender, &join.client);
        self.update_target();
        let owned = self.owned_by_topic_id(&subscription);
        self.reconcile(&id, has_subscription_changed, Some(&owned))?;

        self.cancel_timer(Timer::Rejoin, &id);
        self.restart_session(&id);
        self.start_timer(Timer::Resync, &id, join.rebalance_timeout_ms);

        let member = self.group.member(&id).expect("it is a member now");
        Ok(Joined {
            error: None,
            member: id.to_string(),
            generation: member.epoch,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol: join.protocols.first().map(|(name, _)| name.clone()),
            leader: String::new(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Finds out how the sender of a JoinGroup relates to the present members.
    fn identify_classic_sender(&self, id: &Arc<str>, join: &Join) -> Result<Sender, GroupError> {
        let Some(instance) = &join.instance else {
            let is_member = self.group.member(id).is_some();
            return Ok(if is_member { Sender::ExistingMember } else { Sender::NewMember });
        };
        let has_no_id = join.member.is_empty();
        match self.group.static_member(instance) {
            None if has_no_id => Ok(Sender::NewMember),
            None => Err(GroupError::UnknownMemberId),
            Some(member) if has_no_id => Ok(Sender::Replacement { old_id: member.id.clone() }),
            Some(member) if member.id != *id => Err(GroupError::FencedInstanceId),
            Some(_) => Ok(Sender::ExistingMember),
        }
    }

    /// Checks that the joining client is a consumer that shares a protocol with all classic
    /// members. Returns the subscription of its preferred protocol.
    fn check_protocols(&self, join: &Join) -> Result<Subscription, GroupError> {
        let inconsistent = GroupError::InconsistentGroupProtocol;
        if join.protocol_type != CONSUMER {
            return Err(inconsistent);
        }

        let classic_members: Vec<&ClassicMember> =
            self.group.members().filter_map(|member| member.metadata.classic.as_ref()).collect();
        let is_supported_by_all = |protocol: &str| {
            classic_members.iter().all(|member| supports_protocol(member, protocol))
        };
        if !join.protocols.iter().any(|(name, _)| is_supported_by_all(name)) {
            return Err(inconsistent);
        }

        let (_, metadata) = join.protocols.first().ok_or(inconsistent)?;
        Subscription::decode(metadata).map_err(|_| inconsistent)
    }

    /// The partitions that a subscription reports as owned, without those of unknown topics.
    fn owned_by_topic_id(&self, subscription: &Subscription) -> Vec<(TopicId, Vec<i32>)> {
        let mut owned = Vec::new();
        for (name, partitions) in &subscription.owned {
            if let Some((topic_id, _)) = self.topics.by_name(name) {
                owned.push((topic_id, partitions.clone()));
            }
        }
        owned
    }

    /// Returns the sender of a request, who must be a classic member and name its current epoch.
    fn classic_member(&self, identity: &Identity) -> Result<&Member, GroupError> {
        self.check_member(&identity.member, identity.instance.as_deref())?;
        let member = self.group.member(&identity.member).ok_or(GroupError::UnknownMemberId)?;
        if !member.is_classic() {
            return Err(GroupError::UnknownMemberId);
        }
        if member.epoch != identity.generation {
            return Err(GroupError::IllegalGeneration);
        }
        Ok(member)
    }

    /// Handles SyncGroup, with which a member asks for its assignment (Kafka's
    /// `classicGroupSyncToConsumerGroup`).
    ///
    /// # Errors
    /// REBALANCE_IN_PROGRESS if the member has to join again, or another error if the request does
    /// not match the member.
    pub fn sync(&mut self, sync: &Sync) -> Result<Synced, GroupError> {
        let member = self.classic_member(&sync.identity)?.clone();
        let classic = member.metadata.classic.as_ref().expect("it was checked");
        let preferred_protocol = classic.protocols.first().map(|(name, _)| name);
        let has_wrong_type = sync.protocol_type.as_deref().is_some_and(|name| name != CONSUMER);
        let has_wrong_protocol =
            sync.protocol.is_some() && sync.protocol.as_ref() != preferred_protocol;
        if has_wrong_type || has_wrong_protocol {
            return Err(GroupError::InconsistentGroupProtocol);
        }

        // A revoking member is behind too, but it needs its reduced assignment to catch up.
        let is_behind = member.epoch < self.group.target_epoch().epoch;
        if is_behind && member.state != MemberState::Revoking {
            self.expect_rejoin(&member);
            return Err(GroupError::RebalanceInProgress);
        }

        self.cancel_timer(Timer::Resync, &member.id);
        self.restart_session(&member.id);
        Ok(Synced {
            protocol_type: sync.protocol_type.clone(),
            protocol: sync.protocol.clone(),
            assignment: encode_classic_assignment(classic, &self.assigned_by_name(&member)),
        })
    }

    /// The member's assigned partitions by topic name, without those of deleted topics.
    fn assigned_by_name(&self, member: &Member) -> Vec<(String, Vec<i32>)> {
        let mut assigned = Vec::new();
        for (topic_id, partitions) in &member.assigned {
            if let Some((name, _)) = self.topics.by_id(*topic_id) {
                assigned.push((name.to_owned(), partitions.keys().copied().collect()));
            }
        }
        assigned
    }

    /// Handles Heartbeat (Kafka's `classicGroupHeartbeatToConsumerGroup`).
    ///
    /// # Errors
    /// REBALANCE_IN_PROGRESS if the member has to join again to give up or to receive partitions,
    /// or another error if the request does not match the member.
    pub fn classic_heartbeat(&mut self, identity: &Identity) -> Result<(), GroupError> {
        let member = self.classic_member(identity)?.clone();
        self.restart_session(&member.id);

        let is_behind = member.epoch < self.group.target_epoch().epoch;
        let can_make_progress = match member.state {
            MemberState::Revoking => true,
            MemberState::Waiting => !self.is_target_owned_by_others(&member),
            MemberState::Stable | MemberState::Unknown => false,
        };
        if is_behind || can_make_progress {
            self.expect_rejoin(&member);
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Whether other members still own any partition of this member's target.
    fn is_target_owned_by_others(&self, member: &Member) -> bool {
        let Some(target) = self.group.target(&member.id) else { return false };
        for (topic, partitions) in target {
            for partition in partitions {
                if self.group.has_other_owner((*topic, *partition), &member.id) {
                    return true;
                }
            }
        }
        false
    }

    /// Gives the member its rebalance timeout to join again, unless that timer already runs.
    fn expect_rejoin(&mut self, member: &Member) {
        let timer = Timer::Rejoin(self.group.id.clone(), member.id.clone());
        if !self.timers.runs(&timer) {
            self.start_timer(Timer::Rejoin, &member.id, member.metadata.rebalance_timeout_ms);
        }
    }

    /// Checks the member ids and instance ids of a LeaveGroup, which may name members of either
    /// protocol (Kafka's `classicGroupLeaveToConsumerGroup`). The caller removes the members.
    pub fn check_leave(&self, members: &[(String, Option<String>)]) -> CheckedLeave {
        let mut leaving_ids: Vec<Arc<str>> = Vec::new();
        let mut outcomes = Vec::with_capacity(members.len());
        for (id, instance) in members {
            let instance = instance.as_deref();
            let static_member = instance.and_then(|instance| self.group.static_member(instance));
            let id = match static_member {
                // An administrator removes a static member by its instance id alone.
                Some(member) if id.is_empty() => member.id.clone(),
                _ => id.as_str().into(),
            };

            let outcome = self.check_member(&id, instance);
            if outcome.is_ok() && !leaving_ids.contains(&id) {
                leaving_ids.push(id);
            }
            outcomes.push(outcome);
        }
        CheckedLeave { outcomes, leaving_ids }
    }
}

fn supports_protocol(member: &ClassicMember, protocol: &str) -> bool {
    member.protocols.iter().any(|(name, _)| name == protocol)
}

/// Encodes an assignment for a classic member, in the version that the subscription of its
/// preferred protocol has.
pub fn encode_classic_assignment(
    member: &ClassicMember,
    partitions: &[(String, Vec<i32>)],
) -> Bytes {
    let subscription =
        member.protocols.first().and_then(|(_, metadata)| Subscription::decode(metadata).ok());
    let version = subscription.map_or(0, |subscription| subscription.version);
    Bytes::from(encode_assignment(version, partitions))
}

/// The metadata that the group stores for a classic member.
fn member_metadata(join: &Join, subscription: &Subscription) -> ModernMember {
    let mut topics = subscription.topics.clone();
    topics.dyn_sort();
    topics.dedup();
    ModernMember {
        instance: join.instance.clone(),
        rack: subscription.rack.clone().filter(|rack| !rack.is_empty()),
        client_id: join.client.id.clone(),
        client_host: join.client.host.clone(),
        topics,
        regex: Some(String::new()),
        rebalance_timeout_ms: join.rebalance_timeout_ms,
        assignor: None,
        classic: Some(ClassicMember {
            session_timeout_ms: join.session_timeout_ms,
            protocols: join.protocols.clone(),
        }),
    }
}
