//! The requests about offsets: OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete.

use std::sync::Arc;

use crate::coordinator::group::classic::State;
use crate::coordinator::group::consumer::ConsumerGroup;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::machine::{GroupCoordinator, GroupOutput};
use crate::coordinator::group::offsets::{Offsets, Partition};
use crate::coordinator::group::request::{
    Commit, DeleteOffsets, Fetch, Identity, NewOffset, TransactionalCommit, WantedOffset,
};
use crate::coordinator::group::response::{FetchedOffset, GroupResponse};
use crate::coordinator::{BatchSize, Record, Ticket, Write};
use crate::format::group_records::{CommittedOffset, Key, TEXT_BYTES_MAX};
use crate::units::{Timestamp, TopicId};

/// The longest topic name for which an offset is stored. No topic has a longer name.
const TOPIC_BYTES_MAX: usize = 249;

/// The result of checking the offsets of a commit.
#[derive(Default)]
struct CheckedOffsets {
    /// The outcome for each offset, in the order of the request.
    outcomes: Vec<Result<(), GroupError>>,
    /// The offsets that were accepted.
    offsets: Vec<(Partition, CommittedOffset)>,
    /// The accepted offsets as records for the log.
    records: Vec<Record>,
}

/// Whether the sender of a commit understands the member epochs of the consumer protocol.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MemberEpochs {
    Supported,
    /// The request is an OffsetCommit older than version 9.
    Unsupported,
}

impl GroupCoordinator {
    /// Handles OffsetCommit.
    pub(super) fn commit(&mut self, ticket: Ticket, commit: Commit, now: Timestamp) -> GroupOutput {
        let refuse = |error| GroupOutput::respond(ticket, GroupResponse::Commit(Err(error)));
        let group = match self.group_for_commit(&commit, now) {
            Ok(group) => group,
            Err(error) => return refuse(error),
        };

        let expire_timestamp = match commit.retention_ms {
            -1 => Timestamp::NONE,
            retention_ms => Timestamp(now.0.saturating_add(retention_ms)),
        };
        let checked = match self.check_offsets(&group, commit.offsets, now, expire_timestamp) {
            Ok(checked) => checked,
            Err(error) => return refuse(error),
        };
        let growth = self.offsets.growth(&group, &checked.offsets);
        if growth > self.room.existing_bytes && self.is_limited(&group) {
            return refuse(GroupError::InvalidCommitOffsetSize);
        }

        let mut output = GroupOutput::respond(ticket, GroupResponse::Commit(Ok(checked.outcomes)));
        for (partition, committed) in checked.offsets {
            self.offsets.commit(&group, partition, committed);
        }
        output.write(checked.records);
        output
    }

    /// Checks that the sender may commit, and returns the id of its group (Kafka's
    /// `validateOffsetCommit`).
    ///
    /// A client that is no member sends a negative generation, and its first commit creates the
    /// group. The commit of a classic group's member also counts as a heartbeat.
    fn group_for_commit(
        &mut self,
        commit: &Commit,
        now: Timestamp,
    ) -> Result<Arc<str>, GroupError> {
        let identity = &commit.identity;
        let name = identity.group.as_str();
        if let Some(group) = self.consumers.get(name) {
            let epochs = if commit.knows_group_errors {
                MemberEpochs::Supported
            } else {
                MemberEpochs::Unsupported
            };
            self.check_consumer_commit(group, identity, epochs, &commit.offsets)?;
            return Ok(group.id.clone());
        }

        let Some(group) = self.classic_group(name) else {
            self.check_kind(name)?;
            return if identity.generation < 0 {
                self.create_classic_group(name, now)
            } else if commit.knows_group_errors {
                Err(GroupError::GroupIdNotFound)
            } else {
                Err(GroupError::IllegalGeneration)
            };
        };
        if identity.generation < 0 && group.state() == State::Empty {
            return Ok(group.id.clone());
        }
        if !claims_membership(identity) {
            // Only members may commit for a group that is not empty.
            return Err(GroupError::UnknownMemberId);
        }
        group.check_member_and_generation(identity)?;
        if group.state() == State::Completing {
            return Err(GroupError::RebalanceInProgress);
        }

        let id = group.id.clone();
        self.classic_transition(&id, now, &mut GroupOutput::nothing(), |transition| {
            transition.restart_session(&identity.member)
        });
        Ok(id)
    }

    /// Checks that the sender may commit for a group with the consumer protocol (Kafka's
    /// `ConsumerGroup#validateOffsetCommit`).
    ///
    /// A client that is no member may commit while the group is empty. A member that sends an older
    /// epoch may commit only the partitions that it was given at that epoch or before.
    ///
    /// # Errors
    /// The reason for which the whole commit is refused.
    fn check_consumer_commit(
        &self,
        group: &ConsumerGroup,
        identity: &Identity,
        epochs: MemberEpochs,
        offsets: &[NewOffset],
    ) -> Result<(), GroupError> {
        let request_epoch = identity.generation;
        if request_epoch < 0 && group.is_empty() {
            return Ok(());
        }
        let member = group.member(&identity.member).ok_or(GroupError::UnknownMemberId)?;
        if epochs == MemberEpochs::Unsupported && !member.is_classic() {
            return Err(GroupError::UnsupportedVersion);
        }
        if request_epoch == member.epoch {
            return Ok(());
        }

        let was_assigned_by_then = |offset: &NewOffset| {
            let topic_id = match offset.topic_id {
                TopicId::ZERO => self.topics.by_name(&offset.topic).map(|(id, _)| id),
                id => Some(id),
            };
            let assigned_at = topic_id.and_then(|id| member.assignment_epoch(id, offset.partition));
            assigned_at.is_some_and(|epoch| epoch <= request_epoch)
        };
        if request_epoch < member.epoch && offsets.iter().all(was_assigned_by_then) {
            return Ok(());
        }
        Err(member.wrong_epoch_error())
    }

    /// Checks each offset of a commit, and encodes those that are accepted.
    ///
    /// # Errors
    /// The whole commit is refused if the coordinator is backlogged, if the records do not fit one
    /// batch, or if the group would have more offsets than it may.
    fn check_offsets(
        &self,
        group: &str,
        offsets: Vec<NewOffset>,
        now: Timestamp,
        expire_timestamp: Timestamp,
    ) -> Result<CheckedOffsets, GroupError> {
        let is_limited = self.is_limited(group);
        if is_limited && self.room.is_backlogged {
            return Err(GroupError::CoordinatorNotAvailable);
        }

        let mut checked = CheckedOffsets::default();
        let mut batch_size = BatchSize::default();
        let mut new_partitions = 0;
        for offset in offsets {
            let metadata = offset.metadata.unwrap_or_default();
            let metadata_units = i32::try_from(metadata.encode_utf16().count()).unwrap_or(i32::MAX);
            if is_limited && metadata_units > self.settings.metadata_max {
                checked.outcomes.push(Err(GroupError::OffsetMetadataTooLarge));
                continue;
            }
            if offset.topic.len() > TOPIC_BYTES_MAX || metadata.len() > TEXT_BYTES_MAX {
                checked.outcomes.push(Err(GroupError::InvalidCommitOffsetSize));
                continue;
            }

            let partition: Partition = (offset.topic.as_str().into(), offset.partition);
            let committed = CommittedOffset {
                offset: offset.offset,
                leader_epoch: offset.leader_epoch,
                metadata,
                commit_timestamp: now,
                expire_timestamp,
                topic_id: offset.topic_id,
            };
            let record = offset_record(group, &partition, Some(&committed));
            let batch_bytes = batch_size.add(&record);
            if batch_bytes > self.settings.write_bytes_max {
                // Kafka also writes a commit as one batch, and fails with this error.
                return Err(GroupError::UnknownServerError);
            }

            if self.offsets.get(group, &partition).is_none() {
                new_partitions += 1;
            }
            checked.outcomes.push(Ok(()));
            checked.offsets.push((partition, committed));
            checked.records.push(record);
        }

        if is_limited
            && new_partitions > 0
            && self.offsets.count(group) + new_partitions > self.settings.offsets_max
        {
            return Err(GroupError::InvalidCommitOffsetSize);
        }
        Ok(checked)
    }

    /// Handles TxnOffsetCommit, whose offsets take effect when the producer's transaction commits.
    ///
    /// This function only writes the records. The offsets become pending when the records are
    /// replayed, after the log has accepted them.
    pub(super) fn commit_transactional(
        &mut self,
        ticket: Ticket,
        commit: TransactionalCommit,
        now: Timestamp,
    ) -> GroupOutput {
        let refuse = |error| GroupOutput::respond(ticket, GroupResponse::Commit(Err(error)));
        let group = match self.group_for_transactional_commit(&commit, now) {
            Ok(group) => group,
            Err(error) => return refuse(error),
        };

        // Kafka stores no topic ids with transactional offsets.
        let without_topic_id = |offset| NewOffset { topic_id: TopicId::ZERO, ..offset };
        let offsets = commit.offsets.into_iter().map(without_topic_id).collect();
        let checked = match self.check_offsets(&group, offsets, now, Timestamp::NONE) {
            Ok(checked) => checked,
            Err(error) => return refuse(error),
        };
        if Offsets::pending_growth(&group, &checked.offsets) > self.room.existing_bytes {
            // The client retries after this error, and other transactions end meanwhile.
            return refuse(GroupError::CoordinatorNotAvailable);
        }

        let mut output = GroupOutput::respond(ticket, GroupResponse::Commit(Ok(checked.outcomes)));
        if !checked.records.is_empty() {
            output.writes.push(Write::Transactional {
                producer_id: commit.producer_id,
                producer_epoch: Some(commit.producer_epoch),
                records: checked.records,
            });
        }
        output
    }

    /// Checks that the producer may commit, and returns the id of the group (Kafka's
    /// `validateTransactionalOffsetCommit`).
    ///
    /// Unlike an ordinary commit, this one is accepted during a rebalance and from a sender that
    /// names no member, and it extends no session.
    fn group_for_transactional_commit(
        &mut self,
        commit: &TransactionalCommit,
        now: Timestamp,
    ) -> Result<Arc<str>, GroupError> {
        let identity = &commit.identity;
        let name = identity.group.as_str();
        if let Some(group) = self.consumers.get(name) {
            let is_anonymous = identity.generation == -1
                && identity.member.is_empty()
                && identity.instance.is_none();
            if !is_anonymous {
                self.check_consumer_commit(
                    group,
                    identity,
                    MemberEpochs::Supported,
                    &commit.offsets,
                )
                .map_err(error_for_producer)?;
            }
            return Ok(group.id.clone());
        }

        let Some(group) = self.classic_group(name) else {
            self.check_kind(name)?;
            if identity.generation >= 0 {
                return Err(GroupError::IllegalGeneration);
            }
            return self.create_classic_group(name, now);
        };
        if identity.generation < 0 && group.state() == State::Empty {
            return Ok(group.id.clone());
        }
        if claims_membership(identity) {
            group.check_member_and_generation(identity)?;
        }
        Ok(group.id.clone())
    }

    /// Handles OffsetFetch for one group.
    pub(super) fn fetch(&self, fetch: &Fetch) -> Result<Vec<FetchedOffset>, GroupError> {
        self.check_fetch(fetch)?;

        let name = fetch.group.as_str();
        let group_exists = self.groups.contains_key(name)
            || self.consumers.contains_key(name)
            || self.unserved.has(name);
        let Some(requested) = &fetch.wanted else {
            return Ok(if group_exists { self.fetch_all_offsets(fetch) } else { Vec::new() });
        };

        let mut fetched = Vec::with_capacity(requested.len());
        for WantedOffset { topic, topic_id, partition } in requested {
            let key: Partition = (topic.clone(), *partition);
            let committed = if self.is_unstable(fetch, &key) {
                Err(GroupError::UnstableOffsetCommit)
            } else if group_exists {
                let stored = self.offsets.get(name, &key);
                Ok(stored.filter(|stored| may_be_same_topic(stored.topic_id, *topic_id)).cloned())
            } else {
                Ok(None)
            };
            fetched.push(FetchedOffset { topic: topic.clone(), partition: *partition, committed });
        }
        Ok(fetched)
    }

    /// Checks the member and its epoch, if the request names a member and the group has the
    /// consumer protocol (Kafka's `ConsumerGroup#validateOffsetFetch`).
    fn check_fetch(&self, fetch: &Fetch) -> Result<(), GroupError> {
        let Some((member_id, epoch)) = &fetch.member else { return Ok(()) };
        let Some(group) = self.consumers.get(fetch.group.as_str()) else { return Ok(()) };
        let member = group.member(member_id).ok_or(GroupError::UnknownMemberId)?;
        if member.epoch != *epoch {
            return Err(member.wrong_epoch_error());
        }
        Ok(())
    }

    fn fetch_all_offsets(&self, fetch: &Fetch) -> Vec<FetchedOffset> {
        let fetched = self.offsets.of_group(&fetch.group).map(|(key, stored)| {
            let committed = if self.is_unstable(fetch, key) {
                Err(GroupError::UnstableOffsetCommit)
            } else {
                Ok(Some(stored.clone()))
            };
            let (topic, partition) = key;
            FetchedOffset { topic: topic.clone(), partition: *partition, committed }
        });
        fetched.collect()
    }

    /// Whether the request wants stable offsets, but an open transaction may change this one.
    fn is_unstable(&self, fetch: &Fetch, partition: &Partition) -> bool {
        fetch.require_stable && self.offsets.is_open(&fetch.group, partition)
    }

    /// Handles OffsetDelete.
    pub(super) fn delete_offsets(&mut self, ticket: Ticket, delete: DeleteOffsets) -> GroupOutput {
        if let Err(error) = self.check_delete_offsets(&delete.group) {
            return GroupOutput::respond(ticket, GroupResponse::DeleteOffsets(Err(error)));
        }

        let id: Arc<str> = delete.group.as_str().into();
        let mut outcomes = Vec::with_capacity(delete.partitions.len());
        let mut to_delete: Vec<Partition> = Vec::new();
        for (topic, partition) in delete.partitions {
            if self.is_subscribed(&id, &topic) {
                outcomes.push(Err(GroupError::GroupSubscribedToTopic));
            } else {
                outcomes.push(Ok(()));
                to_delete.push((topic.as_str().into(), partition));
            }
        }

        let stored_partitions = self.offsets.partitions(&id);
        to_delete.retain(|partition| stored_partitions.contains(partition));
        let mut output = GroupOutput::respond(ticket, GroupResponse::DeleteOffsets(Ok(outcomes)));
        let tombstones = self.remove_offsets(&id, to_delete, &mut output);
        output.write(tombstones);
        output
    }

    /// Checks that offsets of the group may be deleted. While a group has members, that is allowed
    /// only if they are consumers, because only their subscriptions can be read.
    fn check_delete_offsets(&self, name: &str) -> Result<(), GroupError> {
        if self.uses_consumer_protocol(name) {
            return Ok(());
        }
        let group = self.classic_group(name).ok_or(GroupError::GroupIdNotFound)?;
        if group.state() != State::Empty && !group.is_consumer() {
            return Err(GroupError::NonEmptyGroup);
        }
        Ok(())
    }

    fn is_subscribed(&self, name: &str, topic: &str) -> bool {
        self.groups.get(name).is_some_and(|group| group.is_subscribed(topic))
            || self.consumers.get(name).is_some_and(|group| group.is_subscribed(topic))
    }

    /// Deletes a group's offsets in these partitions, and returns their tombstones.
    pub(super) fn delete_offsets_of<'a>(
        &mut self,
        group: &Arc<str>,
        partitions: impl IntoIterator<Item = &'a Partition>,
    ) -> Vec<Record> {
        let mut tombstones = Vec::new();
        for partition in partitions {
            tombstones.push(self.delete_offset(group, partition));
        }
        tombstones
    }

    /// Deletes an offset, and returns its tombstone.
    pub(super) fn delete_offset(&mut self, group: &Arc<str>, partition: &Partition) -> Record {
        self.offsets.remove(group, partition);
        offset_record(group, partition, None)
    }
}

/// Whether the sender of a commit presents itself as a member of the group.
fn claims_membership(identity: &Identity) -> bool {
    identity.generation >= 0 || !identity.member.is_empty() || identity.instance.is_some()
}

/// Replaces STALE_MEMBER_EPOCH, which producers do not know, by the classic protocol's error.
fn error_for_producer(error: GroupError) -> GroupError {
    match error {
        GroupError::StaleMemberEpoch => GroupError::IllegalGeneration,
        error => error,
    }
}

/// Whether two topic ids are equal, or one of them is unknown.
pub(super) fn may_be_same_topic(stored: TopicId, requested: TopicId) -> bool {
    stored == TopicId::ZERO || requested == TopicId::ZERO || stored == requested
}

/// Encodes an offset as a record. Without an offset, the record is a tombstone.
pub(super) fn offset_record(
    group: &str,
    partition: &Partition,
    committed: Option<&CommittedOffset>,
) -> Record {
    let (topic, number) = partition;
    let key = Key::Offset { group: group.to_owned(), topic: topic.to_string(), partition: *number };
    Record { key: key.encode(), value: committed.map(CommittedOffset::encode) }
}
