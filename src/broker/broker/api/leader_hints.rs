//! Leader hints (KIP-951). In a cluster, a response to Produce or Fetch tells a client that has
//! come to the wrong broker which broker leads the partition, and gives that broker's address.

use std::collections::BTreeSet;

use super::key_per_partition;
use super::topology::Topology;
use crate::broker::state::BrokerShard;
use crate::net::ConnectionInfo;
use crate::units::{BrokerId, LeaderEpoch, PartitionId};
use crate::wire::error::ErrorCode;
use crate::wire::share_fetch::ShareResponse;
use crate::wire::topics::{CurrentLeader, NodeEndpoint, TopicGroup, TopicKey};
use crate::wire::{fetch, produce};

/// First version of Fetch that gets hints.
const FETCH_FROM: i16 = 16;

/// Adds leader hints to the responses of one connection.
#[derive(Clone, Copy)]
pub struct Hints {
    /// The listener whose addresses the client gets. A standalone broker has `None`.
    listener: Option<usize>,
}

/// A partition whose response should name the leader.
struct Misdirected<'a> {
    index: i32,
    error: ErrorCode,
    /// The response's field for the leader.
    hint: &'a mut Option<CurrentLeader>,
}

impl Hints {
    pub fn of(broker: &BrokerShard, connection: &ConnectionInfo) -> Hints {
        let is_in_cluster = broker.shared.cluster.is_some();
        Hints { listener: is_in_cluster.then(|| connection.policy().number) }
    }

    /// Names the current leaders in a Produce response, and returns their endpoints.
    pub fn for_produce(
        self,
        broker: &BrokerShard,
        topics: &[TopicGroup],
        responses: &mut [produce::PartitionResponse],
    ) -> Vec<NodeEndpoint> {
        let partitions = responses.iter_mut().map(|response| {
            if response.error != ErrorCode::NotLeaderOrFollower {
                return None;
            }
            Some(Misdirected {
                index: response.index,
                error: response.error,
                hint: &mut response.leader,
            })
        });
        self.add(broker, topics, partitions)
    }

    /// Names the current leaders in a Fetch response of this version, and returns their endpoints.
    pub fn for_fetch(
        self,
        broker: &BrokerShard,
        topics: &[TopicGroup],
        version: i16,
        responses: &mut [fetch::PartitionResponse],
    ) -> Vec<NodeEndpoint> {
        if version < FETCH_FROM {
            return Vec::new();
        }
        let partitions = responses.iter_mut().map(|response| match response.error {
            error @ (ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch) => {
                Some(Misdirected { index: response.index, error, hint: &mut response.leader })
            }
            _ => None,
        });
        self.add(broker, topics, partitions)
    }

    /// Names the current leaders in a response to a share consumer, or -1 where none is known.
    pub fn for_shares(self, broker: &BrokerShard, response: &mut ShareResponse) {
        let error = ErrorCode::NotLeaderOrFollower;
        let mut topics = Vec::new();
        let mut partitions = Vec::new();
        for (&(topic, index), partition) in &mut response.partitions {
            if partition.error == Some(error) || partition.acknowledge_error == Some(error) {
                partition.leader =
                    Some(CurrentLeader { id: BrokerId(-1), epoch: LeaderEpoch::NONE });
                topics.push(TopicGroup { key: TopicKey::Id(topic), partitions: 1 });
                partitions.push(Some(Misdirected { index, error, hint: &mut partition.leader }));
            }
        }
        response.nodes = self.add(broker, &topics, partitions.into_iter());
    }

    /// Fills in the hints, and returns the endpoints of the leaders that they name. `partitions`
    /// has an item for each partition of `topics`, which is `None` if that partition needs no hint.
    fn add<'a>(
        self,
        broker: &BrokerShard,
        topics: &[TopicGroup],
        partitions: impl Iterator<Item = Option<Misdirected<'a>>>,
    ) -> Vec<NodeEndpoint> {
        let Some(listener) = self.listener else { return Vec::new() };
        let mut leaders = BTreeSet::new();
        // Most responses need no hint, so the image is only taken for the first one that does.
        let mut image = None;
        for (key, misdirected) in key_per_partition(topics).zip(partitions) {
            let Some(Misdirected { index, error, hint }) = misdirected else { continue };
            let Ok(topic) = broker.topic(key) else { continue };
            let image = image.get_or_insert_with(|| broker.newest_image());
            let Some(newest_topic) = image.topic_by_id(topic.id) else { continue };
            let number = PartitionId(index.cast_unsigned());
            let Some(partition) = newest_topic.registration(number) else { continue };

            // A client that is sent back to this broker would come at once, and be refused again,
            // unless only its epoch was out of date.
            if partition.leader == broker.shared.node && error != ErrorCode::FencedLeaderEpoch {
                continue;
            }
            *hint = Some(CurrentLeader { id: partition.leader, epoch: partition.leader_epoch });
            leaders.insert(partition.leader);
        }

        let Some(image) = image else { return Vec::new() };
        let topology = Topology::of(&broker.shared, &image, listener);
        leaders.into_iter().filter_map(|leader| topology.live_endpoint(leader)).collect()
    }
}
