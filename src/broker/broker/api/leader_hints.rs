//! In a cluster, answers to Produce and Fetch tell a client that has come to the wrong broker
//! which one leads, and where that is (KIP-951).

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

/// The listener whose addresses a client is told; `None` where there is no other broker.
#[derive(Clone, Copy)]
pub struct Hints(Option<usize>);

/// A partition's number, its error, and the place for its leader, if that is to be told.
type Misdirected<'a> = Option<(i32, ErrorCode, &'a mut Option<CurrentLeader>)>;

impl Hints {
    pub fn of(broker: &BrokerShard, connection: &ConnectionInfo) -> Hints {
        Hints(broker.shared.cluster.as_ref().map(|_| connection.policy().number))
    }

    /// Names leaders in the responses, and gives their addresses.
    pub fn for_produce(
        self,
        broker: &BrokerShard,
        topics: &[TopicGroup],
        responses: &mut [produce::PartitionResponse],
    ) -> Vec<NodeEndpoint> {
        let responses = responses.iter_mut().map(|it| {
            (it.error == ErrorCode::NotLeaderOrFollower).then_some((
                it.index,
                it.error,
                &mut it.leader,
            ))
        });
        self.add(broker, topics, responses)
    }

    /// Names the current leaders in a Fetch response of this version, and returns their endpoints.
    pub fn for_fetch(
        self,
        broker: &BrokerShard,
        topics: &[TopicGroup],
        version: i16,
        responses: &mut [fetch::PartitionResponse],
    ) -> Vec<NodeEndpoint> {
        let responses = responses.iter_mut().map(|it| {
            let is_misdirected =
                matches!(it.error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
            (is_misdirected && FETCH_FROM <= version).then_some((
                it.index,
                it.error,
                &mut it.leader,
            ))
        });
        self.add(broker, topics, responses)
    }

    /// Names the current leaders in a response to a share consumer, or -1 where none is known.
    pub fn for_shares(self, broker: &BrokerShard, response: &mut ShareResponse) {
        const ERROR: ErrorCode = ErrorCode::NotLeaderOrFollower;
        let mut topics = Vec::new();
        let mut responses = Vec::new();
        for ((topic, index), it) in &mut response.partitions {
            if [it.error, it.acknowledge_error].contains(&Some(ERROR)) {
                it.leader = Some(CurrentLeader { id: BrokerId(-1), epoch: LeaderEpoch::NONE });
                topics.push(TopicGroup { key: TopicKey::Id(*topic), partitions: 1 });
                responses.push(Some((*index, ERROR, &mut it.leader)));
            }
        }
        response.nodes = self.add(broker, &topics, responses.into_iter());
    }

    fn add<'a>(
        self,
        broker: &BrokerShard,
        topics: &[TopicGroup],
        responses: impl Iterator<Item = Misdirected<'a>>,
    ) -> Vec<NodeEndpoint> {
        let Hints(Some(listener)) = self else { return Vec::new() };
        let keys = topics.iter().flat_map(|it| std::iter::repeat_n(&it.key, it.partitions));
        let mut leaders = std::collections::BTreeSet::new();
        let mut image = None;
        for (key, (index, error, hint)) in
            keys.zip(responses).filter_map(|(key, it)| Some((key, it?)))
        {
            let Ok(topic) = broker.topic(key) else { continue };
            let image = image.get_or_insert_with(|| broker.newest_image());
            let number = PartitionId(index.cast_unsigned());
            let partition = image.topic_by_id(topic.id).and_then(|it| it.registration(number));
            // A client that is sent back to this broker would come at once, and be refused again,
            // unless it lacked only the epoch.
            let is_fenced = error == ErrorCode::FencedLeaderEpoch;
            let Some(partition) =
                partition.filter(|it| is_fenced || it.leader != broker.shared.node)
            else {
                continue;
            };
            *hint = Some(CurrentLeader { id: partition.leader, epoch: partition.leader_epoch });
            leaders.insert(partition.leader);
        }
        let Some(image) = image else { return Vec::new() };
        let topology = Topology::of(&broker.shared, &image, listener);
        leaders.into_iter().filter_map(|it| topology.alive(it)).collect()
    }
}
