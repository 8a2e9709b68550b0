//! Members that leave a group with the consumer protocol, or that are removed from it.

use std::sync::Arc;

use crate::coordinator::group::consumer::member::EPOCH_STATIC_LEAVE;
use crate::coordinator::group::consumer::{Change, MemberState, Transition};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::request::ConsumerHeartbeat;

/// The way in which a member leaves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Departure {
    /// The member has to be removed from the group.
    Permanent,
    /// A static member means to come back, and keeps its place until its session ends.
    Temporary,
}

impl Transition<'_> {
    /// Handles a heartbeat with which a member leaves (Kafka's `consumerGroupLeave`). If the
    /// departure is permanent, the caller removes the member.
    ///
    /// # Errors
    /// Fails if the request names no member, or an instance id that another member has.
    pub fn leave(&mut self, request: &ConsumerHeartbeat) -> Result<Departure, GroupError> {
        let id: Arc<str> = request.member.as_str().into();
        self.check_member(&id, request.instance.as_deref())?;
        if request.instance.is_some() && request.epoch == EPOCH_STATIC_LEAVE {
            self.leave_temporarily(&id);
            Ok(Departure::Temporary)
        } else {
            Ok(Departure::Permanent)
        }
    }

    /// Checks that a request names a member, and that its instance id belongs to that member.
    pub(super) fn check_member(&self, id: &str, instance: Option<&str>) -> Result<(), GroupError> {
        let member = match instance {
            None => self.group.member(id),
            Some(instance) => self.group.static_member(instance),
        };
        match member {
            None => Err(GroupError::UnknownMemberId),
            Some(member) if member.id.as_ref() != id => Err(GroupError::FencedInstanceId),
            Some(_) => Ok(()),
        }
    }

    /// Marks a static member as absent. It keeps its assignment, but releases the partitions that
    /// it was revoking.
    fn leave_temporarily(&mut self, id: &Arc<str>) {
        let mut member = self.group.member(id).expect("it was checked").clone();
        member.epoch = EPOCH_STATIC_LEAVE;
        member.revoking.clear();
        for partitions in member.assigned.values_mut() {
            for assignment_epoch in partitions.values_mut() {
                *assignment_epoch = 0;
            }
        }
        self.write(Change::Current(id.clone(), Some(member.current())));
    }

    /// Removes members and raises the group epoch, so that the other members get their partitions
    /// (Kafka's `consumerGroupFenceMembers`).
    pub fn fence(&mut self, ids: &[Arc<str>]) {
        if ids.is_empty() {
            return;
        }
        let members = ids.iter().filter_map(|id| self.group.member(id));
        let regexes: Vec<String> =
            members.filter_map(|member| member.regex()).map(str::to_owned).collect();

        for id in ids {
            self.stop_member_timers(id);
            self.write_member_tombstones(id);
        }
        for regex in regexes {
            if self.group.is_regex_obsolete(&regex) {
                self.write(Change::Regex(regex, None));
            }
        }
        self.raise_epoch();
    }

    /// Writes and applies the tombstones of a member's three records.
    pub(super) fn write_member_tombstones(&mut self, id: &str) {
        let id: Arc<str> = id.into();
        self.write(Change::Current(id.clone(), None));
        self.write(Change::Target(id.clone(), None));
        self.write(Change::Member(id, None));
    }

    /// Whether the member still has partitions that it was told to give up.
    pub fn is_still_revoking(&self, id: &str) -> bool {
        self.group.member(id).is_some_and(|member| member.state == MemberState::Revoking)
    }
}
