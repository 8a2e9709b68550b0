//! The groups of one partition of `__consumer_offsets` as a state machine.
//!
//! This file replays the partition's records, and dispatches requests and expired timers to the
//! modules for each kind of group. A [`Ticket`] identifies a request until it has its response.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::coordinator::group::classic::{ClassicGroup, Timer, Transition, group_record};
use crate::coordinator::group::consumer::{Change, ConsumerGroup, target_from_record};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::memory::GroupSizes;
use crate::coordinator::group::offsets::{Offsets, Partition};
use crate::coordinator::group::overtaken::Removal;
use crate::coordinator::group::progress::LoadedOffset;
use crate::coordinator::group::request::{Identity, Join, Leave, Request, Sync};
use crate::coordinator::group::response::{GroupResponse, Joined};
use crate::coordinator::group::settings::{GroupContext, GroupSettings};
use crate::coordinator::group::share::{ShareGroups, StateTask};
use crate::coordinator::group::topics::Topics;
use crate::coordinator::group::unserved::Unserved;
use crate::coordinator::{
    Coordinator, Entry, Origin, Output, ReplayError, Room, Ticket, Timers, Write,
};
use crate::format::group_records::{
    CommittedOffset, CurrentAssignment, GroupMetadata, Key, ModernMember, RecordError,
    RegularExpression, TEXT_BYTES_MAX, TargetEpoch, decode_group, decode_target,
};
use crate::units::{ByteCount, ProducerId, Sequence, Timestamp, usize_of};

/// The record types of share groups.
const SHARE_RECORD_TYPES: RangeInclusive<i16> = 10..=15;

/// The record types of streams groups.
const STREAMS_RECORD_TYPES: RangeInclusive<i16> = 17..=23;

/// The writes, responses and effects that an event causes.
pub(super) type GroupOutput = Output<GroupResponse, GroupEffect>;

/// The work that a group coordinator leaves to the broker.
#[derive(Clone, PartialEq, Debug)]
pub enum GroupEffect {
    /// Calls to the share coordinator.
    Task(Arc<StateTask>),
    /// The broker forgets the unread offsets that it has counted for a group.
    Removed(Removal),
}

/// The groups of one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(super) settings: GroupSettings,
    /// The classic groups, including those that never had members and only hold offsets.
    pub(super) groups: BTreeMap<Arc<str>, ClassicGroup>,
    /// The groups with the consumer protocol. None of their names is also in `groups`.
    pub(super) consumers: BTreeMap<Arc<str>, ConsumerGroup>,
    /// The share groups. Once the log is loaded, no other group has their names.
    pub(super) shares: ShareGroups,
    /// The streams groups. Once the log is loaded, no other group has their names either.
    pub(super) unserved: Unserved,
    pub(super) topics: Arc<dyn Topics>,
    pub(super) offsets: Offsets,
    pub(super) timers: Timers<Timer>,
    /// The memory that the groups use.
    pub(super) sizes: GroupSizes,
    /// The memory by which the state may still grow.
    pub(super) room: Room,
    /// See [`GroupContext::unlimited_group`].
    pub(super) unlimited_group: Option<&'static str>,
    /// The offsets as they were loaded, until monitoring takes them.
    pub(super) loaded_offsets: RefCell<Option<Vec<LoadedOffset>>>,
}

impl GroupCoordinator {
    pub(super) fn classic_group(&self, name: &str) -> Option<&ClassicGroup> {
        self.groups.get(name)
    }

    /// The number of groups, without streams groups.
    pub fn count(&self) -> usize {
        self.groups.len() + self.consumers.len() + self.shares.by_id.len()
    }

    /// The streams groups in the log. A standalone broker keeps none.
    pub fn unserved_groups(&self) -> impl Iterator<Item = &str> {
        self.unserved.iter()
    }

    /// Fails if a share group or a streams group has the name.
    pub(super) fn check_kind(&self, name: &str) -> Result<(), GroupError> {
        let is_taken = self.shares.has(name) || self.unserved.has(name);
        if is_taken { Err(GroupError::OtherKindOfGroup) } else { Ok(()) }
    }

    /// Creates an empty classic group, and returns its id. The group must not exist yet.
    ///
    /// # Errors
    /// Fails if another kind of group has the name, if the name is too long, or if there is no
    /// room for another group.
    pub(super) fn create_classic_group(
        &mut self,
        name: &str,
        now: Timestamp,
    ) -> Result<Arc<str>, GroupError> {
        self.check_kind(name)?;
        if name.len() > TEXT_BYTES_MAX {
            return Err(GroupError::InvalidGroupId);
        }
        self.admit_group(name)?;

        let id: Arc<str> = name.into();
        self.groups.insert(id.clone(), ClassicGroup::new(id.clone(), now));
        Ok(id)
    }

    /// Removes a classic group from memory, and stops its timers.
    pub(super) fn drop_classic_group(&mut self, id: &Arc<str>) {
        self.classic_transition(id, Timestamp::NONE, &mut GroupOutput::nothing(), |transition| {
            transition.stop_timers()
        });
        self.groups.remove(id);
        self.sizes.mark_stale(id);
    }

    /// Applies one event to a classic group. Returns `None` if there is no such group.
    pub(super) fn classic_transition<T>(
        &mut self,
        name: &str,
        now: Timestamp,
        out: &mut GroupOutput,
        event: impl FnOnce(&mut Transition<'_>) -> T,
    ) -> Option<T> {
        let mut transition = Transition {
            group: self.groups.get_mut(name)?,
            timers: &mut self.timers,
            settings: &self.settings,
            now,
            out,
        };
        Some(event(&mut transition))
    }

    /// Applies a member's request to its classic group. Fails if there is no such group.
    fn classic_member_request(
        &mut self,
        name: &str,
        now: Timestamp,
        out: &mut GroupOutput,
        event: impl FnOnce(&mut Transition<'_>) -> Result<(), GroupError>,
    ) -> Result<(), GroupError> {
        if name.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        let outcome = self.classic_transition(name, now, out, event);
        outcome.unwrap_or(Err(GroupError::UnknownMemberId))
    }

    /// Handles JoinGroup for a group of either protocol.
    fn join(&mut self, ticket: Ticket, join: Join, now: Timestamp) -> GroupOutput {
        if let Err(error) = self.check_join(&join) {
            let response = Joined::refused(&join.member, error);
            return GroupOutput::respond(ticket, GroupResponse::Join(response));
        }
        self.sizes.mark_stale(&join.group);

        let mut output = GroupOutput::nothing();
        if let Some(group) = self.consumers.get(join.group.as_str()) {
            if !group.is_empty() {
                return self.classic_member_join(ticket, &join, now);
            }
            // The name of an empty group is free for either protocol.
            let tombstones = group.tombstones();
            self.consumers.remove(join.group.as_str());
            self.write_all(&mut output, tombstones);
        }
        output.append(self.join_classic_group(ticket, join, now));
        output
    }

    fn check_join(&self, join: &Join) -> Result<(), GroupError> {
        if join.group.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        let allowed_timeouts =
            self.settings.session_timeout_min_ms..=self.settings.session_timeout_max_ms;
        if !allowed_timeouts.contains(&join.session_timeout_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        if self.check_kind(&join.group).is_err() {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        if !strings_fit_record(join) {
            return Err(GroupError::UnknownServerError);
        }
        self.admit_join(join)
    }

    /// Handles JoinGroup for a classic group, which is created if it does not exist.
    fn join_classic_group(&mut self, ticket: Ticket, join: Join, now: Timestamp) -> GroupOutput {
        let refuse = |member_id: &str, error| {
            GroupOutput::respond(ticket, GroupResponse::Join(Joined::refused(member_id, error)))
        };
        let name = join.group.clone();
        let is_new_group = !self.groups.contains_key(name.as_str());
        if is_new_group {
            if !join.member.is_empty() {
                return refuse(&join.member, GroupError::UnknownMemberId);
            }
            if join.protocol_type.is_empty() || join.protocols.is_empty() {
                return refuse("", GroupError::InconsistentGroupProtocol);
            }
            if let Err(error) = self.create_classic_group(&name, now) {
                return refuse("", error);
            }
        }

        let mut output = GroupOutput::nothing();
        self.classic_transition(&name, now, &mut output, |transition| {
            transition.join(ticket, join)
        });

        // A new group gets a record at once, although it has no generation yet.
        if is_new_group && output.writes.is_empty() {
            let group = self.groups.get(name.as_str()).expect("it was made just now");
            let empty_group = GroupMetadata {
                protocol_type: String::new(),
                generation: 0,
                protocol: None,
                leader: None,
                state_timestamp: group.state_timestamp,
                members: Vec::new(),
            };
            output.write(vec![group_record(&name, &empty_group)]);
        }
        output
    }

    /// Handles SyncGroup for a classic group. The response may wait for the leader's request.
    fn sync_classic_group(&mut self, ticket: Ticket, sync: Sync, now: Timestamp) -> GroupOutput {
        let name = sync.identity.group.clone();
        if !sync.assignments.is_empty() {
            self.sizes.mark_stale(&name);
        }
        if let Err(error) = self.admit_sync(&sync) {
            return GroupOutput::respond(ticket, GroupResponse::Sync(Err(error)));
        }

        let mut output = GroupOutput::nothing();
        let outcome = self.classic_member_request(&name, now, &mut output, |transition| {
            transition.sync(ticket, sync);
            Ok(())
        });
        if let Err(error) = outcome {
            output.responses.push((ticket, GroupResponse::Sync(Err(error))));
        }
        output
    }

    /// Handles Heartbeat for a group of either protocol.
    fn heartbeat(
        &mut self,
        identity: &Identity,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Result<(), GroupError> {
        if self.uses_consumer_protocol(&identity.group) {
            return self.classic_member_heartbeat(identity, now, out);
        }
        self.classic_member_request(&identity.group, now, out, |transition| {
            transition.heartbeat(identity)
        })
    }

    /// Handles LeaveGroup for a group of either protocol, and returns the outcome for each member.
    fn leave(
        &mut self,
        leave: &Leave,
        now: Timestamp,
        out: &mut GroupOutput,
    ) -> Vec<Result<(), GroupError>> {
        if self.uses_consumer_protocol(&leave.group) {
            return self.leave_consumer_group(leave, now, out);
        }
        self.sizes.mark_stale(&leave.group);
        let outcomes = self.classic_transition(&leave.group, now, out, |transition| {
            transition.leave(&leave.members)
        });
        outcomes.unwrap_or_else(|| vec![Err(GroupError::UnknownMemberId); leave.members.len()])
    }

    /// Handles one timer that has expired.
    fn handle_timeout(&mut self, timer: Timer, now: Timestamp, out: &mut GroupOutput) {
        match timer {
            Timer::Session(group, member) if self.uses_consumer_protocol(&group) => {
                self.remove_timed_out_member(&group, &member, now, out);
            }
            Timer::Revoke(group, member) => {
                let is_revoking = self.consumer_transition(&group, now, out, |transition| {
                    transition.is_still_revoking(&member)
                });
                if is_revoking == Some(true) {
                    self.remove_timed_out_member(&group, &member, now, out);
                }
            }
            Timer::Rejoin(group, member) | Timer::Resync(group, member) => {
                self.remove_timed_out_member(&group, &member, now, out);
            }
            Timer::Session(group, member) => {
                self.sizes.mark_stale(&group);
                self.classic_transition(&group, now, out, |transition| {
                    transition.session_timed_out(&member)
                });
            }
            Timer::Join(group) => {
                self.sizes.mark_stale(&group);
                self.classic_transition(&group, now, out, |transition| transition.join_timed_out());
            }
            Timer::Sync(group) => {
                self.sizes.mark_stale(&group);
                self.classic_transition(&group, now, out, |transition| transition.sync_timed_out());
            }
            Timer::Share(share_timer) => self.expire_share(share_timer, now, out),
            Timer::Retention => {
                out.append(self.expire_offsets(now));
                self.timers.start(Timer::Retention, now, self.settings.retention_check_ms);
            }
        }
    }

    /// Applies a record that was read from the log.
    fn replay_record(&mut self, entry: Entry<'_>) -> Result<(), RecordError> {
        // `Key` does not cover the records of share groups and streams groups.
        let key = match Key::decode(entry.key) {
            Ok(key) => key,
            Err(RecordError::Type(record_type)) if SHARE_RECORD_TYPES.contains(&record_type) => {
                return self.replay_share(entry);
            }
            Err(RecordError::Type(record_type)) if STREAMS_RECORD_TYPES.contains(&record_type) => {
                return self.unserved.replay(entry).map_err(RecordError::from);
            }
            Err(error) => return Err(error),
        };

        match key {
            Key::Offset { group, topic, partition } => {
                let committed = entry.value.map(CommittedOffset::decode).transpose()?;
                let group: Arc<str> = group.as_str().into();
                let partition = (topic.as_str().into(), partition);
                match committed {
                    Some(committed) => {
                        self.replay_offset(group, partition, committed, entry.origin)
                    }
                    None => self.offsets.remove(&group, &partition),
                }
                Ok(())
            }
            Key::Group(name) => self.replay_classic_record(&name, entry.value),
            key => self.replay_consumer_record(key, entry.value),
        }
    }

    /// Applies the record of a classic group. A record without a value is a tombstone.
    fn replay_classic_record(
        &mut self,
        name: &str,
        value: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        self.sizes.mark_stale(name);
        let Some(value) = value else {
            self.groups.remove(name);
            return Ok(());
        };
        let id: Arc<str> = name.into();
        let group = ClassicGroup::from_record(id.clone(), GroupMetadata::decode(value)?);
        self.groups.insert(id, group);
        Ok(())
    }

    /// Applies a record of a group with the consumer protocol. A record without a value is a
    /// tombstone.
    fn replay_consumer_record(
        &mut self,
        key: Key,
        value: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        let (name, change) = match key {
            Key::ModernGroup(name) => {
                let Some(value) = value else {
                    self.sizes.mark_stale(&name);
                    self.consumers.remove(name.as_str());
                    return Ok(());
                };
                let (epoch, hash) = decode_group(value)?;
                (name, Change::Epoch { epoch, hash })
            }
            Key::TargetEpoch(name) => {
                // A tombstone can be ignored, because the tombstone of the group follows it.
                let Some(value) = value else { return Ok(()) };
                (name, Change::TargetEpoch(TargetEpoch::decode(value)?))
            }
            Key::Member(name, member) => {
                let metadata = value.map(ModernMember::decode).transpose()?;
                (name, Change::Member(member.as_str().into(), metadata))
            }
            Key::Target(name, member) => {
                let target = value.map(decode_target).transpose()?.map(target_from_record);
                (name, Change::Target(member.as_str().into(), target))
            }
            Key::Current(name, member) => {
                let current = value.map(CurrentAssignment::decode).transpose()?;
                (name, Change::Current(member.as_str().into(), current))
            }
            Key::RegularExpression(name, regex) => {
                let resolved = value.map(RegularExpression::decode).transpose()?;
                (name, Change::Regex(regex, resolved))
            }
            // Kafka has not written partition metadata since 4.1. The caller handles the others.
            Key::PartitionMetadata(_) | Key::Offset { .. } | Key::Group(_) => return Ok(()),
        };

        self.sizes.mark_stale(&name);
        let id: Arc<str> = name.as_str().into();
        if !self.consumers.contains_key(&id) {
            if value.is_none() {
                return Ok(());
            }
            // Offsets that were replayed earlier may have created a classic group of this name.
            self.groups.remove(&id);
            self.consumers.insert(id.clone(), ConsumerGroup::new(id.clone()));
        }
        self.consumers.get_mut(&id).expect("it is there now").replay(change);
        Ok(())
    }

    /// Applies the record of an offset. If its group is unknown, an empty classic group is created.
    fn replay_offset(
        &mut self,
        id: Arc<str>,
        partition: Partition,
        committed: CommittedOffset,
        origin: Origin,
    ) {
        if !self.groups.contains_key(&id) && !self.consumers.contains_key(&id) {
            let group = ClassicGroup::new(id.clone(), committed.commit_timestamp);
            self.groups.insert(id.clone(), group);
            self.sizes.mark_stale(&id);
        }
        match origin {
            Origin::Own => self.offsets.commit(&id, partition, committed),
            Origin::Transaction(producer_id) => {
                self.offsets.commit_pending(producer_id, &id, partition, committed);
            }
        }
    }
}

/// Whether the strings of a JoinGroup request are short enough for the group's record.
fn strings_fit_record(join: &Join) -> bool {
    let protocol_names = join.protocols.iter().map(|(name, _)| name);
    let other_strings = [&join.fresh_id, &join.member, &join.client.id, &join.protocol_type];
    let mut strings = protocol_names.chain(other_strings).chain(join.instance.iter());
    strings.all(|string| string.len() <= TEXT_BYTES_MAX)
}

impl Coordinator for GroupCoordinator {
    const SEQUENCE: Sequence = Sequence(0);

    type Settings = GroupContext;
    type Request = Request;
    type Response = GroupResponse;
    type Effect = GroupEffect;

    fn new(context: &GroupContext) -> GroupCoordinator {
        GroupCoordinator {
            settings: context.settings.clone(),
            groups: BTreeMap::new(),
            consumers: BTreeMap::new(),
            shares: ShareGroups::new(context.share_limits.clone()),
            unserved: Unserved::new(context.keeps_unserved),
            topics: context.topics.clone(),
            offsets: Offsets::default(),
            timers: Timers::default(),
            sizes: GroupSizes::default(),
            room: Room::UNLIMITED,
            unlimited_group: context.unlimited_group,
            loaded_offsets: RefCell::default(),
        }
    }

    fn configure(&mut self, context: &GroupContext) {
        self.topics = context.topics.clone();
        self.shares.limits = context.share_limits.clone();
        self.settings.retention_ms = context.settings.retention_ms;
        self.settings.consumer.assignment_interval_ms =
            context.settings.consumer.assignment_interval_ms;
    }

    fn limit_batches(&mut self, bytes_max: ByteCount) {
        self.settings.write_bytes_max = usize_of(bytes_max.0);
    }

    fn limit_growth(&mut self, room: Room) {
        self.room = room;
    }

    fn memory_bytes(&mut self) -> usize {
        self.groups_memory_bytes() + self.offsets.memory_bytes()
    }

    fn replay(&mut self, entry: Entry<'_>) -> Result<(), ReplayError> {
        self.replay_record(entry).map_err(|error| ReplayError(error.to_string()))
    }

    fn replay_marker(&mut self, producer_id: ProducerId, commits: bool) {
        self.offsets.complete(producer_id, commits);
    }

    fn loaded(&mut self, now: Timestamp) -> GroupOutput {
        // Replaying the offsets of a streams group has created a classic group of the same name.
        // That group must go, because its expiry would delete the streams group and the offsets.
        self.groups.retain(|id, _| !self.unserved.has(id));
        for id in self.unserved.iter() {
            self.sizes.mark_stale(id);
        }
        self.save_loaded_offsets();

        let mut output = GroupOutput::nothing();
        self.shares_loaded(now, &mut output);
        let classic_ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        for id in classic_ids {
            self.classic_transition(&id, now, &mut output, |transition| transition.loaded());
        }
        let consumer_ids: Vec<Arc<str>> = self.consumers.keys().cloned().collect();
        for id in consumer_ids {
            self.consumer_transition(&id, now, &mut output, |transition| transition.loaded());
        }

        self.timers.start(Timer::Retention, now, self.settings.retention_check_ms);
        output
    }

    fn may_write(request: &Request) -> bool {
        match request {
            Request::Heartbeat(_)
            | Request::Fetch(_)
            | Request::Describe(_)
            | Request::ConsumerDescribe(_)
            | Request::List => false,
            Request::Join(_)
            | Request::ConsumerHeartbeat(_)
            | Request::Sync(_)
            | Request::Leave(_)
            | Request::Commit(_)
            | Request::CommitTransactional(_)
            | Request::EndTransaction(_)
            | Request::DeleteOffsets(_)
            | Request::Delete(_)
            | Request::TopicsDeleted(_)
            | Request::LogsCut(_) => true,
            Request::Share(_, request) => request.may_write(),
        }
    }

    fn handle(&mut self, ticket: Ticket, request: Request, now: Timestamp) -> GroupOutput {
        // A handler that takes the ticket adds the response to its output itself, now or later.
        let mut output = GroupOutput::nothing();
        let response = match request {
            Request::Join(join) => return self.join(ticket, join, now),
            Request::Sync(sync) if self.uses_consumer_protocol(&sync.identity.group) => {
                GroupResponse::Sync(self.classic_member_sync(&sync, now, &mut output))
            }
            Request::Sync(sync) => return self.sync_classic_group(ticket, sync, now),
            Request::Heartbeat(identity) => {
                GroupResponse::Heartbeat(self.heartbeat(&identity, now, &mut output))
            }
            Request::Leave(leave) => GroupResponse::Leave(self.leave(&leave, now, &mut output)),
            Request::ConsumerHeartbeat(heartbeat) => {
                return self.consumer_heartbeat(ticket, &heartbeat, now);
            }
            Request::Share(id, request) => return self.handle_share(ticket, &id, request, now),

            Request::Commit(commit) => return self.commit(ticket, commit, now),
            Request::CommitTransactional(commit) => {
                return self.commit_transactional(ticket, commit, now);
            }
            Request::EndTransaction(marker) => {
                output.writes.push(Write::Marker(marker));
                GroupResponse::Done
            }
            Request::Fetch(fetch) => GroupResponse::Fetch(self.fetch(&fetch)),
            Request::DeleteOffsets(delete) => return self.delete_offsets(ticket, delete),

            Request::Describe(name) => {
                GroupResponse::Describe(self.classic_group(&name).map(ClassicGroup::describe))
            }
            Request::ConsumerDescribe(name) => {
                GroupResponse::ConsumerDescribe(self.describe_consumer_group(&name))
            }
            Request::List => GroupResponse::List(self.list()),
            Request::Delete(name) => return self.delete(ticket, &name),
            Request::TopicsDeleted(topics) => {
                output = self.topics_deleted(&topics, now);
                GroupResponse::Done
            }
            Request::LogsCut(cuts) => {
                output = self.lower_to_cuts(&cuts);
                GroupResponse::Done
            }
        };
        output.responses.push((ticket, response));
        output
    }

    fn shift_timers(&mut self, by_ms: i64) {
        self.timers.shift(by_ms);
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.timers.deadline()
    }

    fn expire(&mut self, now: Timestamp) -> GroupOutput {
        let mut output = GroupOutput::nothing();
        while let Some(timer) = self.timers.take_due(now) {
            self.handle_timeout(timer, now, &mut output);
        }
        output
    }
}
