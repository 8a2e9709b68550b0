//! ShareGroupHeartbeat: members join, learn their assignment, and leave or time out.

use std::sync::Arc;

use crate::coordinator::group::classic::Timer;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::response::Beat;
use crate::coordinator::group::share::group::member_tombstones;
use crate::coordinator::group::share::limits::TOO_MANY_MEMBERS;
use crate::coordinator::group::share::transition::Transition;
use crate::coordinator::group::share::{ShareHeartbeat, ShareTimer};
use crate::format::group_records::{ShareCurrent, ShareGroupRecord, ShareSubscription};
use crate::sorting::DynSort;

/// The epoch that a member sends to join.
const JOIN_EPOCH: i32 = 0;
/// The epoch that a member sends to leave.
const LEAVE_EPOCH: i32 = -1;

/// The longest member id in UTF-16 units, which is the length of a UUID.
const MEMBER_ID_MAX: usize = 36;

/// The heartbeat interval while partitions are being initialized, so that members get them soon.
const INITIALIZING_INTERVAL_MS: i32 = 100;

impl ShareHeartbeat {
    /// Checks the fields that are wrong whatever the group's state.
    ///
    /// # Errors
    /// [`GroupError::InvalidRequest`].
    pub fn check(&self, group: &str) -> Result<(), GroupError> {
        // As in Java's `trim`, spaces and control characters count as blank.
        let is_blank = |text: &str| text.bytes().all(|byte| byte <= b' ');
        let is_id_too_long = self.member.encode_utf16().count() > MEMBER_ID_MAX;
        let reason = if is_blank(&self.member) || is_id_too_long {
            "the member id must have 1 to 36 characters"
        } else if is_blank(group) {
            "the group id is empty"
        } else if self.rack.as_deref().is_some_and(is_blank) {
            "the rack id is empty"
        } else if self.joins() && self.topics.as_ref().is_none_or(Vec::is_empty) {
            "a member that joins must subscribe to a topic"
        } else if self.epoch < LEAVE_EPOCH {
            "the member epoch must be at least -1"
        } else {
            return Ok(());
        };
        Err(GroupError::InvalidRequest(reason))
    }

    pub(super) fn joins(&self) -> bool {
        self.epoch == JOIN_EPOCH
    }
}

impl Transition<'_> {
    /// Handles ShareGroupHeartbeat.
    pub fn heartbeat(&mut self, request: ShareHeartbeat) -> Result<Beat, GroupError> {
        self.check_member(&request)?;
        let id = request.member.clone();
        let member = request.member.to_string();
        if request.epoch == LEAVE_EPOCH {
            self.remove_member(&id);
            return Ok(Beat { member, epoch: LEAVE_EPOCH, interval_ms: 0, assignment: None });
        }

        // A client that has missed a response sends all fields again.
        let is_full_request = request.topics.is_some();
        self.subscribe(request)?;
        let are_targets_outdated = self.group.assigned_version != Some(self.topics.version());
        if are_targets_outdated {
            self.start_due_task();
            self.assign();
        }
        let has_assignment_changed = self.reconcile(&id);
        self.start_session(&id);

        let current = &self.group.members[&id].current;
        let needs_assignment = is_full_request || has_assignment_changed;
        Ok(Beat {
            member,
            epoch: current.epoch,
            interval_ms: self.heartbeat_interval_ms(),
            assignment: needs_assignment.then(|| current.assigned.clone()),
        })
    }

    fn heartbeat_interval_ms(&self) -> i32 {
        let configured_ms = self.topics.share_config(&self.group.id).heartbeat_interval_ms;
        let expects_partitions_soon = self.group.running.is_some() && self.group.failures == 0;
        if expects_partitions_soon {
            configured_ms.min(INITIALIZING_INTERVAL_MS)
        } else {
            configured_ms
        }
    }

    pub fn start_session(&mut self, member: &Arc<str>) {
        let timeout_ms = self.topics.share_config(&self.group.id).session_timeout_ms;
        self.timers.start(self.session_timer(member), self.now, timeout_ms.into());
    }

    pub fn remove_member(&mut self, member: &Arc<str>) {
        for tombstone in member_tombstones(member) {
            self.write(tombstone);
        }
        self.raise_epoch();
        self.timers.cancel(&self.session_timer(member));
    }

    fn session_timer(&self, member: &Arc<str>) -> Timer {
        Timer::Share(ShareTimer::Session(self.group.id.clone(), member.clone()))
    }

    /// Checks that the sender is a member with a valid epoch, or that it may join.
    fn check_member(&self, request: &ShareHeartbeat) -> Result<(), GroupError> {
        if let Some(member) = self.group.members.get(&request.member) {
            let ShareCurrent { epoch, previous_epoch, .. } = member.current;
            let valid_epochs = [JOIN_EPOCH, LEAVE_EPOCH, epoch, previous_epoch];
            if !valid_epochs.contains(&request.epoch) {
                return Err(GroupError::FencedMemberEpoch);
            }
            return Ok(());
        }

        let is_full = self.group.members.len() >= self.limits.members_max;
        if is_full && request.epoch != LEAVE_EPOCH {
            return Err(TOO_MANY_MEMBERS);
        }
        if !request.joins() {
            return Err(GroupError::UnknownMemberId);
        }
        // The group stays empty until a reset or a deletion has got its response.
        let has_waiting_request =
            self.group.running.as_ref().is_some_and(|running| running.waiting.is_some());
        if has_waiting_request { Err(GroupError::ShareGroupBusy) } else { Ok(()) }
    }

    /// Stores the sender's subscription, and so adds a new member to the group. Fields that the
    /// request omits keep their values.
    fn subscribe(&mut self, request: ShareHeartbeat) -> Result<(), GroupError> {
        let old = self.group.members.get(&request.member).map(|member| &member.subscription);
        let old_rack = || old.and_then(|old| old.rack.clone());
        let old_topics = || old.map(|old| old.topics.clone()).unwrap_or_default();
        let mut new = ShareSubscription {
            rack: request.rack.or_else(old_rack),
            client_id: request.client.id,
            client_host: request.client.host,
            topics: request.topics.unwrap_or_else(old_topics),
        };
        new.topics.dyn_sort();
        new.topics.dedup();
        if old == Some(&new) {
            return Ok(());
        }

        let has_other_topics = old.is_none_or(|old| old.topics != new.topics);
        self.check_room(&request.member, &new)?;
        let record = ShareGroupRecord::Member(request.member, Some(new));
        if !self.settings.fits(&self.group.encode(&record)) {
            return Err(GroupError::UnknownServerError);
        }
        self.write(record);
        if has_other_topics {
            self.raise_epoch();
        }
        Ok(())
    }

    /// Checks that a subscription fits the group's limits. Only topics that are new to the group
    /// count, so that a topic which has since outgrown the limits keeps no member from joining.
    fn check_room(&self, member: &str, new: &ShareSubscription) -> Result<(), GroupError> {
        let mut headroom = self.headroom();
        headroom.reserve_member(member, new)?;
        for name in &new.topics {
            if let Some((id, count)) = self.topics.by_name(name)
                && !self.group.topics.contains_key(&id)
            {
                headroom.reserve_topic(id, name, count)?;
            }
        }
        Ok(())
    }

    /// Gives the member its target, and returns whether its partitions have changed.
    fn reconcile(&mut self, id: &Arc<str>) -> bool {
        let member = &self.group.members[id];
        let epoch = self.group.target_epoch;
        let target = member.target.as_deref().unwrap_or_default();
        let has_changed = member.current.assigned != target;
        if has_changed || member.current.epoch != epoch {
            let previous_epoch = member.current.epoch;
            let current = ShareCurrent { epoch, previous_epoch, assigned: target.to_vec() };
            self.write(ShareGroupRecord::Current(id.clone(), Some(current)));
        }
        has_changed
    }
}
