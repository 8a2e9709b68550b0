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

const JOIN_EPOCH: i32 = 0;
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
        let is_blank = |text: &str| text.bytes().all(|it| it <= b' ');
        let why = if is_blank(&self.member) || MEMBER_ID_MAX < self.member.encode_utf16().count() {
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
        Err(GroupError::InvalidRequest(why))
    }

    pub(super) fn joins(&self) -> bool {
        self.epoch == JOIN_EPOCH
    }
}

impl Transition<'_> {
    pub fn heartbeat(&mut self, beat: ShareHeartbeat) -> Result<Beat, GroupError> {
        self.check_member(&beat)?;
        let id = beat.member.clone();
        let member = beat.member.to_string();
        if beat.epoch == LEAVE_EPOCH {
            self.remove_member(&id);
            return Ok(Beat { member, epoch: LEAVE_EPOCH, interval_ms: 0, assignment: None });
        }
        // A client that has missed a response sends all fields again.
        let is_full = beat.topics.is_some();
        self.subscribe(beat)?;
        if self.group.assigned_version != Some(self.topics.version()) {
            self.start_due_task();
            self.assign();
        }
        let has_changed = self.reconcile(&id);
        self.start_session(&id);
        let mut interval_ms = self.topics.share_config(&self.group.id).heartbeat_interval_ms;
        if self.group.running.is_some() && self.group.failures == 0 {
            interval_ms = interval_ms.min(INITIALIZING_INTERVAL_MS);
        }
        let current = &self.group.members[&id].current;
        let assignment = (is_full || has_changed).then(|| current.assigned.clone());
        Ok(Beat { member, epoch: current.epoch, interval_ms, assignment })
    }

    pub fn start_session(&mut self, member: &Arc<str>) {
        let timeout_ms = self.topics.share_config(&self.group.id).session_timeout_ms;
        self.timers.start(self.session_timer(member), self.now, timeout_ms.into());
    }

    pub fn remove_member(&mut self, member: &Arc<str>) {
        member_tombstones(member).into_iter().for_each(|it| self.write(it));
        self.raise_epoch();
        self.timers.cancel(&self.session_timer(member));
    }

    fn session_timer(&self, member: &Arc<str>) -> Timer {
        Timer::Share(ShareTimer::Session(self.group.id.clone(), member.clone()))
    }

    fn check_member(&self, beat: &ShareHeartbeat) -> Result<(), GroupError> {
        if let Some(member) = self.group.members.get(&beat.member) {
            let ShareCurrent { epoch, previous_epoch, .. } = member.current;
            let is_known = [JOIN_EPOCH, LEAVE_EPOCH, epoch, previous_epoch].contains(&beat.epoch);
            return if is_known { Ok(()) } else { Err(GroupError::FencedMemberEpoch) };
        }
        if beat.epoch != LEAVE_EPOCH && self.limits.members_max <= self.group.members.len() {
            return Err(TOO_MANY_MEMBERS);
        }
        if !beat.joins() {
            return Err(GroupError::UnknownMemberId);
        }
        // The group stays empty until a reset or a deletion is answered.
        let is_changing = self.group.running.as_ref().is_some_and(|it| it.waiting.is_some());
        if is_changing { Err(GroupError::ShareGroupBusy) } else { Ok(()) }
    }

    fn subscribe(&mut self, beat: ShareHeartbeat) -> Result<(), GroupError> {
        let old = self.group.members.get(&beat.member).map(|it| &it.subscription);
        let mut new = ShareSubscription {
            rack: beat.rack.or_else(|| old?.rack.clone()),
            client_id: beat.client.id,
            client_host: beat.client.host,
            topics: beat.topics.or_else(|| Some(old?.topics.clone())).unwrap_or_default(),
        };
        new.topics.dyn_sort();
        new.topics.dedup();
        if old == Some(&new) {
            return Ok(());
        }
        let has_other_topics = old.is_none_or(|it| it.topics != new.topics);
        self.check_room(&beat.member, &new)?;
        let record = ShareGroupRecord::Member(beat.member, Some(new));
        if !self.settings.fits(&self.group.encode(&record)) {
            return Err(GroupError::UnknownServerError);
        }
        self.write(record);
        if has_other_topics {
            self.raise_epoch();
        }
        Ok(())
    }

    /// A topic that has outgrown the limits keeps no member from the partitions that have state.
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
