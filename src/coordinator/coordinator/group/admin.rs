//! ListGroups and DeleteGroups, and the removal of offsets and groups that are no longer used.

use std::sync::Arc;

use crate::coordinator::group::GroupEffect;
use crate::coordinator::group::classic::{CONSUMER, State};
use crate::coordinator::group::consumer::ConsumerGroup;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::machine::{GroupCoordinator, GroupOutput};
use crate::coordinator::group::offsets::Partition;
use crate::coordinator::group::overtaken::Removal;
use crate::coordinator::group::response::{GroupResponse, GroupType, ListedGroup};
use crate::coordinator::{BatchSize, Record, Ticket};
use crate::format::group_records::{CommittedOffset, Key};
use crate::units::{Timestamp, TopicId};

impl GroupCoordinator {
    /// Lists the classic groups, then those with the consumer protocol, then the share groups.
    pub(super) fn list(&self) -> Vec<ListedGroup> {
        let classic = self.groups.values().map(|group| ListedGroup {
            group: group.id.to_string(),
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            state: group.state().name(),
            kind: GroupType::Classic,
        });
        let consumers = self.consumers.values().map(|group| ListedGroup {
            group: group.id.to_string(),
            protocol_type: CONSUMER.to_owned(),
            state: group.state(),
            kind: GroupType::Consumer,
        });
        let shares = self.shares.by_id.values().map(|group| ListedGroup {
            group: group.id.to_string(),
            protocol_type: GroupType::Share.name().to_owned(),
            state: group.state(),
            kind: GroupType::Share,
        });
        classic.chain(consumers).chain(shares).collect()
    }

    /// Handles DeleteGroups for one group.
    pub(super) fn delete(&mut self, ticket: Ticket, name: &str) -> GroupOutput {
        match self.delete_group_and_offsets(name) {
            Ok(tombstones) => {
                let mut output = GroupOutput::respond(ticket, GroupResponse::Delete(Ok(())));
                self.write_all(&mut output, tombstones);
                output.effects.push(GroupEffect::Removed(Removal::Group(name.into())));
                output
            }
            Err(error) => GroupOutput::respond(ticket, GroupResponse::Delete(Err(error))),
        }
    }

    /// Deletes an empty group of either protocol with its offsets, and returns the tombstones.
    fn delete_group_and_offsets(&mut self, name: &str) -> Result<Vec<Record>, GroupError> {
        self.check_kind(name)?;

        if let Some(group) = self.consumers.get(name) {
            if !group.is_empty() {
                return Err(GroupError::NonEmptyGroup);
            }
            let id = group.id.clone();
            let mut tombstones = self.delete_all_offsets(&id);
            tombstones.extend(self.delete_consumer_group(&id));
            return Ok(tombstones);
        }

        let group = self.classic_group(name).ok_or(GroupError::GroupIdNotFound)?;
        if group.state() != State::Empty {
            return Err(GroupError::NonEmptyGroup);
        }
        let id = group.id.clone();
        let mut tombstones = self.delete_all_offsets(&id);
        tombstones.push(self.delete_classic_group(&id));
        Ok(tombstones)
    }

    /// Deletes an empty group with the consumer protocol, and returns its tombstones.
    fn delete_consumer_group(&mut self, id: &Arc<str>) -> Vec<Record> {
        self.sizes.mark_stale(id);
        let group = self.consumers.remove(id);
        group.map(|group| group.tombstones()).unwrap_or_default()
    }

    /// Deletes a classic group, and returns its tombstone. The group's offsets stay.
    pub(super) fn delete_classic_group(&mut self, id: &Arc<str>) -> Record {
        self.drop_classic_group(id);
        Record { key: Key::Group(id.to_string()).encode(), value: None }
    }

    /// Deletes all offsets of a group, and returns their tombstones.
    fn delete_all_offsets(&mut self, group: &Arc<str>) -> Vec<Record> {
        let partitions = self.offsets.partitions(group);
        self.delete_offsets_of(group, &partitions)
    }

    /// Deletes the offsets that groups have in topics which were deleted.
    pub(super) fn topics_deleted(
        &mut self,
        topics: &[(String, TopicId)],
        now: Timestamp,
    ) -> GroupOutput {
        let ids_by_name = topics.iter().map(|(name, id)| (name.as_str(), *id)).collect();
        let mut tombstones = Vec::new();
        for (group, partition) in self.offsets.of_topics(&ids_by_name) {
            tombstones.push(self.delete_offset(&group, &partition));
        }

        let mut output = GroupOutput::nothing();
        self.write_all(&mut output, tombstones);
        self.forget_deleted_share_topics(now, &mut output);
        output
    }

    /// Deletes the offsets whose retention has ended, and then the groups that have neither members
    /// nor offsets (Kafka's `GroupCoordinatorShard#cleanupGroupMetadata`).
    pub(super) fn expire_offsets(&mut self, now: Timestamp) -> GroupOutput {
        let mut output = GroupOutput::nothing();

        let classic_ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        for id in classic_ids {
            let expired = self.expired_classic_offsets(&id, now);
            let mut tombstones = self.remove_offsets(&id, expired, &mut output);
            let is_empty =
                self.classic_group(&id).is_some_and(|group| group.state() == State::Empty);
            if is_empty && !self.offsets.has_any(&id) {
                tombstones.push(self.delete_classic_group(&id));
                output.effects.push(GroupEffect::Removed(Removal::Group(id)));
            }
            self.write_all(&mut output, tombstones);
        }

        let consumer_ids: Vec<Arc<str>> = self.consumers.keys().cloned().collect();
        for id in consumer_ids {
            let expired = self.expired_consumer_offsets(&id, now);
            let mut tombstones = self.remove_offsets(&id, expired, &mut output);
            let is_empty = self.consumers.get(&id).is_some_and(ConsumerGroup::is_empty);
            if is_empty && !self.offsets.has_any(&id) {
                tombstones.extend(self.delete_consumer_group(&id));
                output.effects.push(GroupEffect::Removed(Removal::Group(id)));
            }
            self.write_all(&mut output, tombstones);
        }
        output
    }

    /// Deletes some offsets of a group, tells the broker, and returns their tombstones.
    pub(super) fn remove_offsets(
        &mut self,
        group: &Arc<str>,
        partitions: Vec<Partition>,
        output: &mut GroupOutput,
    ) -> Vec<Record> {
        let tombstones = self.delete_offsets_of(group, &partitions);
        if !partitions.is_empty() {
            output.effects.push(GroupEffect::Removed(Removal::Offsets(group.clone(), partitions)));
        }
        tombstones
    }

    /// The partitions in which the offsets of a classic group have expired.
    fn expired_classic_offsets(&self, id: &Arc<str>, now: Timestamp) -> Vec<Partition> {
        let Some(group) = self.classic_group(id) else { return Vec::new() };
        if self.topics.is_holding(id) {
            return Vec::new();
        }
        let mut expired = Vec::new();
        for (partition, committed) in self.offsets.of_group(id) {
            let Some(unused_since) = group.unused_since(committed.commit_timestamp) else {
                continue;
            };
            let (topic, _) = partition;
            let is_in_use = group.is_subscribed(topic) || self.offsets.is_open(id, partition);
            if !is_in_use && self.has_retention_ended(committed, unused_since, now) {
                expired.push(partition.clone());
            }
        }
        expired
    }

    /// The partitions in which the offsets of a group with the consumer protocol have expired.
    fn expired_consumer_offsets(&self, id: &Arc<str>, now: Timestamp) -> Vec<Partition> {
        let Some(group) = self.consumers.get(id) else { return Vec::new() };
        if self.topics.is_holding(id) {
            return Vec::new();
        }
        let mut expired = Vec::new();
        for (partition, committed) in self.offsets.of_group(id) {
            let (topic, _) = partition;
            let is_in_use = group.is_subscribed(topic) || self.offsets.is_open(id, partition);
            if !is_in_use && self.has_retention_ended(committed, committed.commit_timestamp, now) {
                expired.push(partition.clone());
            }
        }
        expired
    }

    fn has_retention_ended(
        &self,
        committed: &CommittedOffset,
        unused_since: Timestamp,
        now: Timestamp,
    ) -> bool {
        if committed.expire_timestamp == Timestamp::NONE {
            now.0.saturating_sub(unused_since.0) >= self.settings.retention_ms
        } else {
            // The client has chosen a retention time of its own.
            committed.expire_timestamp <= now
        }
    }

    /// Writes records in as many batches as they need.
    ///
    /// A crash may lose the later batches. The caller must therefore order the records so that any
    /// prefix of them is a valid state, from which the lost work is done again.
    pub(super) fn write_all(&self, output: &mut GroupOutput, records: Vec<Record>) {
        let mut batch = Vec::new();
        let mut size = BatchSize::default();
        for record in records {
            if size.with(&record) > self.settings.write_bytes_max {
                output.write(std::mem::take(&mut batch));
                size = BatchSize::default();
            }
            size.add(&record);
            batch.push(record);
        }
        output.write(batch);
    }
}
