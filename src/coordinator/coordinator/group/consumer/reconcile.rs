//! Moves a member towards its target, the partitions that the assignor wants it to have (Kafka's
//! `CurrentAssignmentBuilder`).
//!
//! The member first gives up the partitions that are not in its target. It then advances to the
//! target epoch, and gets each new partition as soon as no other member owns it.

use crate::coordinator::group::classic::Timer;
use crate::coordinator::group::consumer::{
    Change, Member, MemberState, PartitionEpochs, Partitions, Transition,
};
use crate::coordinator::group::error::GroupError;
use crate::units::TopicId;

/// The partitions that a member reports as its own, or `None` if its request omits them.
pub type Owned<'a> = Option<&'a [(TopicId, Vec<i32>)]>;

/// A member's assignment, divided by whether the target still has each partition.
#[derive(Default)]
struct SplitAssignment {
    kept: PartitionEpochs,
    revoked: PartitionEpochs,
}

impl Transition<'_> {
    /// Moves a member as far towards its target as its own partitions and those of others allow.
    ///
    /// # Errors
    /// FENCED_MEMBER_EPOCH if a later version of Kafka has left the member in an unknown state, and
    /// the member has not yet given up all its partitions.
    pub(super) fn reconcile(
        &mut self,
        id: &str,
        has_subscription_changed: bool,
        owned: Owned<'_>,
    ) -> Result<(), GroupError> {
        let member = self.group.member(id).expect("it was looked up or made");
        let target_epoch = self.group.target_epoch().epoch;
        let mut next = member.clone();
        let can_advance = match member.state {
            MemberState::Stable => member.epoch != target_epoch,
            MemberState::Revoking => !owns_any(owned, &member.revoking),
            MemberState::Waiting => true,
            MemberState::Unknown => {
                let owns_nothing = owned.is_some_and(<[_]>::is_empty);
                if !owns_nothing {
                    return Err(GroupError::FencedMemberEpoch);
                }
                next.epoch = target_epoch;
                true
            }
        };

        if can_advance {
            self.advance_towards_target(&mut next, owned);
        } else if has_subscription_changed {
            self.revoke_unsubscribed_topics(&mut next, owned);
        }

        if next != *member {
            self.write(Change::Current(next.id.clone(), Some(next.current())));
            self.update_revoke_timer(id);
        }
        Ok(())
    }

    /// Gives a revoking member its rebalance timeout to give up its partitions, and cancels that
    /// timer for any other member. Members with the classic protocol have other timers.
    pub(super) fn update_revoke_timer(&mut self, id: &str) {
        let Some(member) = self.group.member(id) else { return };
        if member.state == MemberState::Revoking && !member.is_classic() {
            self.start_timer(Timer::Revoke, id, member.metadata.rebalance_timeout_ms);
        } else {
            self.cancel_timer(Timer::Revoke, id);
        }
    }

    /// Revokes the partitions of the topics that the member no longer subscribes to.
    fn revoke_unsubscribed_topics(&self, member: &mut Member, owned: Owned<'_>) {
        let subscribed = self.group.subscribed_topic_ids(member, self.topics);
        let unsubscribed: Vec<TopicId> =
            member.assigned.keys().filter(|topic| !subscribed.contains(topic)).copied().collect();
        if unsubscribed.is_empty() {
            return;
        }

        let mut revoking = member.revoking.clone();
        for topic in unsubscribed {
            let partitions = member.assigned.remove(&topic).expect("it was there");
            revoking.entry(topic).or_default().extend(partitions);
        }
        member.previous_epoch = member.epoch;
        if owns_any(owned, &revoking) {
            member.state = MemberState::Revoking;
            member.revoking = revoking;
        }
    }

    /// Revokes the partitions outside the member's target. If the member owns none of those, it
    /// advances to the target epoch and gets the free partitions of its target.
    fn advance_towards_target(&self, member: &mut Member, owned: Owned<'_>) {
        let target = self.subscribed_target(member);
        let SplitAssignment { kept, revoked } = split_assignment(&member.assigned, &target);
        member.previous_epoch = member.epoch;
        member.assigned = kept;
        if owns_any(owned, &revoked) {
            member.state = MemberState::Revoking;
            member.revoking = revoked;
            return;
        }

        member.epoch = self.group.target_epoch().epoch;
        member.state = MemberState::Stable;
        member.revoking.clear();
        for (topic, partitions) in target {
            for partition in partitions {
                let is_assigned = member.assignment_epoch(topic, partition).is_some();
                if is_assigned {
                    continue;
                }
                if self.group.has_other_owner((topic, partition), &member.id) {
                    member.state = MemberState::Waiting;
                } else {
                    member.assigned.entry(topic).or_default().insert(partition, member.epoch);
                }
            }
        }
    }

    /// The member's target, without the topics that the member no longer subscribes to.
    fn subscribed_target(&self, member: &Member) -> Partitions {
        let subscribed = self.group.subscribed_topic_ids(member, self.topics);
        let mut target = self.group.target(&member.id).cloned().unwrap_or_default();
        target.retain(|topic, _| subscribed.contains(topic));
        target
    }
}

fn split_assignment(assigned: &PartitionEpochs, target: &Partitions) -> SplitAssignment {
    let mut split = SplitAssignment::default();
    for (topic, partitions) in assigned {
        let topic_target = target.get(topic);
        for (partition, epoch) in partitions {
            let is_in_target = topic_target.is_some_and(|numbers| numbers.contains(partition));
            let part = if is_in_target { &mut split.kept } else { &mut split.revoked };
            part.entry(*topic).or_default().insert(*partition, *epoch);
        }
    }
    split
}

/// Whether a member still owns any of `partitions`. A member whose request omits its partitions is
/// assumed to own them all.
fn owns_any(owned: Owned<'_>, partitions: &PartitionEpochs) -> bool {
    if partitions.is_empty() {
        return false;
    }
    let Some(owned) = owned else { return true };
    owned.iter().any(|(topic, owned_numbers)| {
        let Some(topic_partitions) = partitions.get(topic) else { return false };
        owned_numbers.iter().any(|number| topic_partitions.contains_key(number))
    })
}
