//! Assigns the initialized partitions to the members that subscribe to them.
//!
//! The assignment is not sticky: locks outlive assignments, so moving a partition costs little.

use std::collections::BTreeMap;

use crate::coordinator::group::share::group::ShareGroup;
use crate::coordinator::group::share::transition::Transition;
use crate::coordinator::group::topics::Topics;
use crate::format::group_records::{ShareAssignment, ShareGroupRecord, TargetEpoch};

impl Transition<'_> {
    /// Brings the targets of all members up to date.
    pub fn assign(&mut self) {
        let mut changes = Vec::new();
        for ((id, member), target) in
            self.group.members.iter().zip(targets(self.group, self.topics))
        {
            if member.target.as_ref() != Some(&target) {
                changes.push(ShareGroupRecord::Target(id.clone(), Some(target)));
            }
        }
        let is_epoch_used = self.group.epoch <= self.group.target_epoch;
        if (is_epoch_used && !changes.is_empty()) || self.group.hash != self.hash() {
            self.raise_epoch();
        }
        changes.into_iter().for_each(|it| self.write(it));
        if self.group.target_epoch != self.group.epoch {
            let target = TargetEpoch { epoch: self.group.epoch, timestamp: self.now };
            self.write(ShareGroupRecord::TargetEpoch(Some(target)));
        }
        self.group.assigned_version = Some(self.topics.version());
    }
}

/// The targets in the order of the members. For each topic, subscribers and partitions are paired
/// round-robin until each of both has had a turn.
fn targets(group: &ShareGroup, topics: &dyn Topics) -> Vec<ShareAssignment> {
    let mut subscribers = BTreeMap::<&str, Vec<usize>>::new();
    for (at, member) in group.members.values().enumerate() {
        for name in &member.subscription.topics {
            subscribers.entry(name).or_default().push(at);
        }
    }
    let mut targets = vec![ShareAssignment::new(); group.members.len()];
    for (name, members) in subscribers {
        let Some((id, count)) = topics.by_name(name) else { continue };
        let Some(topic) = group.topics.get(&id) else { continue };
        let partitions = Vec::from_iter(topic.initialized.range(0..count.cast_signed()).copied());
        for (member, first) in members.iter().zip((0..partitions.len()).cycle()) {
            let own = partitions[first..].iter().step_by(members.len());
            targets[*member].push((id, own.copied().collect()));
        }
    }
    targets
}
