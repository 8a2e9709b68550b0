//! The context in which a classic group handles one event, and the timers of all kinds of groups.

use std::sync::Arc;

use crate::coordinator::group::classic::group::{ClassicGroup, State};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::machine::GroupOutput;
use crate::coordinator::group::response::{GroupResponse, Joined};
use crate::coordinator::group::settings::GroupSettings;
use crate::coordinator::group::share::ShareTimer;
use crate::coordinator::{Record, Ticket, Timers};
use crate::format::group_records::{GroupMetadata, Key};
use crate::units::Timestamp;

type GroupId = Arc<str>;
type MemberId = Arc<str>;

/// A timer of the group coordinator.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Timer {
    /// The session timeout of a member.
    Session(GroupId, MemberId),
    /// The deadline for a member with the consumer protocol to give up its revoked partitions.
    Revoke(GroupId, MemberId),
    /// The deadline for a classic member of a group with the consumer protocol to join again.
    Rejoin(GroupId, MemberId),
    /// The deadline for a classic member of such a group to ask for its assignment.
    Resync(GroupId, MemberId),
    /// The deadline for the members of a classic group to join.
    Join(GroupId),
    /// The deadline for the members of a classic group to ask for their assignments.
    Sync(GroupId),
    /// The next check for expired offsets.
    Retention,
    /// A timer of a share group.
    Share(ShareTimer),
}

/// Everything that one request or timeout of a classic group may read and change.
pub struct Transition<'a> {
    pub group: &'a mut ClassicGroup,
    pub timers: &'a mut Timers<Timer>,
    pub settings: &'a GroupSettings,
    pub now: Timestamp,
    /// The records and responses that the event produces.
    pub out: &'a mut GroupOutput,
}

impl Transition<'_> {
    pub(super) fn respond(&mut self, ticket: Ticket, response: GroupResponse) {
        self.out.responses.push((ticket, response));
    }

    pub(super) fn refuse_join(&mut self, ticket: Ticket, member_id: &str, error: GroupError) {
        self.respond(ticket, GroupResponse::Join(Joined::refused(member_id, error)));
    }

    pub(super) fn refuse_sync(&mut self, ticket: Ticket, error: GroupError) {
        self.respond(ticket, GroupResponse::Sync(Err(error)));
    }

    /// Writes the group's present state to the log.
    pub(super) fn write_group(&mut self) {
        self.out.write(vec![self.group.as_record()]);
    }

    /// Restarts a member's session timer with the member's own timeout.
    pub fn restart_session(&mut self, id: &str) {
        let Some(member) = self.group.member(id) else { return };
        self.start_session(id, i64::from(member.session_timeout_ms));
    }

    fn restart_all_sessions(&mut self) {
        for id in self.group.member_ids() {
            self.restart_session(&id);
        }
    }

    pub(super) fn start_session(&mut self, id: &str, timeout_ms: i64) {
        let timer = Timer::Session(self.group.id.clone(), id.into());
        self.timers.start(timer, self.now, timeout_ms);
    }

    pub(super) fn cancel_session(&mut self, id: &str) {
        self.timers.cancel(&Timer::Session(self.group.id.clone(), id.into()));
    }

    /// Starts a timer of the whole group. `kind` is [`Timer::Join`] or [`Timer::Sync`].
    pub(super) fn start_timer(&mut self, kind: fn(GroupId) -> Timer, after_ms: i64) {
        self.timers.start(kind(self.group.id.clone()), self.now, after_ms);
    }

    pub(super) fn cancel_timer(&mut self, kind: fn(GroupId) -> Timer) {
        self.timers.cancel(&kind(self.group.id.clone()));
    }

    /// Removes a member or a pending member id, and refuses the member's waiting requests.
    pub(super) fn remove_member(&mut self, id: &str) {
        self.cancel_session(id);
        let join_ticket = self.group.take_join_ticket(id);
        let member = self.group.remove(id);

        if let Some(ticket) = join_ticket {
            self.refuse_join(ticket, "", GroupError::UnknownMemberId);
        }
        if let Some(ticket) = member.and_then(|member| member.sync_ticket) {
            self.refuse_sync(ticket, GroupError::UnknownMemberId);
        }
    }

    /// Stops all timers of a group that is about to be deleted.
    pub fn stop_timers(&mut self) {
        self.cancel_timer(Timer::Join);
        self.cancel_timer(Timer::Sync);
        let member_ids = self.group.members().map(|member| &member.id);
        for id in member_ids.chain(&self.group.pending_ids) {
            self.timers.cancel(&Timer::Session(self.group.id.clone(), id.clone()));
        }
    }

    /// Prepares the conversion to the consumer protocol. The timers stop, and each member with a
    /// waiting request is told to join again.
    pub fn prepare_upgrade(&mut self) {
        self.stop_timers();
        for id in self.group.member_ids() {
            if let Some(ticket) = self.group.take_join_ticket(&id) {
                self.refuse_join(ticket, &id, GroupError::RebalanceInProgress);
            }
        }
        for id in self.group.member_ids() {
            let member = self.group.member_mut(&id).expect("one of its members");
            if let Some(ticket) = member.sync_ticket.take() {
                self.refuse_sync(ticket, GroupError::RebalanceInProgress);
            }
        }
    }

    /// Writes a group that was just converted from the consumer protocol, and starts the sessions
    /// of its members.
    pub fn finish_downgrade(&mut self) {
        self.write_group();
        self.restart_all_sessions();
    }

    /// Handles the expiry of the session of a member, or of a pending member id.
    pub fn session_timed_out(&mut self, id: &str) {
        if self.group.pending_ids.contains(id) {
            self.remove_member(id);
            self.complete_join_if_all_joined();
            return;
        }

        let Some(member) = self.group.member(id) else { return };
        if member.is_exempt_from_heartbeats() {
            // The member's session restarts when its waiting request gets a response.
            return;
        }
        self.remove_member(id);
        match self.group.state() {
            State::Stable | State::Completing => self.rebalance_or_complete(),
            State::Preparing { .. } => self.complete_join_if_all_joined(),
            State::Empty => {}
        }
    }

    /// Completes the join phase if all members have joined, even during the initial delay.
    fn complete_join_if_all_joined(&mut self) {
        let is_preparing = matches!(self.group.state(), State::Preparing { .. });
        if is_preparing && self.group.have_all_joined() {
            self.complete_join();
        }
    }

    /// Starts the members' sessions after the group was read from the log. A group with more
    /// members than `group.max.size` now allows has to rebalance.
    pub fn loaded(&mut self) {
        self.restart_all_sessions();
        if self.group.len() > self.settings.members_max {
            self.prepare_rebalance();
        }
    }
}

/// Encodes the record of a classic group.
pub fn group_record(id: &str, group: &GroupMetadata) -> Record {
    Record { key: Key::Group(id.to_owned()).encode(), value: Some(group.encode()) }
}
