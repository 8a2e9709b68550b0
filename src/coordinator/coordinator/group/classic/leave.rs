//! LeaveGroup in a classic group.

use crate::coordinator::group::classic::group::State;
use crate::coordinator::group::classic::transition::Transition;
use crate::coordinator::group::error::GroupError;

impl Transition<'_> {
    /// Removes members, each given by its member id and instance id, and returns the outcome for
    /// each (Kafka's `classicGroupLeaveToClassicGroup`).
    pub fn leave(&mut self, members: &[(String, Option<String>)]) -> Vec<Result<(), GroupError>> {
        let mut outcomes = Vec::with_capacity(members.len());
        for (id, instance) in members {
            outcomes.push(self.remove_leaving_member(id, instance.as_deref()));
        }

        let has_any_left = outcomes.iter().any(Result::is_ok);
        if has_any_left {
            match self.group.state() {
                State::Stable | State::Completing => self.prepare_rebalance(),
                State::Preparing { .. } => self.complete_rejoin_if_all_joined(),
                State::Empty => {}
            }
        }
        outcomes
    }

    fn remove_leaving_member(
        &mut self,
        id: &str,
        instance: Option<&str>,
    ) -> Result<(), GroupError> {
        if id.is_empty() {
            // An administrator removes a static member by its instance id alone.
            let static_id = instance
                .and_then(|instance| self.group.static_member_id(instance))
                .ok_or(GroupError::UnknownMemberId)?;
            self.remove_member(&static_id);
            return Ok(());
        }

        if !self.group.pending_ids.contains(id) {
            self.group.check_member(id, instance)?;
        }
        self.remove_member(id);
        Ok(())
    }
}
