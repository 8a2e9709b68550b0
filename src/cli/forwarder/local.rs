//! The forwarder's connection to the broker in this process.

use std::collections::BTreeMap;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest};

use super::sides::{Local, Logs, topic_name};
use crate::client::{
    Asker, Client, ClientError, ClientOptions, Connection, ConnectionOptions, Lookup,
    ReceiveBudget, Topic, TopicPartition, lookup_at, timestamp,
};
use crate::config::FORWARD_GROUP;
use crate::forward::{Commit, Place};
use crate::server::in_process::InProcess;
use crate::units::{ByteCount, Timestamp};
use crate::wire::StrBytes;

#[derive(Clone)]
pub(super) struct OwnBroker {
    broker: InProcess,
    connection: Connection,
    client: Client,
}

impl Local for OwnBroker {
    type Server = InProcess;

    async fn open(broker: &InProcess) -> Result<OwnBroker, ClientError> {
        let stream = broker.connect_forwarder().map_err(|error| ClientError::Connect {
            address: "the broker".to_owned(),
            source: std::io::Error::other(error.to_string()),
        })?;
        let client_id = FORWARD_GROUP.to_owned();
        let options = ConnectionOptions { client_id, ..ConnectionOptions::default() };
        let connection = Connection::over(stream, &options, ReceiveBudget::new(usize::MAX)).await?;
        let client = Client::over(connection.clone(), None, ClientOptions::default());
        Ok(OwnBroker { broker: broker.clone(), connection, client })
    }

    fn time(_: &InProcess) -> Timestamp {
        crate::shard::now()
    }

    fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    fn logs(&self) -> &impl Logs {
        &self.connection
    }

    async fn topics(&self, names: Option<&[&str]>) -> Result<Vec<Topic>, ClientError> {
        Ok(self.client.metadata(names).await?.topics)
    }

    async fn last_stable(&self, wanted: &[TopicPartition]) -> Result<Vec<Lookup>, ClientError> {
        lookup_at(&self.connection, wanted, timestamp::LATEST, Asker::Committed).await
    }

    async fn batch_bytes_max(&self, topic: &str) -> ByteCount {
        let configs = self.client.describe_configs(topic).await.unwrap_or_default();
        let config = configs.into_iter().find(|config| config.name == "max.message.bytes");
        ByteCount(config.and_then(|config| config.value?.parse().ok()).unwrap_or(0))
    }

    async fn lock_group(&self) -> impl Sized {
        self.broker.lock_forward_positions().await
    }

    async fn committed(
        &self,
        wanted: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Commit>, ClientError> {
        let offsets = self.client.committed_offsets_of(FORWARD_GROUP, wanted).await?;
        let commits = offsets.into_iter().map(|committed| {
            let place = Place { offset: committed.offset, leader_epoch: committed.leader_epoch };
            (committed.at, Commit { place, metadata: committed.metadata })
        });
        Ok(commits.collect())
    }

    async fn commit(
        &self,
        commits: &[(TopicPartition, Commit)],
    ) -> Result<Vec<(TopicPartition, Result<(), ClientError>)>, ClientError> {
        let topics = commits.chunk_by(|(left, _), (right, _)| left.topic == right.topic);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str(FORWARD_GROUP)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(topics.map(commit_topic).collect());
        let mut results = Vec::new();
        for topic in self.connection.ask(&request).await?.topics {
            for partition in topic.partitions {
                let at = TopicPartition::new(&topic.name, partition.partition_index);
                let what = || "committing the forwarder's position".to_owned();
                results.push((at, ClientError::check(partition.error_code, what)));
            }
        }
        Ok(results)
    }
}

/// The commits must be of one topic.
fn commit_topic(commits: &[(TopicPartition, Commit)]) -> OffsetCommitRequestTopic {
    let partitions = commits.iter().map(|(at, commit)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(at.partition)
            .with_committed_offset(commit.place.offset)
            .with_committed_leader_epoch(commit.place.leader_epoch)
            .with_committed_metadata(Some(StrBytes::from_string(commit.metadata.clone())))
    });
    let (first, _) = &commits[0];
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name(&first.topic));
    topic.with_partitions(partitions.collect())
}
