//! Passes requests and timeouts to the groups that have the consumer protocol (KIP-848).
//!
//! Such a group may also have *classic members*, which still send JoinGroup, SyncGroup, Heartbeat
//! and LeaveGroup.

use std::sync::Arc;

use crate::coordinator::Ticket;
use crate::coordinator::group::classic::State;
use crate::coordinator::group::consumer::{
    ConsumerGroup, Departure, Transition, check_heartbeat, check_pattern, is_leaving,
};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::machine::{GroupCoordinator, GroupOutput};
use crate::coordinator::group::request::{ConsumerHeartbeat, Identity, Join, Leave, Sync};
use crate::coordinator::group::response::{
    Beat, DescribedConsumerGroup, GroupResponse, Joined, Synced,
};
use crate::format::group_records::TEXT_BYTES_MAX;
use crate::units::Timestamp;

impl GroupCoordinator {
    /// Applies one event to a group with the consumer protocol, and writes the records of its
    /// changes. Returns `None` if there is no such group.
    pub(super) fn consumer_transition<T>(
        &mut self,
        name: &str,
        now: Timestamp,
        out: &mut GroupOutput,
        event: impl FnOnce(&mut Transition<'_>) -> T,
    ) -> Option<T> {
        let mut transition = Transition {
            group: self.consumers.get_mut(name)?,
            timers: &mut self.timers,
            settings: &self.settings,
            topics: &*self.topics,
            now,
            room_bytes: self.room.existing_bytes,
            records: Vec::new(),
        };
        let outcome = event(&mut transition);

        let Transition { group, records, .. } = transition;
        if !records.is_empty() {
            self.sizes.mark_stale(&group.id);
        }
        self.write_all(out, records);
        Some(outcome)
    }

    pub(super) fn uses_consumer_protocol(&self, name: &str) -> bool {
        self.consumers.contains_key(name)
    }

    /// Handles ConsumerGroupDescribe for one group.
    pub(super) fn describe_consumer_group(&self, name: &str) -> Option<DescribedConsumerGroup> {
        let default_assignor = self.settings.consumer.assignors[0].name();
        self.consumers.get(name).map(|group| group.describe(default_assignor))
    }

    /// Handles ConsumerGroupHeartbeat.
    pub(super) fn consumer_heartbeat(
        &mut self,
        ticket: Ticket,
        heartbeat: &ConsumerHeartbeat,
        now: Timestamp,
    ) -> GroupOutput {
        let mut output = GroupOutput::nothing();
        let is_new_group = !self.uses_consumer_protocol(&heartbeat.group);
        let response = self.try_consumer_heartbeat(heartbeat, now, &mut output);
        if is_new_group {
            self.drop_if_unused(&heartbeat.group);
        }
        output.responses.push((ticket, GroupResponse::ConsumerHeartbeat(response)));
        output
    }

    fn try_consumer_heartbeat(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Result<Beat, GroupError> {
        check_heartbeat(heartbeat)?;
        self.check_assignor(heartbeat.assignor.as_deref())?;
        if is_leaving(heartbeat) {
            return self.leave_by_heartbeat(heartbeat, now, out);
        }
        self.admit_heartbeat(heartbeat)?;

        let name = heartbeat.group.as_str();
        if !self.uses_consumer_protocol(name) {
            // Only a member that joins, and so sends epoch 0, creates the group.
            if heartbeat.epoch != 0 {
                return Err(GroupError::GroupIdNotFound);
            }
            if let Some(regex) = heartbeat.regex.as_deref()
                && !regex.is_empty()
            {
                check_pattern(regex)?;
            }
            self.create_consumer_group(name, now, out)?;
        }

        let outcome =
            self.consumer_transition(name, now, out, |transition| transition.heartbeat(heartbeat));
        outcome.expect("the group is there")
    }

    fn check_assignor(&self, name: Option<&str>) -> Result<(), GroupError> {
        let Some(name) = name else { return Ok(()) };
        let assignors = &self.settings.consumer.assignors;
        let is_configured = assignors.iter().any(|assignor| assignor.name() == name);
        if is_configured { Ok(()) } else { Err(GroupError::UnsupportedAssignor) }
    }

    /// Creates the group for its first member with the consumer protocol. A classic group of that
    /// name is converted if it has members, and replaced if it has none.
    fn create_consumer_group(
        &mut self,
        name: &str,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Result<(), GroupError> {
        if name.len() > TEXT_BYTES_MAX {
            return Err(GroupError::InvalidRequest("GroupId is longer than it may be."));
        }
        self.check_kind(name)?;

        let Some(classic) = self.groups.get(name) else {
            self.admit_group(name)?;
            let id: Arc<str> = name.into();
            self.consumers.insert(id.clone(), ConsumerGroup::new(id));
            return Ok(());
        };
        let id = classic.id.clone();
        if classic.len() > 0 {
            return self.upgrade(&id, now, out);
        }

        // The classic group may have given out member ids, but without members it has no request
        // that waits for a response.
        assert!(classic.state() != State::Stable);
        let tombstone = self.delete_classic_group(&id);
        out.write(vec![tombstone]);
        self.consumers.insert(id.clone(), ConsumerGroup::new(id));
        Ok(())
    }

    /// Drops a group that was just created for a request which was then refused. The log has no
    /// record of such a group.
    fn drop_if_unused(&mut self, name: &str) {
        let is_empty = self.consumers.get(name).is_some_and(ConsumerGroup::is_empty);
        if is_empty && !self.offsets.has_any(name) {
            self.consumers.remove(name);
        }
    }

    /// Handles the heartbeat with which a member leaves.
    fn leave_by_heartbeat(
        &mut self,
        heartbeat: &ConsumerHeartbeat,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Result<Beat, GroupError> {
        let name = heartbeat.group.as_str();
        let outcome =
            self.consumer_transition(name, now, out, |transition| transition.leave(heartbeat));
        let departure = outcome.unwrap_or(Err(GroupError::GroupIdNotFound))?;
        if departure == Departure::Permanent {
            self.remove_members(name, &[heartbeat.member.as_str().into()], now, out);
        }
        Ok(Beat {
            member: heartbeat.member.clone(),
            epoch: heartbeat.epoch,
            interval_ms: 0,
            assignment: None,
        })
    }

    /// Handles the JoinGroup of a classic member.
    pub(super) fn classic_member_join(
        &mut self,
        ticket: Ticket,
        join: &Join,
        now: Timestamp,
    ) -> GroupOutput {
        let mut output = GroupOutput::nothing();
        let outcome = self.try_classic_member_join(join, now, &mut output);
        let response = outcome.unwrap_or_else(|error| Joined::refused(&join.member, error));
        output.responses.push((ticket, GroupResponse::Join(response)));
        output
    }

    fn try_classic_member_join(
        &mut self,
        join: &Join,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Result<Joined, GroupError> {
        let settings = &self.settings.consumer;
        let is_migration_allowed = settings.can_upgrade || settings.can_downgrade;
        if !is_migration_allowed {
            return Err(GroupError::InconsistentGroupProtocol);
        }

        let name = join.group.as_str();
        let had_consumer_protocol_members = self.has_consumer_protocol_members(name);
        let outcome = self.consumer_transition(name, now, out, |transition| transition.join(join));
        let response = outcome.expect("the group was looked up")?;

        // A static classic member may have replaced the last member with the consumer protocol.
        if had_consumer_protocol_members && self.may_become_classic(name, &[]) {
            self.downgrade(name, &[], now, out);
        }
        Ok(response)
    }

    fn has_consumer_protocol_members(&self, name: &str) -> bool {
        let Some(group) = self.consumers.get(name) else { return false };
        group.members().any(|member| !member.is_classic())
    }

    /// Handles the SyncGroup of a classic member.
    pub(super) fn classic_member_sync(
        &mut self,
        sync: &Sync,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Result<Synced, GroupError> {
        let name = sync.identity.group.as_str();
        let outcome = self.consumer_transition(name, now, out, |transition| transition.sync(sync));
        outcome.unwrap_or(Err(GroupError::UnknownMemberId))
    }

    /// Handles the Heartbeat of a classic member.
    pub(super) fn classic_member_heartbeat(
        &mut self,
        identity: &Identity,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Result<(), GroupError> {
        let outcome = self.consumer_transition(&identity.group, now, out, |transition| {
            transition.classic_heartbeat(identity)
        });
        outcome.unwrap_or(Err(GroupError::UnknownMemberId))
    }

    /// Handles LeaveGroup, with which classic members leave and administrators remove members of
    /// either protocol. Returns the outcome for each member.
    pub(super) fn leave_consumer_group(
        &mut self,
        leave: &Leave,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Vec<Result<(), GroupError>> {
        let checked = self.consumer_transition(&leave.group, now, out, |transition| {
            transition.check_leave(&leave.members)
        });
        let checked = checked.expect("the group was looked up");
        self.remove_members(&leave.group, &checked.leaving_ids, now, out);
        checked.outcomes
    }

    /// Removes a member for which one of its timers has expired.
    pub(super) fn remove_timed_out_member(
        &mut self,
        name: &str,
        member_id: &Arc<str>,
        now: Timestamp,
        out: &mut GroupOutput,
    ) {
        let Some(group) = self.consumers.get(name) else { return };
        if group.member(member_id).is_some() {
            self.remove_members(name, std::slice::from_ref(member_id), now, out);
        }
    }

    /// Removes members. If only classic members remain, the group may become a classic group.
    fn remove_members(
        &mut self,
        name: &str,
        ids: &[Arc<str>],
        now: Timestamp,
        out: &mut GroupOutput,
    ) {
        if ids.is_empty() {
            return;
        }
        self.sizes.mark_stale(name);
        if self.may_become_classic(name, ids) {
            self.downgrade(name, ids, now, out);
        } else {
            self.consumer_transition(name, now, out, |transition| transition.fence(ids));
        }
    }
}
