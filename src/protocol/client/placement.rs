//! Where a cluster has its partitions, which of them it is moving, and its active controller.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_topic_partitions_request::Cursor;
use kafka_protocol::messages::{
    BrokerId, DescribeConfigsRequest, DescribeTopicPartitionsRequest,
    ListPartitionReassignmentsRequest,
};

use super::cluster::Client;
use super::connection::{Connection, Encoded};
use super::error::ClientError;
use super::groups::{TopicPartition, text};
use crate::wire::cluster::{self, DescribeQuorum, DescribedQuorum};
use crate::wire::versions::api;

/// Kafka's default limit of the partitions in one DescribeTopicPartitions response.
const PARTITIONS_PER_RESPONSE: i32 = 2_000;
const TOPICS_PER_REQUEST: usize = 1_000;
const RESOURCE_TOPIC: i8 = 2;

/// A partition's leader and lists of brokers.
#[derive(Clone, Debug, Default)]
pub struct Assignment {
    /// The leader's id; -1 if there is none.
    pub leader: i32,
    pub replicas: Vec<i32>,
    pub in_sync: Vec<i32>,
    /// The eligible leader replicas.
    pub eligible: Vec<i32>,
    /// The replicas on a fenced broker or in an offline directory.
    pub offline: Vec<i32>,
}

/// The replicas that a reassignment adds, and those that it removes.
pub type Reassignment = (Vec<i32>, Vec<i32>);

impl Client {
    /// All partitions that the user may describe.
    #[doc(hidden)]
    pub async fn assignments(&self) -> Result<BTreeMap<TopicPartition, Assignment>, ClientError> {
        let attempt = move || async move {
            let connection = self.any_connection().await?;
            if connection.speaks(api::DESCRIBE_TOPIC_PARTITIONS) {
                describe_partitions(&connection).await
            } else {
                self.assignments_by_metadata().await
            }
        };
        self.retried("describing partitions".to_owned(), attempt).await
    }

    /// The fallback for brokers before Kafka 3.8, which have no eligible leader replicas either.
    async fn assignments_by_metadata(
        &self,
    ) -> Result<BTreeMap<TopicPartition, Assignment>, ClientError> {
        let mut all = BTreeMap::new();
        for topic in self.metadata(None).await?.topics {
            for partition in topic.partitions {
                let assignment = Assignment {
                    leader: partition.leader,
                    replicas: partition.replicas,
                    in_sync: partition.in_sync,
                    ..Assignment::default()
                };
                all.insert(TopicPartition::new(&topic.name, partition.index), assignment);
            }
        }
        Ok(all)
    }

    /// The reassignments that are under way.
    #[doc(hidden)]
    pub async fn reassignments(
        &self,
    ) -> Result<BTreeMap<TopicPartition, Reassignment>, ClientError> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let response = self.unshared().await?.ask(&request).await?;
        let what = || "list reassignments".to_owned();
        ClientError::check_message(response.error_code, response.error_message.as_deref(), what)?;
        let mut all = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let moving = (ids(&partition.adding_replicas), ids(&partition.removing_replicas));
                all.insert(TopicPartition::new(&topic.name, partition.partition_index), moving);
            }
        }
        Ok(all)
    }

    /// The leader of the controllers' quorum; `None` in a cluster without KRaft. With KRaft, the
    /// controller that Metadata names is only a broker that relays requests.
    #[doc(hidden)]
    pub async fn active_controller(&self) -> Result<Option<i32>, ClientError> {
        Ok(self.quorum().await?.map(|quorum| quorum.leader.0))
    }

    /// The voters and observers of the metadata log; `None` in a cluster without KRaft.
    #[doc(hidden)]
    pub async fn quorum(&self) -> Result<Option<DescribedQuorum>, ClientError> {
        let what = || "describe the quorum".to_owned();
        let attempt = move || async move {
            let connection = self.unshared().await?;
            if !connection.speaks(api::DESCRIBE_QUORUM) {
                return Ok(None);
            }
            let header = connection.header(api::DESCRIBE_QUORUM)?;
            let version = header.version;
            let frame = cluster::encode(&header, &DescribeQuorum).map_err(ClientError::Encode)?;
            let body = connection.exchange(Encoded::whole(header, frame)).await?;
            match cluster::decode::<DescribeQuorum>(body, version) {
                Ok(Ok(quorum)) => Ok(Some(quorum)),
                Ok(Err(code)) => ClientError::check(code.to_wire(), what).map(|()| None),
                Err(error) => Err(connection.wrong(error)),
            }
        };
        self.retried(what(), attempt).await
    }

    /// The named settings of many topics, by topic and name. Topics with an error are left out.
    #[doc(hidden)]
    pub async fn settings_of_topics(
        &self,
        topics: &[&str],
        names: &[&str],
    ) -> Result<BTreeMap<(String, String), String>, ClientError> {
        let resource = |topic: &&str| {
            DescribeConfigsResource::default()
                .with_resource_type(RESOURCE_TOPIC)
                .with_resource_name(text(topic))
                .with_configuration_keys(Some(names.iter().map(|name| text(name)).collect()))
        };
        let mut all = BTreeMap::new();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let resources = topics.iter().map(resource).collect();
            let request = DescribeConfigsRequest::default().with_resources(resources);
            for topic in self.any_connection().await?.call(&request).await?.results {
                for config in &topic.configs {
                    let Some(value) = &config.value else { continue };
                    let key = (topic.resource_name.to_string(), config.name.to_string());
                    all.insert(key, value.to_string());
                }
            }
        }
        Ok(all)
    }

    /// Opens a separate connection for a request that the broker relays. While there is no
    /// controller, such a request blocks all later requests on its connection.
    async fn unshared(&self) -> Result<Connection, ClientError> {
        self.open(self.any_connection().await?.address()).await
    }
}

async fn describe_partitions(
    connection: &Connection,
) -> Result<BTreeMap<TopicPartition, Assignment>, ClientError> {
    let mut all = BTreeMap::new();
    let mut cursor = None;
    loop {
        let request = DescribeTopicPartitionsRequest::default()
            .with_response_partition_limit(PARTITIONS_PER_RESPONSE)
            .with_cursor(cursor);
        let response = connection.ask(&request).await?;
        for topic in &response.topics {
            let Some(name) = &topic.name else { continue };
            for partition in &topic.partitions {
                let assignment = Assignment {
                    leader: partition.leader_id.0,
                    replicas: ids(&partition.replica_nodes),
                    in_sync: ids(&partition.isr_nodes),
                    eligible: ids(partition
                        .eligible_leader_replicas
                        .as_deref()
                        .unwrap_or_default()),
                    offline: ids(&partition.offline_replicas),
                };
                all.insert(TopicPartition::new(name, partition.partition_index), assignment);
            }
        }
        let Some(next) = response.next_cursor else { return Ok(all) };
        let from = Cursor::default().with_topic_name(next.topic_name);
        cursor = Some(from.with_partition_index(next.partition_index));
    }
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}
