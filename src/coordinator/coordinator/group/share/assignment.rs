//! Assigns the initialized partitions of a share group to the members that subscribe to them.
//!
//! A member's *target* is the assignment that it gets with its next heartbeat. Topics with the same
//! subscribers form a *pool*, which [`balance`] spreads as a whole.

use std::collections::BTreeMap;

use crate::coordinator::group::share::balance::{Subscriber, balance};
use crate::coordinator::group::share::group::ShareGroup;
use crate::coordinator::group::share::transition::Transition;
use crate::coordinator::group::topics::Topics;
use crate::coordinator::share::NamedPartition;
use crate::format::group_records::{ShareAssignment, ShareGroupRecord, TargetEpoch};
use crate::units::TopicId;

impl Transition<'_> {
    /// Brings the targets of all members up to date.
    pub fn assign(&mut self) {
        let targets = targets(self.group, self.topics);
        let mut changes = Vec::new();
        for ((id, member), target) in self.group.members.iter().zip(targets) {
            if member.target.as_ref() != Some(&target) {
                changes.push(ShareGroupRecord::Target(id.clone(), Some(target)));
            }
        }

        // Changed targets need a group epoch for which no targets have been computed yet.
        let is_epoch_used = self.group.epoch <= self.group.target_epoch;
        let needs_unused_epoch = is_epoch_used && !changes.is_empty();
        if needs_unused_epoch || self.group.hash != self.topics_hash() {
            self.raise_epoch();
        }

        for change in changes {
            self.write(change);
        }
        if self.group.target_epoch != self.group.epoch {
            let target = TargetEpoch { epoch: self.group.epoch, timestamp: self.now };
            self.write(ShareGroupRecord::TargetEpoch(Some(target)));
        }
        self.group.assigned_version = Some(self.topics.version());
    }
}

/// The topics that have the same subscribers.
struct Pool {
    /// The positions of the subscribers among the group's members.
    members: Vec<usize>,
    /// The initialized partitions, in ascending order.
    partitions: Vec<NamedPartition>,
}

/// Computes the targets, in the order of the members.
fn targets(group: &ShareGroup, topics: &dyn Topics) -> Vec<ShareAssignment> {
    let pools = pools(group, topics);
    let mut previous = previous_targets(group, &pools);
    let mut targets = vec![Vec::new(); group.members.len()];
    for (pool_number, pool) in pools.iter().enumerate() {
        let mut subscribers = Vec::new();
        for &member in &pool.members {
            let previous = previous[member].remove(&pool_number).unwrap_or_default();
            subscribers.push(Subscriber { previous, load_elsewhere: targets[member].len() });
        }
        let assigned = balance(&pool.partitions, &subscribers);
        for (&member, partitions) in pool.members.iter().zip(assigned) {
            targets[member].extend(partitions);
        }
    }
    targets.into_iter().map(by_topic).collect()
}

/// Groups the subscribed topics into pools. The pools with the fewest subscribers come first, so
/// that the later pools can even out the members' load.
fn pools(group: &ShareGroup, topics: &dyn Topics) -> Vec<Pool> {
    let mut subscribers = BTreeMap::<&str, Vec<usize>>::new();
    for (position, member) in group.members.values().enumerate() {
        for name in &member.subscription.topics {
            subscribers.entry(name).or_default().push(position);
        }
    }

    // Topics with the same list of subscribers are merged.
    let mut by_members = BTreeMap::<Vec<usize>, Vec<NamedPartition>>::new();
    for (name, members) in subscribers {
        let Some((id, count)) = topics.by_name(name) else { continue };
        let Some(topic) = group.topics.get(&id) else { continue };
        let initialized = topic.initialized.range(0..count.cast_signed());
        let partitions = by_members.entry(members).or_default();
        partitions.extend(initialized.map(|&index| (id, index)));
    }
    let mut pools = Vec::new();
    for (members, mut partitions) in by_members {
        partitions.sort_unstable();
        pools.push(Pool { members, partitions });
    }
    pools.sort_by_key(|pool| pool.members.len());
    pools
}

/// The partitions of each member's current target, by the number of their pool.
fn previous_targets(
    group: &ShareGroup,
    pools: &[Pool],
) -> Vec<BTreeMap<usize, Vec<NamedPartition>>> {
    let mut pool_of_topic = BTreeMap::<TopicId, usize>::new();
    for (pool_number, pool) in pools.iter().enumerate() {
        pool_of_topic.extend(pool.partitions.iter().map(|&(topic, _)| (topic, pool_number)));
    }
    let mut targets = Vec::new();
    for member in group.members.values() {
        let mut by_pool = BTreeMap::<usize, Vec<NamedPartition>>::new();
        for (topic, indexes) in member.target.iter().flatten() {
            if let Some(&pool_number) = pool_of_topic.get(topic) {
                let partitions = by_pool.entry(pool_number).or_default();
                partitions.extend(indexes.iter().map(|&index| (*topic, index)));
            }
        }
        targets.push(by_pool);
    }
    targets
}

/// Sorts partitions, and groups them by topic.
fn by_topic(mut partitions: Vec<NamedPartition>) -> ShareAssignment {
    partitions.sort_unstable();
    let mut assignment = ShareAssignment::new();
    for (topic, index) in partitions {
        match assignment.last_mut() {
            Some((last_topic, indexes)) if *last_topic == topic => indexes.push(index),
            _ => assignment.push((topic, vec![index])),
        }
    }
    assignment
}
