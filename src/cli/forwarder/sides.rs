//! The requests that the forwarder makes of this server and of the hub. `local` and `socket` send
//! them over connections, and the simulation answers them from its models.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{BrokerId, OffsetForLeaderEpochRequest, TopicName};

use crate::client::{
    Asker, ClientError, Cluster, Connection, FetchFrom, FetchLimits, Fetched, Isolation, Lookup,
    ProduceOutcome, ProducerIdentity, Topic, TopicPartition, lookup_at,
};
use crate::forward::{Commit, Place};
use crate::units::{ByteCount, Timestamp, TopicId};
use crate::wire::StrBytes;

/// A fetch waits so long for records that come from a bucket.
const FETCH_WAIT_MS: i32 = 200;

/// The requests that both sides answer.
pub(super) trait Logs {
    /// The log start offset or the high watermark, by the `timestamp` that stands for it.
    async fn offset(&self, at: &TopicPartition, target: i64) -> Result<Place, ClientError>;

    /// The end of a leader epoch, or `None` if the log does not know it.
    async fn epoch_end(
        &self,
        at: &TopicPartition,
        epoch: i32,
    ) -> Result<Option<Place>, ClientError>;

    /// The batches from the one with this offset on. Only the first may exceed the limit.
    async fn read(
        &self,
        at: &TopicPartition,
        offset: i64,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Fetched, ClientError>;
}

/// A connection to this server. It is cheap to clone.
pub(super) trait Local: Clone + 'static {
    /// The handle of the server to which a connection is opened.
    type Server;

    async fn open(server: &Self::Server) -> Result<Self, ClientError>;

    /// The time of the server's wall clock.
    fn time(server: &Self::Server) -> Timestamp;

    fn is_closed(&self) -> bool;

    fn logs(&self) -> &impl Logs;

    /// The named topics, or all.
    async fn topics(&self, names: Option<&[&str]>) -> Result<Vec<Topic>, ClientError>;

    async fn last_stable(&self, wanted: &[TopicPartition]) -> Result<Vec<Lookup>, ClientError>;

    /// The topic's `max.message.bytes`, or 0 if that can't be had.
    async fn batch_bytes_max(&self, topic: &str) -> ByteCount;

    /// Keeps operators from changing the group, for as long as the result lives.
    async fn lock_group(&self) -> impl Sized;

    /// The group's offsets, for those of the partitions that have one.
    async fn committed(
        &self,
        wanted: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Commit>, ClientError>;

    /// Commits once, and returns each partition's result. A repeated request could overwrite an
    /// offset that an operator has set meanwhile.
    async fn commit(
        &self,
        commits: &[(TopicPartition, Commit)],
    ) -> Result<Vec<(TopicPartition, Result<(), ClientError>)>, ClientError>;
}

/// A connection to one broker of the hub. Its requests have no time limits.
pub(super) trait Channel: Sized + 'static {
    /// The means to connect to the hub and to log in there. It is cheap to clone.
    type Network: Clone + 'static;

    /// Connects and logs in.
    async fn open(network: &Self::Network, address: &str) -> Result<Self, ClientError>;

    fn is_closed(&self) -> bool;

    /// Ends the connection, and discards the bytes that still wait for the link.
    fn close(&self);

    /// Says whether a response is due.
    fn set_waiting(&self, is_waiting: bool);

    fn logs(&self) -> &impl Logs;

    /// Asks for the brokers and these topics, which a hub `may_create` on that occasion.
    async fn describe(
        &self,
        topics: &[Wanted],
        may_create: bool,
    ) -> Result<Description, ClientError>;

    async fn producer_id(&self) -> Result<ProducerIdentity, ClientError>;

    /// Sends a batch once, with `acks=all`.
    async fn produce(
        &self,
        to: &TopicPartition,
        topic_id: TopicId,
        batch: Bytes,
    ) -> Result<ProduceOutcome, ClientError>;
}

/// A topic of the hub that is looked up.
pub(super) struct Wanted {
    pub name: String,
    /// The topics that its records will have passed through.
    pub path: Vec<TopicId>,
}

/// The hub's metadata.
pub(super) struct Description {
    pub cluster: Cluster,
    /// What is known of the topics beyond their partitions, by name.
    pub access: BTreeMap<String, Access>,
}

/// What the hub lets this gateway do with a topic. A right is given unless the hub denies it.
#[derive(Clone, Copy, Default)]
pub(super) struct Access {
    pub denies_reading: bool,
    pub denies_writing: bool,
    /// The topic to which the hub has forwarded the records, if they would go round in a circle.
    pub circle: Option<TopicId>,
    /// Whether the hub has the local topic itself.
    pub is_same_server: bool,
}

impl Wanted {
    /// A topic that is only asked about.
    pub fn named(name: &str) -> Wanted {
        Wanted { name: name.to_owned(), path: Vec::new() }
    }
}

impl Logs for Connection {
    async fn offset(&self, at: &TopicPartition, target: i64) -> Result<Place, ClientError> {
        let mut found = lookup_at(self, std::slice::from_ref(at), target, Asker::Consumer).await?;
        let found = found.pop().ok_or_else(|| unanswered(at))?.1?;
        if found.offset < 0 {
            return Err(unanswered(at));
        }
        Ok(Place { offset: found.offset, leader_epoch: found.leader_epoch })
    }

    async fn epoch_end(
        &self,
        at: &TopicPartition,
        epoch: i32,
    ) -> Result<Option<Place>, ClientError> {
        let partition = OffsetForLeaderPartition::default()
            .with_partition(at.partition)
            .with_current_leader_epoch(-1)
            .with_leader_epoch(epoch);
        let topic = OffsetForLeaderTopic::default()
            .with_topic(topic_name(&at.topic))
            .with_partitions(vec![partition]);
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![topic]);
        let response = self.ask(&request).await?;
        let mut ends = response.topics.iter().flat_map(|topic| &topic.partitions);
        let end = ends.next().ok_or_else(|| unanswered(at))?;
        ClientError::check(end.error_code, || "ask for the end of a leader epoch".to_owned())?;
        let place = Place { offset: end.end_offset, leader_epoch: end.leader_epoch };
        Ok((0 <= place.offset).then_some(place))
    }

    async fn read(
        &self,
        at: &TopicPartition,
        offset: i64,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Fetched, ClientError> {
        let bytes_max = i32::try_from(bytes_max).expect("a fetch is small");
        let from =
            FetchFrom { topic: at.topic.clone(), partition: at.partition, offset, bytes_max };
        let limits = FetchLimits { wait_max_ms: FETCH_WAIT_MS, bytes_min: 1, bytes_max, isolation };
        let fetched = self.fetch(&[from], limits).await?.pop().ok_or_else(|| unanswered(at))?;
        fetched.check()?;
        Ok(fetched)
    }
}

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// The error for a response that leaves the partition out.
fn unanswered(at: &TopicPartition) -> ClientError {
    ClientError::NoLeader { topic: at.topic.clone(), partition: at.partition }
}
