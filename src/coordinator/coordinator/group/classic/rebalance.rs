//! The rebalance of a classic group, which leads from one generation to the next.
//!
//! In the *join phase* the coordinator collects a JoinGroup from every member. It then begins the
//! new generation and responds to them all. Each member then asks for its assignment by SyncGroup.

use std::sync::Arc;

use crate::coordinator::group::classic::group::{InitialDelay, State};
use crate::coordinator::group::classic::transition::{Timer, Transition};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::response::{GroupResponse, Joined};

impl Transition<'_> {
    /// Starts a rebalance, or completes the join phase of the running one if all members have
    /// joined (Kafka's `maybePrepareRebalanceOrCompleteJoin`).
    pub(super) fn rebalance_or_complete(&mut self) {
        match self.group.state() {
            State::Empty | State::Completing | State::Stable => self.prepare_rebalance(),
            State::Preparing { .. } => self.complete_rejoin_if_all_joined(),
        }
    }

    /// Completes the join phase if all members have joined. The first rebalance of an empty group
    /// is not completed here, because it waits for further members until its delay ends.
    pub(super) fn complete_rejoin_if_all_joined(&mut self) {
        let is_rejoining = matches!(self.group.state(), State::Preparing { initial: false });
        if is_rejoining && self.group.have_all_joined() {
            self.complete_join();
        }
    }

    /// Starts a rebalance, in which all members have to join again.
    pub fn prepare_rebalance(&mut self) {
        if self.group.state() == State::Completing {
            self.abort_assignment(GroupError::RebalanceInProgress);
        }
        self.group.unsynced.clear();
        self.cancel_timer(Timer::Sync);

        let initial = self.group.state() == State::Empty;
        self.group.enter(State::Preparing { initial }, self.now);
        if initial {
            let round_ms = i64::from(self.settings.initial_delay_ms);
            let remaining_ms = (self.group.rebalance_timeout_ms() - round_ms).max(0);
            self.start_initial_delay(round_ms, remaining_ms);
        } else if self.group.have_all_joined() {
            self.complete_join();
        } else {
            self.start_timer(Timer::Join, self.group.rebalance_timeout_ms());
        }
    }

    /// Clears all assignments, and refuses every waiting SyncGroup with `error`.
    pub(super) fn abort_assignment(&mut self, error: GroupError) {
        for id in self.group.member_ids() {
            let member = self.group.member_mut(&id).expect("one of its members");
            member.assignment.clear();
            if let Some(ticket) = member.sync_ticket.take() {
                self.refuse_sync(ticket, error);
                self.restart_session(&id);
            }
        }
    }

    /// Handles the expiry of [`Timer::Join`].
    pub fn join_timed_out(&mut self) {
        match self.group.state() {
            State::Preparing { initial: true } => self.end_initial_delay_round(),
            State::Preparing { initial: false } => self.complete_join(),
            State::Empty | State::Completing | State::Stable => {}
        }
    }

    fn start_initial_delay(&mut self, round_ms: i64, remaining_ms: i64) {
        self.group.initial_delay = InitialDelay { round_ms, remaining_ms, has_new_member: false };
        self.start_timer(Timer::Join, round_ms);
    }

    /// Extends the initial delay while new members keep joining, up to the rebalance timeout.
    fn end_initial_delay_round(&mut self) {
        let delay = self.group.initial_delay;
        if !delay.has_new_member || delay.remaining_ms == 0 {
            return self.complete_join();
        }
        let round_ms = i64::from(self.settings.initial_delay_ms).min(delay.remaining_ms);
        let remaining_ms = (delay.remaining_ms - delay.round_ms).max(0);
        self.start_initial_delay(round_ms, remaining_ms);
    }

    /// Ends the join phase. Members that have not joined are removed unless they are static, and
    /// the remaining members form the next generation.
    pub(super) fn complete_join(&mut self) {
        self.cancel_timer(Timer::Join);
        let late_ids: Vec<Arc<str>> = self
            .group
            .members()
            .filter(|member| !member.is_joining() && member.instance.is_none())
            .map(|member| member.id.clone())
            .collect();
        for id in late_ids {
            self.remove_member(&id);
        }

        let has_joined_leader = self.group.elect_joined_leader();
        if !has_joined_leader && self.group.len() > 0 {
            // Only static members are left, and none has joined. The group keeps waiting for them.
            return self.start_timer(Timer::Join, self.group.rebalance_timeout_ms());
        }

        self.group.begin_generation(self.now);
        if self.group.state() == State::Empty {
            return self.write_group();
        }

        for id in self.group.member_ids() {
            if let Some(ticket) = self.group.take_join_ticket(&id) {
                let response = self.join_response(&id);
                self.respond(ticket, GroupResponse::Join(response));
            }
            self.restart_session(&id);
            self.group.member_mut(&id).expect("one of its members").is_new = false;
            self.group.unsynced.insert(id);
        }
        self.start_timer(Timer::Sync, self.group.rebalance_timeout_ms());
    }

    /// The JoinGroup response for a member of the current generation.
    pub(super) fn join_response(&self, id: &str) -> Joined {
        let group = &*self.group;
        Joined {
            error: None,
            member: id.to_owned(),
            generation: group.generation,
            protocol_type: group.protocol_type.clone(),
            protocol: group.protocol.clone(),
            leader: group.leader_id_or_empty(),
            skip_assignment: false,
            members: if group.is_leader(id) { group.joined_members() } else { Vec::new() },
        }
    }

    /// Handles the expiry of [`Timer::Sync`]. Members that have not asked for their assignment are
    /// removed, and the others rebalance.
    pub fn sync_timed_out(&mut self) {
        let expects_syncs = matches!(self.group.state(), State::Completing | State::Stable);
        if !expects_syncs || self.group.unsynced.is_empty() {
            return;
        }
        for id in std::mem::take(&mut self.group.unsynced) {
            self.remove_member(&id);
        }
        self.prepare_rebalance();
    }
}
