//! The state of a classic group: its members, and the indexes and counters derived from them.
//!
//! A *static* member has an instance id (`group.instance.id`), by which it gets its place back
//! after a restart. A *protocol* is an assignment strategy such as `range`, together with the
//! member's metadata for it, which for a consumer is its subscription.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::group::classic::transition::group_record;
use crate::coordinator::group::error::GroupError;
use crate::coordinator::group::request::{Identity, Join};
use crate::coordinator::group::response::{DescribedGroup, DescribedMember, JoinedMember};
use crate::coordinator::{Record, Ticket};
use crate::format::consumer_protocol;
use crate::format::group_records::{GroupMetadata, MemberMetadata};
use crate::units::Timestamp;

/// The protocol type of consumers.
pub const CONSUMER: &str = "consumer";

/// The phase that a classic group is in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// The group has no members.
    Empty,
    /// Members are joining.
    Preparing {
        /// Whether the group was empty before. Its first members then wait for further ones.
        initial: bool,
    },
    /// All members have joined, and the leader is computing their assignments.
    Completing,
    /// Every member has an assignment.
    Stable,
}

impl State {
    /// Kafka's name for the state.
    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Preparing { .. } => "PreparingRebalance",
            State::Completing => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }
}

/// A member of a classic group.
#[derive(Clone, Debug)]
pub struct Member {
    pub id: Arc<str>,
    /// The instance id of a static member.
    pub instance: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The name and the metadata of each protocol, with the preferred protocol first.
    pub protocols: Vec<(String, Bytes)>,
    pub assignment: Bytes,
    /// The member's JoinGroup request, while it waits for its response.
    join_ticket: Option<Ticket>,
    /// The member's SyncGroup request, while it waits for its response.
    pub sync_ticket: Option<Ticket>,
    /// Whether the member has not yet been part of any generation.
    pub is_new: bool,
}

impl Member {
    /// Creates a member that has no waiting request.
    pub fn new(id: Arc<str>, metadata: MemberMetadata, protocols: Vec<(String, Bytes)>) -> Member {
        Member {
            id,
            instance: metadata.instance,
            client_id: metadata.client_id,
            client_host: metadata.client_host,
            rebalance_timeout_ms: metadata.rebalance_timeout_ms,
            session_timeout_ms: metadata.session_timeout_ms,
            protocols,
            assignment: metadata.assignment,
            join_ticket: None,
            sync_ticket: None,
            is_new: false,
        }
    }

    /// Whether the member's JoinGroup waits for its response.
    pub fn is_joining(&self) -> bool {
        self.join_ticket.is_some()
    }

    /// The member's metadata for a protocol. It is empty if the member lacks the protocol.
    pub fn metadata(&self, protocol: &str) -> Bytes {
        let entry = self.protocols.iter().find(|(name, _)| name == protocol);
        entry.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// Whether the member needs no heartbeats, because one of its requests waits for its response.
    /// This does not hold for a new member, which has a limited time to complete its first join.
    pub fn is_exempt_from_heartbeats(&self) -> bool {
        !self.is_new && (self.join_ticket.is_some() || self.sync_ticket.is_some())
    }
}

/// The total length of the names and the metadata of a member's protocols.
pub fn protocols_len(protocols: &[(String, Bytes)]) -> usize {
    protocols.iter().map(|(name, metadata)| name.len() + metadata.len()).sum()
}

/// The names of a member's protocols. A name that the member repeats counts once.
fn distinct_names(protocols: &[(String, Bytes)]) -> BTreeSet<&String> {
    protocols.iter().map(|(name, _)| name).collect()
}

/// The requests of a member that wait for their responses.
pub struct WaitingRequests {
    pub join: Option<Ticket>,
    pub sync: Option<Ticket>,
}

/// The wait of an empty group's first members for further ones
/// (`group.initial.rebalance.delay.ms`). Another round follows if a member joins during a round.
#[derive(Clone, Copy, Default, Debug)]
pub struct InitialDelay {
    /// The length of the current round.
    pub round_ms: i64,
    /// The time that is left for further rounds.
    pub remaining_ms: i64,
    /// Whether a member has joined during the current round.
    pub has_new_member: bool,
}

/// A classic group.
#[derive(Clone, Debug)]
pub struct ClassicGroup {
    pub id: Arc<str>,
    state: State,
    /// The time at which the group entered its state, or `Timestamp::NONE` if that is unknown.
    pub state_timestamp: Timestamp,
    pub generation: i32,
    pub protocol_type: Option<String>,
    /// The protocol that was elected for this generation.
    pub protocol: Option<String>,
    /// The id of the member that computes the assignments.
    pub leader: Option<Arc<str>>,
    members: BTreeMap<Arc<str>, Member>,
    /// The ids of the static members, by instance id.
    instances: BTreeMap<String, Arc<str>>,
    /// The member ids that were given out to clients which have not joined with them yet.
    pub pending_ids: BTreeSet<Arc<str>>,
    /// The members of this generation that have not asked for their assignment yet.
    pub unsynced: BTreeSet<Arc<str>>,
    /// The number of members that support each protocol. No entry is zero.
    supporter_counts: BTreeMap<String, usize>,
    /// The sum of [`protocols_len`] over all members.
    total_protocols_len: usize,
    /// The number of members whose JoinGroup waits for its response.
    joining_count: usize,
    /// The topics that the members subscribe to, if they are known.
    topics: Option<BTreeSet<String>>,
    pub initial_delay: InitialDelay,
}

impl ClassicGroup {
    /// Creates a group without members.
    pub fn new(id: Arc<str>, now: Timestamp) -> ClassicGroup {
        ClassicGroup {
            id,
            state: State::Empty,
            state_timestamp: now,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending_ids: BTreeSet::new(),
            unsynced: BTreeSet::new(),
            supporter_counts: BTreeMap::new(),
            total_protocols_len: 0,
            joining_count: 0,
            topics: None,
            initial_delay: InitialDelay::default(),
        }
    }

    /// Restores a group from its record.
    pub fn from_record(id: Arc<str>, record: GroupMetadata) -> ClassicGroup {
        let mut group = ClassicGroup::new(id, record.state_timestamp);
        group.generation = record.generation;
        if !record.protocol_type.is_empty() {
            group.protocol_type = Some(record.protocol_type);
        }
        group.protocol = record.protocol.clone();
        if !record.members.is_empty() {
            group.state = State::Stable;
        }

        // The record has each member's metadata for the elected protocol only.
        let protocol = record.protocol.unwrap_or_default();
        for metadata in record.members {
            let protocols = vec![(protocol.clone(), metadata.subscription.clone())];
            let member = Member::new(metadata.id.as_str().into(), metadata, protocols);
            group.add(member, None);
        }

        if let Some(leader) = record.leader
            && group.has_member(&leader)
        {
            group.leader = Some(leader.into());
        }
        group.topics = group.decode_subscriptions();
        group
    }

    /// Creates a stable group from the members of a group that had the consumer protocol. There
    /// must be a protocol that all these members support.
    pub fn converted(
        id: Arc<str>,
        generation: i32,
        members: Vec<Member>,
        now: Timestamp,
    ) -> ClassicGroup {
        let mut group = ClassicGroup::new(id, now);
        group.generation = generation;
        group.protocol_type = Some(CONSUMER.to_owned());
        group.state = State::Stable;
        for member in members {
            group.add(member, None);
        }
        group.protocol = Some(group.elect_protocol());
        group.topics = group.decode_subscriptions();
        group
    }

    /// Encodes the group, with the assignments of this generation, as a record for the log.
    pub fn as_record(&self) -> Record {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.values().map(|member| MemberMetadata {
            id: member.id.to_string(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: member.assignment.clone(),
        });
        let metadata = GroupMetadata {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.as_deref().map(str::to_owned),
            state_timestamp: self.state_timestamp,
            members: members.collect(),
        };
        group_record(&self.id, &metadata)
    }

    pub fn state(&self) -> State {
        self.state
    }

    pub fn enter(&mut self, state: State, now: Timestamp) {
        self.state = state;
        self.state_timestamp = now;
    }

    fn has_member(&self, id: &str) -> bool {
        self.members.contains_key(id)
    }

    pub fn member(&self, id: &str) -> Option<&Member> {
        self.members.get(id)
    }

    /// The caller must not change the member's ids or protocols, which the group indexes.
    pub fn member_mut(&mut self, id: &str) -> Option<&mut Member> {
        self.members.get_mut(id)
    }

    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub fn member_ids(&self) -> Vec<Arc<str>> {
        self.members.keys().cloned().collect()
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// The number of members whose JoinGroup waits for its response.
    pub fn joining_count(&self) -> usize {
        self.joining_count
    }

    pub fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    /// The leader's id as a response has it, which is empty if there is no leader.
    pub fn leader_id_or_empty(&self) -> String {
        self.leader.as_deref().unwrap_or_default().to_owned()
    }

    /// The id of the member that has this instance id.
    pub fn static_member_id(&self, instance: &str) -> Option<Arc<str>> {
        self.instances.get(instance).cloned()
    }

    /// Whether all members have joined, and no client is still expected to join with a pending id.
    pub fn have_all_joined(&self) -> bool {
        self.members.len() == self.joining_count && self.pending_ids.is_empty()
    }

    /// The longest rebalance timeout of any member.
    pub fn rebalance_timeout_ms(&self) -> i64 {
        let timeouts = self.members.values().map(|member| member.rebalance_timeout_ms);
        i64::from(timeouts.max().unwrap_or(0))
    }

    /// Adds a member, with the ticket of its JoinGroup if that waits. The first member becomes the
    /// leader.
    pub fn add(&mut self, mut member: Member, join_ticket: Option<Ticket>) {
        assert!(!self.has_member(&member.id), "a member joins once");
        if let Some(instance) = &member.instance {
            let former_id = self.instances.insert(instance.clone(), member.id.clone());
            assert!(former_id.is_none(), "an instance id belongs to one member");
        }
        if self.leader.is_none() {
            self.leader = Some(member.id.clone());
        }
        self.pending_ids.remove(&member.id);
        self.count_protocols(&member.protocols);

        member.join_ticket = join_ticket;
        if member.is_joining() {
            self.joining_count += 1;
        }
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member or a pending id. If the member was the leader, another one takes over.
    pub fn remove(&mut self, id: &str) -> Option<Member> {
        self.pending_ids.remove(id);
        self.unsynced.remove(id);
        let member = self.members.remove(id)?;

        self.uncount_protocols(&member.protocols);
        if member.is_joining() {
            self.joining_count -= 1;
        }
        if let Some(instance) = &member.instance {
            self.instances.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Gives a static member a new id, under which it keeps its assignment. Returns the requests
    /// that were waiting under the old id.
    pub fn replace_id(&mut self, old_id: &str, new_id: &Arc<str>) -> WaitingRequests {
        let was_leader = self.is_leader(old_id);
        let mut member = self.remove(old_id).expect("an instance id names a member");
        let waiting =
            WaitingRequests { join: member.join_ticket.take(), sync: member.sync_ticket.take() };

        member.id = new_id.clone();
        member.is_new = false;
        self.add(member, None);
        if was_leader {
            self.leader = Some(new_id.clone());
        }
        waiting
    }

    /// Updates a member that joins again. Returns the ticket of the member's earlier JoinGroup, if
    /// that was still waiting.
    pub fn update(&mut self, id: &str, join: Join, ticket: Ticket) -> Option<Ticket> {
        let member = self.members.get_mut(id).expect("it was looked up");
        let old_protocols = std::mem::replace(&mut member.protocols, join.protocols.clone());
        member.rebalance_timeout_ms = join.rebalance_timeout_ms;
        member.session_timeout_ms = join.session_timeout_ms;
        let earlier_ticket = member.join_ticket.replace(ticket);

        if earlier_ticket.is_none() {
            self.joining_count += 1;
        }
        self.uncount_protocols(&old_protocols);
        self.count_protocols(&join.protocols);
        earlier_ticket
    }

    /// Takes the ticket of a member's waiting JoinGroup, to which the caller must then respond.
    pub fn take_join_ticket(&mut self, id: &str) -> Option<Ticket> {
        let ticket = self.members.get_mut(id)?.join_ticket.take()?;
        self.joining_count -= 1;
        Some(ticket)
    }

    /// The sum of [`protocols_len`] over all members.
    pub fn total_protocols_len(&self) -> usize {
        self.total_protocols_len
    }

    /// Adds a member's protocols to the group's counters.
    fn count_protocols(&mut self, protocols: &[(String, Bytes)]) {
        self.total_protocols_len += protocols_len(protocols);
        for name in distinct_names(protocols) {
            *self.supporter_counts.entry(name.clone()).or_default() += 1;
        }
    }

    /// Subtracts a member's protocols from the group's counters.
    fn uncount_protocols(&mut self, protocols: &[(String, Bytes)]) {
        self.total_protocols_len -= protocols_len(protocols);
        for name in distinct_names(protocols) {
            let count = self.supporter_counts.entry(name.clone()).or_default();
            *count -= 1;
            if *count == 0 {
                self.supporter_counts.remove(name);
            }
        }
    }

    fn is_supported_by_all(&self, protocol: &str) -> bool {
        self.supporter_counts.get(protocol).copied().unwrap_or(0) == self.members.len()
    }

    /// Whether a member with this protocol type and these protocols is compatible with the others.
    pub fn supports(&self, protocol_type: &str, protocols: &[(String, Bytes)]) -> bool {
        if self.state == State::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| self.is_supported_by_all(name))
    }

    /// Returns the protocol that most members prefer, among those that all of them support.
    pub fn elect_protocol(&self) -> String {
        let mut votes: BTreeMap<&String, usize> = BTreeMap::new();
        for member in self.members.values() {
            let mut preferences = member.protocols.iter().map(|(name, _)| name);
            let vote = preferences
                .find(|name| self.is_supported_by_all(name))
                .expect("a member that joins has a protocol that all have");
            *votes.entry(vote).or_default() += 1;
        }
        let (winner, _) =
            votes.into_iter().max_by_key(|(_, count)| *count).expect("the group has members");
        winner.clone()
    }

    /// Begins the next generation with the present members. Without any, the group becomes empty.
    pub fn begin_generation(&mut self, now: Timestamp) {
        // After `i32::MAX` the generation starts again at 1.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.unsynced.clear();
        if self.members.is_empty() {
            self.protocol = None;
            self.leader = None;
            self.enter(State::Empty, now);
        } else {
            self.protocol = Some(self.elect_protocol());
            self.enter(State::Completing, now);
        }
        self.topics = self.decode_subscriptions();
    }

    /// Replaces a leader that has not joined by a member that has. Returns `false` if no member has
    /// joined.
    pub fn elect_joined_leader(&mut self) -> bool {
        let Some(leader) = self.leader.as_ref().and_then(|id| self.members.get(id)) else {
            return false;
        };
        if leader.is_joining() {
            return true;
        }
        let Some(successor) = self.members.values().find(|member| member.is_joining()) else {
            return false;
        };
        self.leader = Some(successor.id.clone());
        true
    }

    /// Lists the members for the leader's JoinGroup response.
    pub fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.values().map(|member| JoinedMember {
            id: member.id.to_string(),
            instance: member.instance.clone(),
            metadata: member.metadata(protocol),
        });
        members.collect()
    }

    /// Checks that a request names a member, and that its instance id belongs to that member.
    pub fn check_member(&self, id: &str, instance: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance) = instance {
            let current_id = self.instances.get(instance).ok_or(GroupError::UnknownMemberId)?;
            if current_id.as_ref() != id {
                return Err(GroupError::FencedInstanceId);
            }
        }
        if self.has_member(id) { Ok(()) } else { Err(GroupError::UnknownMemberId) }
    }

    /// Checks that a request comes from a member that knows the current generation.
    pub fn check_member_and_generation(&self, identity: &Identity) -> Result<(), GroupError> {
        self.check_member(&identity.member, identity.instance.as_deref())?;
        if identity.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        Ok(())
    }

    /// Whether the members are consumers, and not for example the workers of Kafka Connect.
    pub fn is_consumer(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether a member subscribes to the topic. Consumers whose subscriptions are unknown are
    /// assumed to subscribe to every topic.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        match &self.topics {
            Some(topics) => topics.contains(topic),
            None => self.is_consumer(),
        }
    }

    /// The names of the topics that the members are known to subscribe to.
    pub fn subscribed_names(&self) -> BTreeSet<&str> {
        self.topics.iter().flatten().map(String::as_str).collect()
    }

    /// Reads the subscribed topics from the members' metadata. Returns `None` if the members are
    /// not consumers, have no protocol yet, or have metadata that cannot be decoded.
    fn decode_subscriptions(&self) -> Option<BTreeSet<String>> {
        if !self.is_consumer() {
            return None;
        }
        let mut topics = BTreeSet::new();
        if self.members.is_empty() {
            return Some(topics);
        }

        let protocol = self.protocol.as_deref()?;
        for member in self.members.values() {
            let metadata = member.metadata(protocol);
            topics.extend(consumer_protocol::subscribed_topics(&metadata).ok()?);
        }
        Some(topics)
    }

    /// The time from which the retention of an offset is counted, or `None` if the offset cannot
    /// expire in the group's present state (Kafka's `ClassicGroup#offsetExpirationCondition`).
    pub fn unused_since(&self, committed_at: Timestamp) -> Option<Timestamp> {
        if self.protocol_type.is_none() {
            // The group only holds offsets.
            return Some(committed_at);
        }
        match self.state {
            State::Empty if self.state_timestamp == Timestamp::NONE => Some(committed_at),
            State::Empty => Some(self.state_timestamp),
            State::Stable if self.is_consumer() && self.topics.is_some() => Some(committed_at),
            State::Stable | State::Preparing { .. } | State::Completing => None,
        }
    }

    /// Describes the group for DescribeGroups. The protocol, the metadata and the assignments are
    /// empty unless the group is stable.
    pub fn describe(&self) -> DescribedGroup {
        let is_stable = self.state == State::Stable;
        let protocol = if is_stable { self.protocol.as_deref().unwrap_or_default() } else { "" };
        let members = self.members.values().map(|member| DescribedMember {
            id: member.id.to_string(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: if is_stable { member.metadata(protocol) } else { Bytes::new() },
            assignment: if is_stable { member.assignment.clone() } else { Bytes::new() },
        });
        DescribedGroup {
            state: self.state.name(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: protocol.to_owned(),
            members: members.collect(),
        }
    }

    /// Asserts that the indexes, the counters and the state agree with the members.
    #[cfg(test)]
    pub fn check(&self) {
        let joining_count = self.members().filter(|member| member.is_joining()).count();
        assert_eq!(self.joining_count, joining_count);

        let mut supporter_counts: BTreeMap<String, usize> = BTreeMap::new();
        let mut total_protocols_len = 0;
        let mut instances = BTreeMap::new();
        for member in self.members() {
            for name in distinct_names(&member.protocols) {
                *supporter_counts.entry(name.clone()).or_default() += 1;
            }
            total_protocols_len += protocols_len(&member.protocols);
            if let Some(instance) = &member.instance {
                instances.insert(instance.clone(), member.id.clone());
            }
        }
        assert_eq!(self.supporter_counts, supporter_counts);
        assert_eq!(self.total_protocols_len, total_protocols_len);
        assert_eq!(self.instances, instances);

        assert!(self.leader.as_ref().is_none_or(|id| self.has_member(id)), "{self:?}");
        assert_eq!(self.leader.is_none(), self.members.is_empty(), "{self:?}");
        assert!(self.unsynced.iter().all(|id| self.has_member(id)));
        assert!(self.pending_ids.iter().all(|id| !self.has_member(id)));
        match self.state {
            State::Empty => assert!(self.members.is_empty()),
            State::Preparing { .. } => {}
            State::Completing => assert_eq!(self.joining_count, 0, "{self:?}"),
            State::Stable => {
                assert!(self.members().all(|member| member.sync_ticket.is_none()), "{self:?}");
                assert_eq!(self.joining_count, 0, "{self:?}");
            }
        }
    }
}
