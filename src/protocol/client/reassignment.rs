//! Moving replicas, electing leaders, and unregistering brokers.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest, TopicName,
    UnregisterBrokerRequest,
};

use super::cluster::Client;
use super::cluster_admin::milliseconds;
use super::error::ClientError;
use super::groups::{TopicPartition, text};
use crate::wire::error::ErrorCode;

/// A controller writes at most 10,000 records for one request.
const PARTITIONS_PER_REQUEST: usize = 1000;

/// The kinds of election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Election {
    /// The first replica leads, if it is in sync.
    Preferred,
    /// A partition without a leader gets any replica that is online.
    Unclean,
}

impl Client {
    /// Begins reassignments, and cancels those without replicas. The partitions of a topic follow
    /// each other.
    #[doc(hidden)]
    pub async fn reassign(
        &self,
        wanted: &[(TopicPartition, Option<Vec<i32>>)],
    ) -> Result<(), ClientError> {
        let partition = |(at, replicas): &(TopicPartition, Option<Vec<i32>>)| {
            ReassignablePartition::default().with_partition_index(at.partition).with_replicas(
                replicas.as_ref().map(|it| it.iter().copied().map(BrokerId).collect()),
            )
        };
        for part in wanted.chunks(PARTITIONS_PER_REQUEST) {
            let topics = part.chunk_by(|one, other| one.0.topic == other.0.topic).map(|all| {
                ReassignableTopic::default()
                    .with_name(TopicName(text(&all[0].0.topic)))
                    .with_partitions(all.iter().map(partition).collect())
            });
            let request = AlterPartitionReassignmentsRequest::default()
                .with_timeout_ms(milliseconds(self.options().timeout))
                .with_topics(topics.collect());
            let response = self.controller().await?.ask(&request).await?;
            let what = || "reassign partitions".to_owned();
            ClientError::check_message(
                response.error_code,
                response.error_message.as_deref(),
                what,
            )?;
            for topic in &response.responses {
                // A reassignment may end just before it is cancelled.
                let ended = ErrorCode::NoReassignmentInProgress.to_wire();
                for it in topic.partitions.iter().filter(|it| it.error_code != ended) {
                    let what =
                        || format!("reassign {}-{}", topic.name.as_str(), it.partition_index);
                    ClientError::check_message(it.error_code, it.error_message.as_deref(), what)?;
                }
            }
        }
        Ok(())
    }

    /// Asks for elections, and returns the refusals. The partitions of a topic follow each other.
    #[doc(hidden)]
    pub async fn elect(
        &self,
        kind: Election,
        all: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, ClientError>, ClientError> {
        let mut refusals = BTreeMap::new();
        for part in all.chunks(PARTITIONS_PER_REQUEST) {
            let topics = part.chunk_by(|one, other| one.topic == other.topic).map(|all| {
                TopicPartitions::default()
                    .with_topic(TopicName(text(&all[0].topic)))
                    .with_partitions(all.iter().map(|it| it.partition).collect())
            });
            let request = ElectLeadersRequest::default()
                .with_election_type(i8::from(kind == Election::Unclean))
                .with_timeout_ms(milliseconds(self.options().timeout))
                .with_topic_partitions(Some(topics.collect()));
            let response = self.controller().await?.ask(&request).await?;
            let what = || "elect leaders".to_owned();
            ClientError::check(response.error_code, what)?;
            let needless = ErrorCode::ElectionNotNeeded.to_wire();
            for topic in &response.replica_election_results {
                for it in topic.partition_result.iter().filter(|it| it.error_code != needless) {
                    let message = it.error_message.as_deref();
                    if let Err(error) = ClientError::check_message(it.error_code, message, what) {
                        refusals.insert(TopicPartition::new(&topic.topic, it.partition_id), error);
                    }
                }
            }
        }
        Ok(refusals)
    }

    /// Removes a broker's registration, whether it runs or not.
    #[doc(hidden)]
    pub async fn unregister(&self, id: i32) -> Result<(), ClientError> {
        // A broker that forwards its own removal may stop before it has answered.
        let other = self.metadata(Some(&[])).await?.brokers.into_iter().find(|it| it.id != id);
        let connection = match self.broker(other.map_or(id, |it| it.id)).await {
            Ok(connection) => connection,
            Err(_) => self.any_connection().await?,
        };
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        let response = connection.ask(&request).await?;
        let what = || format!("unregister broker {id}");
        ClientError::check_message(response.error_code, response.error_message.as_deref(), what)
    }
}
