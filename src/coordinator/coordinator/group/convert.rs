//! Converts a group with members from one protocol to the other
//! (`group.consumer.migration.policy`).
//!
//! A classic group is *upgraded* when the first member with the consumer protocol joins. The group
//! is *downgraded* again when the last such member leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::group::classic::{self, ClassicGroup};
use crate::coordinator::group::consumer::{
    Change, ConsumerGroup, Member, MemberState, encode_classic_assignment,
};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::machine::{GroupCoordinator, GroupOutput};
use crate::coordinator::group::topics::Topics;
use crate::format::consumer_protocol::{Assignment, Subscription};
use crate::format::group_records::{ClassicMember, MemberMetadata, ModernMember};
use crate::sorting::DynSort;
use crate::units::Timestamp;

impl GroupCoordinator {
    /// Converts a classic group to the consumer protocol (Kafka's `convertToConsumerGroup`).
    /// Members keep their partitions. Those with a waiting request are told to join again.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND if the group cannot be converted, and UNKNOWN_SERVER_ERROR if a member's
    /// metadata does not fit a record. The group is unchanged in both cases.
    pub(super) fn upgrade(
        &mut self,
        id: &Arc<str>,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Result<(), GroupError> {
        let settings = &self.settings.consumer;
        let classic = self.groups.get(id).expect("it was looked up");
        let is_too_large = classic.len() > settings.members_max;
        if !settings.can_upgrade || !classic.is_consumer() || is_too_large {
            return Err(GroupError::GroupIdNotFound);
        }

        let generation = classic.generation;
        let mut members = Vec::new();
        for member in classic.members() {
            let upgraded = upgraded_member(member, classic, &*self.topics);
            members.push(upgraded.ok_or(GroupError::GroupIdNotFound)?);
        }
        for member in &members {
            let change = Change::Member(member.id.clone(), Some(member.metadata.clone()));
            if !self.settings.fits(&change.record(id)) {
                return Err(GroupError::UnknownServerError);
            }
        }
        remove_duplicate_owners(&mut members);

        self.classic_transition(id, now, out, |transition| transition.prepare_upgrade());
        let tombstone = self.delete_classic_group(id);
        out.write(vec![tombstone]);

        self.consumers.insert(id.clone(), ConsumerGroup::new(id.clone()));
        self.consumer_transition(id, now, out, |transition| {
            transition.finish_upgrade(generation, members)
        });
        Ok(())
    }

    /// Whether the group can be downgraded once the `leaving` members are gone.
    pub(super) fn may_become_classic(&self, name: &str, leaving: &[Arc<str>]) -> bool {
        let Some(group) = self.consumers.get(name) else { return false };
        let remaining_count = group.len() - leaving.len();
        if !self.settings.consumer.can_downgrade || remaining_count > self.settings.members_max {
            return false;
        }

        let mut remaining = remaining_members(group, leaving).peekable();
        if remaining.peek().is_none() || !remaining.all(Member::is_classic) {
            return false;
        }

        let classic = self.downgraded_group(group, leaving, Timestamp::NONE);
        self.settings.fits(&classic.as_record())
    }

    /// Converts a group to the classic protocol, without the `leaving` members (Kafka's
    /// `convertToClassicGroup`). The other members get their target assignments. They have to join
    /// again, unless no member leaves and all have already reached their targets.
    pub(super) fn downgrade(
        &mut self,
        name: &str,
        leaving: &[Arc<str>],
        now: Timestamp,
        out: &mut GroupOutput,
    ) {
        self.consumer_transition(name, now, out, |transition| transition.stop_timers());
        let group = self.consumers.remove(name).expect("it was looked up");
        self.write_all(out, group.tombstones());

        let needs_rebalance = !leaving.is_empty() || group.state() != "Stable";
        let classic = self.downgraded_group(&group, leaving, now);
        self.groups.insert(group.id.clone(), classic);
        self.classic_transition(&group.id, now, out, |transition| {
            transition.finish_downgrade();
            if needs_rebalance {
                transition.prepare_rebalance();
            }
        });
    }

    /// Builds the classic group of the members that are not `leaving`.
    fn downgraded_group(
        &self,
        group: &ConsumerGroup,
        leaving: &[Arc<str>],
        now: Timestamp,
    ) -> ClassicGroup {
        let members = remaining_members(group, leaving)
            .map(|member| downgraded_member(member, group, &*self.topics))
            .collect();
        ClassicGroup::converted(group.id.clone(), group.epoch(), members, now)
    }
}

fn remaining_members<'a>(
    group: &'a ConsumerGroup,
    leaving: &'a [Arc<str>],
) -> impl Iterator<Item = &'a Member> {
    group.members().filter(|member| !leaving.contains(&member.id))
}

/// Leaves each partition to the first member that has it. A client's assignor may have given a
/// partition to several members.
fn remove_duplicate_owners(members: &mut [Member]) {
    let mut owned = BTreeSet::new();
    for member in members {
        for (topic, partitions) in &mut member.assigned {
            // `insert` returns false if an earlier member owns the partition.
            partitions.retain(|partition, _| owned.insert((*topic, *partition)));
        }
        member.assigned.retain(|_, partitions| !partitions.is_empty());
    }
}

/// Converts a member of a classic group. Returns `None` if its subscription or assignment cannot
/// be decoded, or if the assignment has user data, which only the client's own assignor can make.
fn upgraded_member(
    member: &classic::Member,
    group: &ClassicGroup,
    topics: &dyn Topics,
) -> Option<Member> {
    let assignment = Assignment::decode(&member.assignment).ok()?;
    if assignment.has_user_data {
        return None;
    }

    let preferred_protocol = member.protocols.first().map(|(name, _)| name);
    let protocol = group.protocol.as_ref().or(preferred_protocol)?;
    let subscription = Subscription::decode(&member.metadata(protocol)).ok()?;
    let mut topic_names = subscription.topics;
    topic_names.dyn_sort();
    topic_names.dedup();
    let metadata = ModernMember {
        instance: member.instance.clone(),
        rack: subscription.rack.filter(|rack| !rack.is_empty()),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: topic_names,
        regex: Some(String::new()),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        assignor: None,
        classic: Some(ClassicMember {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        }),
    };

    let mut upgraded = Member::new(member.id.clone(), metadata);
    upgraded.epoch = group.generation;
    upgraded.previous_epoch = group.generation;
    upgraded.state = MemberState::Stable;
    for (name, partitions) in assignment.partitions {
        let Some((topic, _)) = topics.by_name(&name) else { continue };
        let with_epochs = partitions.into_iter().map(|partition| (partition, group.generation));
        upgraded.assigned.entry(topic).or_default().extend(with_epochs);
    }
    Some(upgraded)
}

/// Converts a classic member of a group with the consumer protocol. Its target becomes its
/// assignment.
fn downgraded_member(
    member: &Member,
    group: &ConsumerGroup,
    topics: &dyn Topics,
) -> classic::Member {
    let classic = member.metadata.classic.clone().expect("all speak the classic protocol");

    let mut target_by_name: Vec<(String, Vec<i32>)> = Vec::new();
    for (topic, partitions) in group.target(&member.id).into_iter().flatten() {
        if let Some((name, _)) = topics.by_id(*topic) {
            target_by_name.push((name.to_owned(), partitions.iter().copied().collect()));
        }
    }
    let assignment = encode_classic_assignment(&classic, &target_by_name);

    let metadata = MemberMetadata {
        id: member.id.to_string(),
        instance: member.metadata.instance.clone(),
        client_id: member.metadata.client_id.clone(),
        client_host: member.metadata.client_host.clone(),
        rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
        session_timeout_ms: classic.session_timeout_ms,
        subscription: Bytes::new(),
        assignment,
    };
    classic::Member::new(member.id.clone(), metadata, classic.protocols)
}
