//! Finds the shard that owns a partition, and runs work for partitions on their shards.

use std::collections::BTreeMap;

use crate::broker::metadata::image::Topic;
use crate::broker::metadata::placement::shard_of;
use crate::broker::metadata::registration::Role;
use crate::broker::state::BrokerShard;
use crate::broker::state::openings::Id;
use crate::shard::Partition;
use crate::units::{PartitionId, TopicId};
use crate::wire::error::ErrorCode;

/// The error that a reader gets for a partition whose shard is unresponsive. Every client tries
/// again after this error.
pub const UNRESPONSIVE: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// A partition, and the shard that owns it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Location {
    /// The id of the partition's topic.
    pub topic: TopicId,
    /// The partition's number.
    pub partition: PartitionId,
    /// The shard that owns the partition.
    pub shard: usize,
}

/// A partition that one shard has to visit.
struct Visit<A> {
    /// The index of the outcome among those of all shards.
    index: usize,
    location: Location,
    argument: A,
}

impl Location {
    pub(crate) fn id(self) -> Id {
        (self.topic, self.partition)
    }
}

/// Checks that a topic has the partition that a request names, whichever brokers hold it.
///
/// # Errors
/// The error in `topic`, or UNKNOWN_TOPIC_OR_PARTITION if the topic has no such partition.
pub fn existing<'a>(
    topic: Result<&'a Topic, &ErrorCode>,
    number: i32,
) -> Result<(&'a Topic, PartitionId), ErrorCode> {
    let topic = topic.map_err(|code| *code)?;
    match u32::try_from(number) {
        Ok(partition) if topic.has(number) => Ok((topic, PartitionId(partition))),
        _ => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

impl BrokerShard {
    /// The location of a partition that this broker leads. `topic` is the result of
    /// [`BrokerShard::topic`], and `number` comes from the request.
    ///
    /// # Errors
    /// The errors of [`BrokerShard::replica_location`], and NOT_LEADER_OR_FOLLOWER if this broker
    /// only follows the partition.
    pub fn location(
        &self,
        topic: Result<&Topic, &ErrorCode>,
        number: i32,
    ) -> Result<Location, ErrorCode> {
        self.location_if_role(topic, number, |role| role == Role::Leader)
    }

    /// The location of a partition that this broker has a replica of, as leader or follower.
    ///
    /// # Errors
    /// The errors of [`existing`], and NOT_LEADER_OR_FOLLOWER if only other brokers have the
    /// partition.
    pub fn replica_location(
        &self,
        topic: Result<&Topic, &ErrorCode>,
        number: i32,
    ) -> Result<Location, ErrorCode> {
        self.location_if_role(topic, number, |role| role != Role::None)
    }

    fn location_if_role(
        &self,
        topic: Result<&Topic, &ErrorCode>,
        number: i32,
        is_accepted: impl Fn(Role) -> bool,
    ) -> Result<Location, ErrorCode> {
        let (topic, partition) = existing(topic, number)?;
        if !is_accepted(self.role(topic, partition)) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(self.location_of(topic.id, partition))
    }

    /// Whether this broker has joined a cluster.
    pub fn is_member(&self) -> bool {
        self.shared.cluster.is_some()
    }

    /// The location that a partition has or would have, whatever this broker's role.
    pub fn location_of(&self, topic: TopicId, partition: PartitionId) -> Location {
        Location { topic, partition, shard: shard_of(topic, partition, self.shared.shards) }
    }

    /// Returns the open partition at a location on this shard.
    ///
    /// # Errors
    /// - KAFKA_STORAGE_ERROR if the partition could not be opened.
    /// - UNKNOWN_TOPIC_OR_PARTITION if its topic was deleted meanwhile.
    /// - NOT_LEADER_OR_FOLLOWER while it is being opened, and if its replica has been moved away.
    pub fn partition(&self, location: Location) -> Result<Partition, ErrorCode> {
        assert_eq!(location.shard, self.shard, "a partition is reached from its own shard only");
        if let Some(partition) = self.open_partition(location.topic, location.partition) {
            return Ok(partition);
        }

        let image = self.image();
        let topic = image.topic_by_id(location.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let is_pending = self.prioritize(location).is_some();
        if is_pending {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        // A replica that moves away is retired before the image that lacks it is shown.
        let has_failed = || self.unopened(&(topic.name.clone(), location.partition)).is_some();
        if self.is_member() && !has_failed() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Err(ErrorCode::KafkaStorageError)
    }

    /// The open partition at a location on this shard, if its log is the leader.
    ///
    /// # Errors
    /// The errors of [`BrokerShard::partition`], and NOT_LEADER_OR_FOLLOWER while the log does not
    /// lead.
    pub fn led_partition(&self, location: Location) -> Result<Partition, ErrorCode> {
        let partition = self.partition(location)?;
        if partition.leadership().is_none() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(partition)
    }

    /// Like [`BrokerShard::visit`], for partitions whose logs have to lead.
    pub async fn visit_led<A: Send + 'static, T: Send + 'static>(
        &self,
        targets: impl IntoIterator<Item = (Result<Location, ErrorCode>, A)>,
        visit: impl AsyncFn(&Self, Partition, A) -> Result<T, ErrorCode> + Copy + Send + 'static,
    ) -> std::vec::IntoIter<Result<T, ErrorCode>> {
        self.find_and_visit(targets, visit, Self::led_partition).await
    }

    /// Calls `visit` for each partition on the shard that owns it, with one cross-shard call for
    /// each shard.
    ///
    /// A target is a location and an argument for `visit`. The outcomes come in the order of the
    /// targets. A target whose location is an error has that error as its outcome.
    pub async fn visit<A: Send + 'static, T: Send + 'static>(
        &self,
        targets: impl IntoIterator<Item = (Result<Location, ErrorCode>, A)>,
        visit: impl AsyncFn(&Self, Partition, A) -> Result<T, ErrorCode> + Copy + Send + 'static,
    ) -> std::vec::IntoIter<Result<T, ErrorCode>> {
        self.find_and_visit(targets, visit, Self::partition).await
    }

    async fn find_and_visit<A: Send + 'static, T: Send + 'static>(
        &self,
        targets: impl IntoIterator<Item = (Result<Location, ErrorCode>, A)>,
        visit: impl AsyncFn(&Self, Partition, A) -> Result<T, ErrorCode> + Copy + Send + 'static,
        find: fn(&Self, Location) -> Result<Partition, ErrorCode>,
    ) -> std::vec::IntoIter<Result<T, ErrorCode>> {
        let mut outcomes = Vec::new();
        let mut by_shard = BTreeMap::<usize, Vec<Visit<A>>>::new();
        for (index, (location, argument)) in targets.into_iter().enumerate() {
            match location {
                Ok(location) => {
                    let visits = by_shard.entry(location.shard).or_default();
                    visits.push(Visit { index, location, argument });
                    // The shard's response replaces this error.
                    outcomes.push(Err(UNRESPONSIVE));
                }
                Err(code) => outcomes.push(Err(code)),
            }
        }

        let mut calls = Vec::with_capacity(by_shard.len());
        for (shard, visits) in by_shard {
            let call = self.peers.ask(shard, move |broker| async move {
                broker.open_all(visits.iter().map(|target| target.location)).await;
                let mut shard_outcomes = Vec::with_capacity(visits.len());
                for Visit { index, location, argument } in visits {
                    let outcome = match find(&broker, location) {
                        Ok(partition) => visit(&broker, partition, argument).await,
                        Err(code) => Err(code),
                    };
                    shard_outcomes.push((index, outcome));
                }
                shard_outcomes
            });
            calls.push(call);
        }

        for call in calls {
            let Ok(shard_outcomes) = call.await else { continue };
            for (index, outcome) in shard_outcomes {
                outcomes[index] = outcome;
            }
        }
        outcomes.into_iter()
    }
}
