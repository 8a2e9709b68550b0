//! ConsumerGroupHeartbeat, with which a member joins, reports its subscription and its partitions,
//! and learns its assignment.

use std::sync::Arc;

use crate::coordinator::group::consumer::member::{EPOCH_STATIC_LEAVE, without_epochs};
use crate::coordinator::group::consumer::{Change, Member, Transition, check_pattern};
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::request::{Client, ConsumerHeartbeat};
use crate::coordinator::group::response::{Beat, to_topic_partitions};
use crate::coordinator::group::settings::OWN_HEARTBEAT_INTERVAL;
use crate::format::group_records::{ModernMember, TEXT_BYTES_MAX};
use crate::sorting::DynSort;
use crate::units::TopicId;

/// The epoch that a member sends to join.
const EPOCH_JOIN: i32 = 0;

/// The epoch that a member sends to leave.
const EPOCH_LEAVE: i32 = -1;

/// The rebalance timeout of a request that leaves the timeout unchanged.
const TIMEOUT_UNCHANGED: i32 = -1;

/// The limit on the total length of a member's topic names, whose record must fit a batch.
const SUBSCRIPTION_BYTES_MAX: usize = 256 << 10;

/// Checks the fields that are wrong whatever the group's state (Kafka's
/// `throwIfConsumerGroupHeartbeatRequestIsInvalid`).
///
/// # Errors
/// INVALID_REQUEST.
pub fn check_heartbeat(request: &ConsumerHeartbeat) -> Result<(), GroupError> {
    let needs_member_id =
        request.brings_id || request.epoch > EPOCH_JOIN || request.epoch == EPOCH_LEAVE;
    if needs_member_id && request.member.is_empty() {
        return invalid("MemberId can't be empty.");
    }
    if request.group.is_empty() {
        return invalid("GroupId can't be empty.");
    }
    if request.instance.as_deref() == Some("") {
        return invalid("InstanceId can't be empty.");
    }
    if request.rack.as_deref() == Some("") {
        return invalid("RackId can't be empty.");
    }
    if request.epoch < EPOCH_STATIC_LEAVE {
        return invalid("MemberEpoch is invalid.");
    }
    if request.epoch == EPOCH_STATIC_LEAVE && request.instance.is_none() {
        return invalid("InstanceId can't be null.");
    }
    if request.epoch == EPOCH_JOIN {
        check_joining_heartbeat(request)?;
    }
    check_lengths(request)
}

fn check_joining_heartbeat(request: &ConsumerHeartbeat) -> Result<(), GroupError> {
    if request.rebalance_timeout_ms == TIMEOUT_UNCHANGED {
        return invalid("RebalanceTimeoutMs must be provided in first request.");
    }
    if !request.owned.as_ref().is_some_and(Vec::is_empty) {
        return invalid("TopicPartitions must be empty when (re-)joining.");
    }
    if request.topics.is_none() && request.regex.is_none() {
        return invalid(
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
             (re-)joining.",
        );
    }
    Ok(())
}

/// Checks that the strings of a request fit the member's record.
fn check_lengths(request: &ConsumerHeartbeat) -> Result<(), GroupError> {
    let required = [&request.member, &request.client.id, &request.group];
    let optional = [&request.instance, &request.rack, &request.regex, &request.assignor];
    let mut strings = required.into_iter().chain(optional.into_iter().flatten());
    let has_long_string = strings.any(|string| string.len() > TEXT_BYTES_MAX);

    let subscription_bytes: usize = request.topics.iter().flatten().map(String::len).sum();
    if has_long_string || subscription_bytes > SUBSCRIPTION_BYTES_MAX {
        return invalid("A text is longer than it may be.");
    }
    Ok(())
}

fn invalid(reason: &'static str) -> Result<(), GroupError> {
    Err(GroupError::InvalidRequest(reason))
}

/// Whether the member leaves the group with this heartbeat, for good or for a while.
pub fn is_leaving(request: &ConsumerHeartbeat) -> bool {
    request.epoch == EPOCH_LEAVE || request.epoch == EPOCH_STATIC_LEAVE
}

/// The relation of a request's sender to the present members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Sender {
    NewMember,
    ExistingMember,
    /// A static member that comes back, usually under a new id, and takes its former place.
    Replacement {
        old_id: Arc<str>,
    },
}

impl Transition<'_> {
    /// Handles a heartbeat of a member that joins or stays (Kafka's `consumerGroupHeartbeat`).
    ///
    /// # Errors
    /// The reason for which the sender is not a member or cannot become one. Nothing has changed
    /// then.
    pub fn heartbeat(&mut self, request: &ConsumerHeartbeat) -> Result<Beat, GroupError> {
        let id = if request.member.is_empty() { &request.fresh_id } else { &request.member };
        let id: Arc<str> = id.as_str().into();
        self.check_room(&id)?;
        let sender = match &request.instance {
            None => self.identify_dynamic_sender(&id, request)?,
            Some(instance) => self.identify_static_sender(&id, instance, request)?,
        };
        self.check_regex(request)?;

        if let Sender::Replacement { old_id } = &sender {
            self.replace_static_member(old_id, &id);
        }
        let old_assignment =
            self.group.member(&id).map(|member| member.assigned.clone()).unwrap_or_default();
        let metadata = self.updated_metadata(&id, request);
        let has_subscription_changed = self.update_member(&id, metadata, &sender, &request.client);
        self.update_target();
        self.reconcile(&id, has_subscription_changed, request.owned.as_deref())?;
        self.restart_session(&id);

        let member = self.group.member(&id).expect("it is a member now");
        let needs_assignment = request.epoch == EPOCH_JOIN
            || is_full_request(request)
            || member.assigned != old_assignment;
        let assignment =
            needs_assignment.then(|| to_topic_partitions(&without_epochs(&member.assigned)));
        Ok(Beat {
            member: id.to_string(),
            epoch: member.epoch,
            interval_ms: self.heartbeat_interval_ms(),
            assignment,
        })
    }

    fn heartbeat_interval_ms(&self) -> i32 {
        let settings = &self.settings.consumer;
        self.group_setting(
            OWN_HEARTBEAT_INTERVAL,
            settings.heartbeat_interval_ms,
            settings.heartbeat_interval_bounds,
        )
    }

    /// Fails if the group is full and has no member with this id.
    pub(super) fn check_room(&self, id: &str) -> Result<(), GroupError> {
        let is_full = self.group.len() >= self.settings.consumer.members_max;
        if is_full && self.group.member(id).is_none() {
            return Err(GroupError::GroupMaxSizeReached);
        }
        Ok(())
    }

    /// Identifies a sender that has no instance id, and checks its epoch.
    fn identify_dynamic_sender(
        &self,
        id: &str,
        request: &ConsumerHeartbeat,
    ) -> Result<Sender, GroupError> {
        match self.group.member(id) {
            None if request.epoch == EPOCH_JOIN => Ok(Sender::NewMember),
            None => Err(GroupError::UnknownMemberId),
            Some(member) => {
                check_epoch(member, request)?;
                Ok(Sender::ExistingMember)
            }
        }
    }

    /// Identifies a sender that has an instance id, and checks its epoch.
    fn identify_static_sender(
        &self,
        id: &str,
        instance: &str,
        request: &ConsumerHeartbeat,
    ) -> Result<Sender, GroupError> {
        let static_member = self.group.static_member(instance);
        if request.epoch == EPOCH_JOIN {
            return match static_member {
                None if self.group.member(id).is_some() => Ok(Sender::ExistingMember),
                None => Ok(Sender::NewMember),
                // A member with the consumer protocol keeps its instance id until it has left.
                Some(member) if member.epoch != EPOCH_STATIC_LEAVE && !member.is_classic() => {
                    Err(GroupError::UnreleasedInstanceId)
                }
                Some(member) => Ok(Sender::Replacement { old_id: member.id.clone() }),
            };
        }

        let member = static_member.ok_or(GroupError::UnknownMemberId)?;
        if member.id.as_ref() != id {
            return Err(GroupError::FencedInstanceId);
        }
        check_epoch(member, request)?;
        Ok(Sender::ExistingMember)
    }

    /// Checks the request's regular expression, unless the group has already resolved it.
    fn check_regex(&self, request: &ConsumerHeartbeat) -> Result<(), GroupError> {
        let Some(regex) = request.regex.as_deref() else { return Ok(()) };
        if regex.is_empty() || self.group.regexes().contains_key(regex) {
            return Ok(());
        }
        check_pattern(regex)
    }

    /// Moves the metadata, the target and the partitions of a static member to a new member id.
    pub(super) fn replace_static_member(&mut self, old_id: &str, new_id: &Arc<str>) {
        let old_member = self.group.member(old_id).expect("it was looked up").clone();
        let target = self.group.target(old_id).cloned().unwrap_or_default();
        self.stop_member_timers(old_id);
        self.write_member_tombstones(old_id);

        let member = Member { id: new_id.clone(), epoch: 0, previous_epoch: 0, ..old_member };
        self.write(Change::Member(new_id.clone(), Some(member.metadata.clone())));
        self.write(Change::Target(new_id.clone(), Some(target)));
        self.write(Change::Current(new_id.clone(), Some(member.current())));
    }

    /// A copy of the member's metadata, or the defaults if it is not a member yet.
    fn stored_metadata(&self, id: &str) -> ModernMember {
        self.group.member(id).map_or_else(default_metadata, |member| member.metadata.clone())
    }

    /// The member's metadata after this request. Fields that the request omits keep their values.
    fn updated_metadata(&self, id: &str, request: &ConsumerHeartbeat) -> ModernMember {
        let old = self.stored_metadata(id);
        let topics = match request.topics.clone() {
            Some(mut topics) => {
                topics.dyn_sort();
                topics.dedup();
                topics
            }
            None => old.topics,
        };
        let rebalance_timeout_ms = match request.rebalance_timeout_ms {
            TIMEOUT_UNCHANGED => old.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        };
        ModernMember {
            instance: request.instance.clone().or(old.instance),
            rack: request.rack.clone().or(old.rack),
            client_id: request.client.id.clone(),
            client_host: request.client.host.clone(),
            topics,
            regex: request.regex.clone().or(old.regex),
            rebalance_timeout_ms,
            assignor: request.assignor.clone().or(old.assignor),
            classic: None,
        }
    }

    /// Stores a member's metadata, and raises the group epoch if the group needs a new target
    /// assignment. Returns whether the member's subscription has changed.
    pub(super) fn update_member(
        &mut self,
        id: &Arc<str>,
        new: ModernMember,
        sender: &Sender,
        client: &Client,
    ) -> bool {
        let is_new_member = *sender == Sender::NewMember;
        let old = self.stored_metadata(id);
        if is_new_member || old != new {
            self.write(Change::Member(id.clone(), Some(new.clone())));
        }

        let old_regex = old.regex.as_deref().filter(|regex| !regex.is_empty());
        let new_regex = new.regex.as_deref().filter(|regex| !regex.is_empty());
        let has_subscription_changed = old.topics != new.topics || old_regex != new_regex;
        let have_matches_changed = self.update_regexes(old_regex, new_regex, client);

        if is_new_member || has_subscription_changed || have_matches_changed {
            self.raise_epoch();
        } else {
            self.raise_epoch_if_topics_changed();
        }
        has_subscription_changed
    }
}

/// Whether the request has all its fields. A member sends such a request to get its assignment
/// again.
fn is_full_request(request: &ConsumerHeartbeat) -> bool {
    let has_subscription = request.topics.is_some() || request.regex.is_some();
    request.rebalance_timeout_ms != TIMEOUT_UNCHANGED && has_subscription && request.owned.is_some()
}

/// The metadata of a member before its first request.
fn default_metadata() -> ModernMember {
    ModernMember {
        instance: None,
        rack: None,
        client_id: String::new(),
        client_host: String::new(),
        topics: Vec::new(),
        regex: Some(String::new()),
        rebalance_timeout_ms: -1,
        assignor: None,
        classic: None,
    }
}

/// Checks that a request joins or has the member's epoch.
///
/// The previous epoch is accepted too, because the response with the newer one may have been lost.
/// The request must then report no partition outside the member's assignment.
fn check_epoch(member: &Member, request: &ConsumerHeartbeat) -> Result<(), GroupError> {
    if request.epoch == EPOCH_JOIN || request.epoch == member.epoch {
        return Ok(());
    }
    let is_previous_epoch = request.epoch < member.epoch && request.epoch == member.previous_epoch;
    if is_previous_epoch
        && let Some(owned) = &request.owned
        && are_all_assigned(member, owned)
    {
        return Ok(());
    }
    Err(GroupError::FencedMemberEpoch)
}

fn are_all_assigned(member: &Member, owned: &[(TopicId, Vec<i32>)]) -> bool {
    owned.iter().all(|(topic, partitions)| match member.assigned.get(topic) {
        Some(assigned) => partitions.iter().all(|partition| assigned.contains_key(partition)),
        None => partitions.is_empty(),
    })
}
