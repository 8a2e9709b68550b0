//! Raises the group epoch, and computes the target assignment for it: the partitions that each
//! member should eventually have (Kafka's `TargetAssignmentBuilder`).

use std::collections::BTreeMap;

use crate::coordinator::group::assignor::{self, Assignor, Subscriber, Subscribers};
use crate::coordinator::group::consumer::{Change, Transition, hash};
use crate::coordinator::group::memory::ASSIGNED_PARTITION_BYTES;
use crate::coordinator::group::settings::OWN_ASSIGNMENT_INTERVAL;
use crate::format::group_records::TargetEpoch;
use crate::units::usize_of;

impl Transition<'_> {
    /// Raises the group epoch, which makes the present target assignment outdated.
    pub(super) fn raise_epoch(&mut self) {
        self.group.hashed_version = Some(self.topics.version());
        self.write_next_epoch(self.topics_hash());
    }

    /// Raises the group epoch if a subscribed topic has changed since the epoch began.
    pub(super) fn raise_epoch_if_topics_changed(&mut self) {
        let version = self.topics.version();
        if self.group.hashed_version == Some(version) {
            return;
        }
        self.group.hashed_version = Some(version);
        let hash = self.topics_hash();
        if hash != self.group.hash() {
            self.write_next_epoch(hash);
        }
    }

    fn write_next_epoch(&mut self, hash: i64) {
        let epoch = self.group.epoch().saturating_add(1);
        self.write(Change::Epoch { epoch, hash });
    }

    /// Hashes the subscribed topics as they are now.
    pub(super) fn topics_hash(&self) -> i64 {
        hash::of_topics(self.group.subscribed_names(), self.topics)
    }

    /// Computes a new target assignment if the last one is for an older group epoch.
    ///
    /// The last assignment stays until a later heartbeat if it is too recent, or if there is no
    /// memory for further partitions.
    pub(super) fn update_target(&mut self) {
        let epoch = self.group.epoch();
        let last = self.group.target_epoch();
        if last.epoch >= epoch || self.is_too_recent(last) {
            return;
        }
        let subscribers = self.subscribers();
        if !self.has_room_for(&subscribers) {
            return;
        }

        let targets = assignor::assign(self.choose_assignor(), &subscribers);
        for (id, target) in self.group.member_ids().into_iter().zip(targets) {
            if self.group.target(&id) != Some(&target) {
                self.write(Change::Target(id, Some(target)));
            }
        }
        self.write(Change::TargetEpoch(TargetEpoch { epoch, timestamp: self.now }));
    }

    /// The assignor that most members prefer if it is configured, or else the first configured one.
    fn choose_assignor(&self) -> Assignor {
        let configured = &self.settings.consumer.assignors;
        let preferred_name = self.group.preferred_assignor();
        let preferred = configured.iter().find(|assignor| Some(assignor.name()) == preferred_name);
        preferred.copied().unwrap_or(configured[0])
    }

    /// Whether there is memory for the partitions that a new target assignment would add.
    fn has_room_for(&self, subscribers: &Subscribers<'_>) -> bool {
        let new_count: u64 = subscribers.partition_counts.values().copied().map(u64::from).sum();
        let added_count = usize_of(new_count).saturating_sub(self.group.targeted_partitions());
        added_count * ASSIGNED_PARTITION_BYTES <= self.room_bytes
    }

    /// Whether the assignment interval has not yet passed since the last target assignment.
    fn is_too_recent(&self, last: TargetEpoch) -> bool {
        let settings = &self.settings.consumer;
        let interval_ms = self.group_setting(
            OWN_ASSIGNMENT_INTERVAL,
            settings.assignment_interval_ms,
            settings.assignment_interval_bounds,
        );
        // The timestamp is 0 if the time of the last assignment is unknown.
        let computed_at = last.timestamp.0;
        if computed_at == 0 || interval_ms == 0 {
            return false;
        }
        self.now.0 < computed_at.saturating_add(i64::from(interval_ms))
    }

    /// Describes the group for an assignor.
    fn subscribers(&self) -> Subscribers<'_> {
        let mut partition_counts = BTreeMap::new();
        let mut members = Vec::with_capacity(self.group.len());
        for member in self.group.members() {
            let topics = self.group.subscribed_topic_ids(member, self.topics);
            for topic in &topics {
                let (_, count) = self.topics.by_id(*topic).expect("it was found by its name");
                partition_counts.insert(*topic, count);
            }
            members.push(Subscriber {
                id: &member.id,
                instance: member.metadata.instance.as_deref(),
                topics,
                previous: self.group.target(&member.id),
            });
        }
        Subscribers { members, partition_counts, is_homogeneous: self.is_homogeneous() }
    }

    /// Whether all members have the same subscription, either by names or by a regular expression.
    fn is_homogeneous(&self) -> bool {
        let mut members = self.group.members();
        let Some(first) = members.next() else { return true };
        let uses_names_and_regex = first.regex().is_some() && !first.metadata.topics.is_empty();
        if uses_names_and_regex {
            return false;
        }
        members.all(|member| {
            member.regex() == first.regex() && member.metadata.topics == first.metadata.topics
        })
    }
}
