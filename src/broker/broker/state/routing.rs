//! From a partition that a request names to the shard that has it.

use std::collections::BTreeMap;

use crate::broker::metadata::image::Topic;
use crate::broker::metadata::placement::shard_of;
use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::shard::Partition;
use crate::units::{PartitionId, TopicId};
use crate::wire::error::ErrorCode;

/// What a reader hears of a partition whose shard is unresponsive: every client tries again after
/// it.
pub const UNRESPONSIVE: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// A partition, and where it lives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Location {
    /// Its topic.
    pub topic: TopicId,
    /// Its number.
    pub partition: PartitionId,
    /// The shard that owns it.
    pub shard: usize,
}

impl Location {
    pub(crate) fn id(self) -> Id {
        (self.topic, self.partition)
    }
}

/// A partition by its number on the wire, whichever brokers have it.
///
/// # Errors
/// The topic's, UNKNOWN_TOPIC_OR_PARTITION when it has no such partition.
pub fn existing<'a>(
    topic: Result<&'a Topic, &ErrorCode>,
    number: i32,
) -> Result<(&'a Topic, PartitionId), ErrorCode> {
    let topic = topic.map_err(|code| *code)?;
    let number = u32::try_from(number).ok().filter(|_| topic.has(number));
    Ok((topic, PartitionId(number.ok_or(ErrorCode::UnknownTopicOrPartition)?)))
}

impl BrokerShard {
    /// Where a partition lives that this broker leads, from what [`BrokerShard::topic`] said and
    /// its number on the wire.
    ///
    /// # Errors
    /// As [`BrokerShard::replica_location`]; NOT_LEADER_OR_FOLLOWER also for a follower.
    pub fn location(
        &self,
        topic: Result<&Topic, &ErrorCode>,
        number: i32,
    ) -> Result<Location, ErrorCode> {
        self.location_as(topic, number, |role| role == Role::Leader)
    }

    /// The location of a partition that this broker has a replica of, as leader or follower.
    ///
    /// # Errors
    /// The topic's, UNKNOWN_TOPIC_OR_PARTITION when it has no such partition,
    /// NOT_LEADER_OR_FOLLOWER when only other brokers have it.
    pub fn replica_location(
        &self,
        topic: Result<&Topic, &ErrorCode>,
        number: i32,
    ) -> Result<Location, ErrorCode> {
        self.location_as(topic, number, |role| role != Role::None)
    }

    fn location_as(
        &self,
        topic: Result<&Topic, &ErrorCode>,
        number: i32,
        is_wanted: impl Fn(Role) -> bool,
    ) -> Result<Location, ErrorCode> {
        let (topic, partition) = existing(topic, number)?;
        match is_wanted(self.role(topic, partition)) {
            true => Ok(self.location_of(topic.id, partition)),
            false => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Whether this broker has joined a cluster.
    pub fn is_member(&self) -> bool {
        self.shared.cluster.is_some()
    }

    /// Where a partition would live, whatever this broker's role.
    pub fn location_of(&self, topic: TopicId, partition: PartitionId) -> Location {
        Location { topic, partition, shard: shard_of(topic, partition, self.shared.shards) }
    }

    /// A partition of this shard.
    ///
    /// # Errors
    /// KAFKA_STORAGE_ERROR when it could not be opened, UNKNOWN_TOPIC_OR_PARTITION when its topic
    /// was deleted meanwhile, NOT_LEADER_OR_FOLLOWER while it is being opened and when its replica
    /// has been moved away.
    pub fn partition(&self, location: Location) -> Result<Partition, ErrorCode> {
        assert_eq!(location.shard, self.shard, "a partition is reached from its own shard only");
        let has_failed =
            |topic: &Topic| self.unopened(&(topic.name.clone(), location.partition)).is_some();
        self.open_partition(location.topic, location.partition).ok_or_else(|| {
            match self.image().topic_by_id(location.topic) {
                Some(_) if self.prioritize(location).is_some() => ErrorCode::NotLeaderOrFollower,
                // A replica is retired before the image that lacks it is shown.
                Some(topic) if self.is_member() && !has_failed(topic) => {
                    ErrorCode::NotLeaderOrFollower
                }
                Some(_) => ErrorCode::KafkaStorageError,
                None => ErrorCode::UnknownTopicOrPartition,
            }
        })
    }

    /// The open partition at a location on this shard, if its log is the leader.
    ///
    /// # Errors
    /// As [`BrokerShard::partition`]; NOT_LEADER_OR_FOLLOWER also while it does not lead.
    pub fn led_partition(&self, location: Location) -> Result<Partition, ErrorCode> {
        let partition = self.partition(location)?;
        partition.leadership().map(|_| partition).ok_or(ErrorCode::NotLeaderOrFollower)
    }

    /// [`BrokerShard::visit`] for partitions whose logs have to lead.
    pub async fn visit_led<W: Send + 'static, T: Send + 'static>(
        &self,
        wanted: impl IntoIterator<Item = (Result<Location, ErrorCode>, W)>,
        visit: impl AsyncFn(&Self, Partition, W) -> Result<T, ErrorCode> + Copy + Send + 'static,
    ) -> std::vec::IntoIter<Result<T, ErrorCode>> {
        self.visit_found(wanted, visit, Self::led_partition).await
    }

    /// Calls `visit` for each partition on its own shard, with one call for each shard. The
    /// outcomes come in the order of `wanted`; what is an error there stays one.
    pub async fn visit<W: Send + 'static, T: Send + 'static>(
        &self,
        wanted: impl IntoIterator<Item = (Result<Location, ErrorCode>, W)>,
        visit: impl AsyncFn(&Self, Partition, W) -> Result<T, ErrorCode> + Copy + Send + 'static,
    ) -> std::vec::IntoIter<Result<T, ErrorCode>> {
        self.visit_found(wanted, visit, Self::partition).await
    }

    async fn visit_found<W: Send + 'static, T: Send + 'static>(
        &self,
        wanted: impl IntoIterator<Item = (Result<Location, ErrorCode>, W)>,
        visit: impl AsyncFn(&Self, Partition, W) -> Result<T, ErrorCode> + Copy + Send + 'static,
        find: fn(&Self, Location) -> Result<Partition, ErrorCode>,
    ) -> std::vec::IntoIter<Result<T, ErrorCode>> {
        let mut outcomes = Vec::new();
        let mut shares = BTreeMap::<usize, Vec<_>>::new();
        for (location, what) in wanted {
            if let Ok(location) = location {
                shares.entry(location.shard).or_default().push((outcomes.len(), location, what));
            }
            outcomes.push(Err(location.err().unwrap_or(UNRESPONSIVE)));
        }
        let ask = |(shard, share): (usize, Vec<(usize, Location, W)>)| {
            self.peers.ask(shard, move |broker| async move {
                broker.open_all(share.iter().map(|(_, location, _)| *location)).await;
                let mut visited = Vec::with_capacity(share.len());
                for (place, location, what) in share {
                    visited.push(match find(&broker, location) {
                        Ok(partition) => (place, visit(&broker, partition, what).await),
                        Err(code) => (place, Err(code)),
                    });
                }
                visited
            })
        };
        for asked in Vec::from_iter(shares.into_iter().map(ask)) {
            for (place, outcome) in asked.await.into_iter().flatten() {
                outcomes[place] = outcome;
            }
        }
        outcomes.into_iter()
    }
}
