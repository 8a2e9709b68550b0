//! The parts that Produce and Fetch have in common: topic names and ids, and leaders with their
//! addresses.

use smallvec::SmallVec;

use super::StrBytes;
use super::error::WireError;
use super::read::Reader;
use super::write::Writer;
use crate::format::varint;
use crate::units::{BrokerId, LeaderEpoch, TopicId, u64_of};

/// The most topics plus partitions that one Produce or Fetch may name.
pub const PARTITIONS_MAX: usize = 100_000;

/// A topic as a request names it: by name in older versions, and by id in newer ones.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum TopicKey {
    /// The name, as sent; it may be illegal.
    Name(StrBytes),
    /// The id; it may be unknown or all zero.
    Id(TopicId),
}

/// A topic with the number of its partitions in a request or a response. The message keeps the
/// partitions of all topics in one list, in the order of the topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicGroup {
    /// The topic.
    pub key: TopicKey,
    /// The number of consecutive entries in the list of partitions that belong to this topic.
    pub partitions: usize,
}

impl TopicGroup {
    /// An upper bound on the topic's size in a response, without its partitions.
    pub(super) fn bytes_max(&self) -> usize {
        const FIXED_BYTES: usize = 32;
        match &self.key {
            TopicKey::Name(name) => FIXED_BYTES + name.len(),
            TopicKey::Id(_) => FIXED_BYTES,
        }
    }
}

/// The topics of a request. Nearly all requests have only one.
pub type TopicGroups = SmallVec<TopicGroup, 1>;

/// The leader of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CurrentLeader {
    /// The broker.
    pub id: BrokerId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
}

/// The address of a leader that a response names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeEndpoint {
    /// The broker.
    pub id: BrokerId,
    /// The host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The broker's `broker.rack`.
    pub rack: Option<String>,
}

impl NodeEndpoint {
    /// An upper bound on the endpoint's size in a response.
    pub(super) fn bytes_max(&self) -> usize {
        const FIXED_BYTES: usize = 16;
        FIXED_BYTES + self.host.len() + self.rack.as_ref().map_or(0, String::len)
    }

    /// The endpoint's exact size in a flexible version.
    fn flexible_bytes(&self) -> usize {
        const NULL_BYTES: usize = 1;
        const TAG_COUNT_BYTES: usize = 1;
        let text_bytes = |text: &str| varint::length(u64_of(text.len()) + 1) + text.len();
        let id_and_port_bytes = 2 * size_of::<i32>();
        let rack_bytes = self.rack.as_deref().map_or(NULL_BYTES, text_bytes);
        id_and_port_bytes + text_bytes(&self.host) + rack_bytes + TAG_COUNT_BYTES
    }
}

impl Reader<bytes::BytesMut> {
    /// Reads a topic's id if `by_id` is set, and its name otherwise.
    pub(super) fn topic_key(&mut self, by_id: bool) -> Result<TopicKey, WireError> {
        if by_id {
            Ok(TopicKey::Id(self.topic_id("topic id")?))
        } else {
            Ok(TopicKey::Name(self.text("topic name")?))
        }
    }
}

impl Writer {
    /// Writes a topic's name or id.
    pub(super) fn topic_key(&mut self, key: &TopicKey) {
        match key {
            TopicKey::Name(name) => self.text(Some(name)),
            TopicKey::Id(id) => self.raw(&id.0),
        }
    }

    /// Writes a partition's leader as a tagged field.
    pub(super) fn current_leader(&mut self, tag: u64, leader: CurrentLeader) {
        // The field has the id, the epoch, and one byte for its own tag count.
        self.tag(tag, 2 * size_of::<i32>() + 1);
        self.i32(leader.id.0);
        self.i32(leader.epoch.0);
        self.no_tags();
    }

    /// Ends a response's body. The leaders' endpoints, if there are any, go into a tagged field.
    pub(super) fn node_endpoints(&mut self, nodes: &[NodeEndpoint]) {
        const NODE_ENDPOINTS_TAG: u64 = 0;
        if nodes.is_empty() {
            self.no_tags();
            return;
        }

        let length_bytes = varint::length(u64_of(nodes.len()) + 1);
        let node_bytes: usize = nodes.iter().map(NodeEndpoint::flexible_bytes).sum();
        self.tag_count(1);
        self.tag(NODE_ENDPOINTS_TAG, length_bytes + node_bytes);
        self.node_list(nodes);
    }

    pub(super) fn node_list(&mut self, nodes: &[NodeEndpoint]) {
        self.array(Some(nodes.len()));
        for node in nodes {
            self.i32(node.id.0);
            self.text(Some(&node.host));
            self.i32(i32::from(node.port));
            self.text(node.rack.as_deref());
            self.no_tags();
        }
    }
}

/// Fails if a request's `count` of topics and partitions exceeds [`PARTITIONS_MAX`].
pub(super) fn check_count(count: usize) -> Result<(), WireError> {
    if count <= PARTITIONS_MAX {
        return Ok(());
    }
    let count = u64_of(count);
    let limit = u64_of(PARTITIONS_MAX);
    Err(WireError::TooMany { what: "topics and partitions", count, limit })
}
