//! The `uniform` assignor for members that all have the same subscription (Kafka's
//! `UniformHomogeneousAssignmentBuilder`).
//!
//! Each member has a quota of partitions, and the quotas differ by at most one. A member keeps its
//! previous partitions up to its quota. The remaining partitions then fill the other quotas.

use std::collections::BTreeSet;

use super::{Subscribers, partition_numbers};
use crate::coordinator::group::consumer::Partitions;
use crate::units::{TopicId, usize_of};

/// Returns the partitions of each member, in the order of the members.
pub fn assign(subscribers: &Subscribers<'_>) -> Vec<Partitions> {
    let member_count = subscribers.members.len();
    if member_count == 0 {
        return Vec::new();
    }
    let total = usize_of(subscribers.partition_counts.values().copied().map(u64::from).sum());
    let mut quotas = Quotas { base: total / member_count, extras: total % member_count };
    let mut free = unassigned_partitions(subscribers);

    // Each member keeps its previous partitions, up to the largest quota that is still available.
    let mut assigned = Vec::with_capacity(member_count);
    let mut missing_counts = Vec::with_capacity(member_count);
    for (index, member) in subscribers.members.iter().enumerate() {
        let mut kept = Partitions::new();
        let mut kept_count = 0;
        for (topic, partitions) in member.previous.into_iter().flatten() {
            if !member.topics.contains(topic) {
                continue;
            }
            for partition in partitions {
                if kept_count < quotas.largest() {
                    kept.entry(*topic).or_default().insert(*partition);
                    kept_count += 1;
                } else {
                    free.push((*topic, *partition));
                }
            }
        }
        let quota = quotas.take(kept_count, member_count - index);
        missing_counts.push(quota - kept_count);
        assigned.push(kept);
    }

    // The free partitions fill each member up to its quota.
    let mut free = free.into_iter();
    for (partitions, missing_count) in assigned.iter_mut().zip(missing_counts) {
        for (topic, partition) in free.by_ref().take(missing_count) {
            partitions.entry(topic).or_default().insert(partition);
        }
    }
    assert!(free.next().is_none(), "the shares add up to all partitions");
    assigned
}

/// The quotas that have not been given to a member yet.
struct Quotas {
    /// The number of partitions that every member gets at least.
    base: usize,
    /// The number of members that will still get one partition more than `base`.
    extras: usize,
}

impl Quotas {
    fn largest(&self) -> usize {
        if self.extras > 0 { self.base + 1 } else { self.base }
    }

    /// Chooses the quota of a member that has kept `kept_count` partitions. `members_left` counts
    /// this member and those after it.
    ///
    /// A member that does not already have an extra partition leaves the extras to later members,
    /// as long as there are enough of those.
    fn take(&mut self, kept_count: usize, members_left: usize) -> usize {
        if self.extras == 0 {
            return self.base;
        }
        if kept_count <= self.base && members_left > self.extras {
            return self.base;
        }
        self.extras -= 1;
        self.base + 1
    }
}

/// The partitions that no member had in the previous assignment.
fn unassigned_partitions(subscribers: &Subscribers<'_>) -> Vec<(TopicId, i32)> {
    let mut free = Vec::new();
    for (topic, count) in &subscribers.partition_counts {
        let owned: BTreeSet<i32> = subscribers
            .members
            .iter()
            .filter_map(|member| member.previous?.get(topic))
            .flatten()
            .copied()
            .collect();
        for partition in partition_numbers(*count) {
            if !owned.contains(&partition) {
                free.push((*topic, partition));
            }
        }
    }
    free
}
