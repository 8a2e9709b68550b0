//! The route of one local topic: its topic at the hub, as the hub has described it.

use super::attempt::Attempt;
use crate::broker::state::circles::Circles;
use crate::client::{ClientError, Cluster, Topic};
use crate::format::names::TopicName;
use crate::forward::{HubTopic, Retry};
use crate::forwarder::sides::{Access, Description};
use crate::forwarder::trouble::Trouble;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;

pub(in crate::forwarder) struct Route {
    pub(super) local_id: TopicId,
    /// The hub's cluster id, and its name for the topic.
    pub full_name: String,
    /// This is `None` while the hub does not offer the topic.
    pub topic: Option<HubTopic>,
    pub access: Access,
    /// Whether the hub has no such topic, or refuses it.
    pub is_refused: bool,
    /// The time at which the hub has said all this.
    pub looked_up_ms: u64,
    /// The address of each partition's leader.
    leaders: Vec<Option<String>>,
    pub(super) is_current: bool,
    /// Whether a partition with records has asked for the route in this round.
    pub(super) may_create: bool,
    pub(super) lookup: Attempt,
    /// The start of the last successful lookup, and of the latest one.
    pub(super) looked_up: Moment,
    asked: Moment,
}

/// The state at the start of a lookup.
#[derive(Clone, Copy, Default)]
pub(super) struct Moment {
    /// The number of the newest link to a leader.
    pub links: u64,
    /// The number of topics that the records had passed through.
    path_length: usize,
    may_create: bool,
}

impl Route {
    pub(super) fn new(local_id: TopicId) -> Route {
        Route {
            local_id,
            full_name: String::new(),
            topic: None,
            access: Access::default(),
            is_refused: false,
            looked_up_ms: 0,
            leaders: Vec::new(),
            is_current: false,
            may_create: false,
            lookup: Attempt::default(),
            looked_up: Moment::default(),
            asked: Moment::default(),
        }
    }

    pub(super) fn leader(&self, partition: i32) -> Option<&str> {
        self.leaders.get(usize::try_from(partition).ok()?)?.as_deref()
    }

    pub(super) fn has_leader(&self, address: &str) -> bool {
        self.leaders.iter().flatten().any(|leader| leader == address)
    }

    pub(super) fn is_announced(&self, circles: &Circles) -> bool {
        self.looked_up.path_length == circles.path_length(self.local_id)
    }

    /// Lets the next lookup create the topic. It need not wait because one without that has failed.
    pub(super) fn allow_creation(&mut self) {
        self.may_create = true;
        if self.is_refused && !self.looked_up.may_create {
            self.lookup.retry = Retry::default();
        }
    }

    pub(super) fn forget_wants(&mut self) {
        self.lookup.is_wanted = false;
        self.may_create = false;
    }

    /// Returns whether the partition had a leader.
    pub(super) fn forget_leader(&mut self, partition: i32) -> bool {
        let leader = self.leaders.get_mut(usize::try_from(partition).unwrap_or(0));
        let had_leader = leader.and_then(Option::take).is_some();
        if had_leader {
            // The pause is that of another partition, which has no leader.
            self.lookup.retry = Retry::default();
        }
        had_leader
    }

    pub(super) fn forget_topic(&mut self) {
        *self = Route { asked: self.asked, ..Route::new(self.local_id) };
    }

    pub(super) fn begin_lookup(&mut self, links: u64, path_length: usize) {
        self.asked = Moment { links, path_length, may_create: self.may_create };
    }

    /// Takes the result of a lookup of the hub's topic `name`. Returns whether it takes records.
    pub(super) fn learn(
        &mut self,
        cluster_id: &str,
        name: &str,
        description: &Description,
        now_ms: u64,
    ) -> bool {
        let Description { cluster, access } = description;
        let found = cluster.topics.iter().find(|found| found.name == name);
        self.access = access.get(name).copied().unwrap_or_default();
        let is_own =
            self.access.is_same_server || found.is_some_and(|found| found.id == self.local_id);
        let trouble = if is_own {
            Some(Trouble::of_own_topic())
        } else if self.access.circle.is_some() {
            Some(Trouble::of_circle(name))
        } else {
            trouble_of_topic(name, found, cluster)
        };

        let offered =
            found.filter(|found| found.id != self.local_id && !found.partitions.is_empty());
        self.leaders = offered.map(|found| leaders(found, cluster)).unwrap_or_default();
        self.full_name = format!("{cluster_id}/{name}");
        self.topic = offered.map(|found| HubTopic {
            full_name: self.full_name.clone(),
            id: found.id,
            partitions: i32::try_from(found.partitions.len()).unwrap_or(i32::MAX),
        });
        let is_coming = |found: &Topic| found.error_code == ErrorCode::LeaderNotAvailable.to_wire();
        self.is_refused = offered.is_none() && !found.is_some_and(is_coming);
        self.is_current = offered.is_some();
        self.looked_up = self.asked;
        self.looked_up_ms = now_ms;
        let takes_records = trouble.is_none();
        self.lookup.end(trouble, now_ms);
        takes_records
    }
}

fn leaders(topic: &Topic, cluster: &Cluster) -> Vec<Option<String>> {
    let addresses = topic.partitions.iter().map(|partition| {
        let leader = cluster.brokers.iter().find(|broker| broker.id == partition.leader)?;
        Some(leader.address.clone())
    });
    addresses.collect()
}

/// The reason why the hub's topic `name`, or one of its partitions, takes no records.
pub(in crate::forwarder) fn trouble_of_topic(
    name: &str,
    found: Option<&Topic>,
    cluster: &Cluster,
) -> Option<Trouble> {
    if TopicName::new(name).is_err() {
        let cause = format!("the hub can have no topic named {name:?}");
        return Some(Trouble::new(cause, "shorten uringlog.forward.topic.prefix"));
    }
    let code = found.map_or(ErrorCode::UnknownTopicOrPartition.to_wire(), |topic| topic.error_code);
    if let Err(error) = ClientError::check(code, || format!("the hub's topic {name}")) {
        return Some(Trouble::at_hub(&error));
    }
    let leaders = leaders(found?, cluster);
    let index = if leaders.is_empty() { 0 } else { leaders.iter().position(Option::is_none)? };
    let partition = i32::try_from(index).unwrap_or(i32::MAX);
    Some(Trouble::at_hub(&ClientError::NoLeader { topic: name.to_owned(), partition }))
}
