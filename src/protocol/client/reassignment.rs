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
    /// Begins reassignments, and cancels those whose replicas are `None`. The partitions of a topic
    /// must be adjacent.
    #[doc(hidden)]
    pub async fn reassign(
        &self,
        wanted: &[(TopicPartition, Option<Vec<i32>>)],
    ) -> Result<(), ClientError> {
        let partition = |(at, replicas): &(TopicPartition, Option<Vec<i32>>)| {
            let replicas = replicas.as_ref().map(|ids| ids.iter().copied().map(BrokerId).collect());
            ReassignablePartition::default()
                .with_partition_index(at.partition)
                .with_replicas(replicas)
        };
        for part in wanted.chunks(PARTITIONS_PER_REQUEST) {
            let by_topic = part.chunk_by(|(left, _), (right, _)| left.topic == right.topic);
            let topics = by_topic.map(|of_topic| {
                let (first, _) = &of_topic[0];
                ReassignableTopic::default()
                    .with_name(TopicName(text(&first.topic)))
                    .with_partitions(of_topic.iter().map(partition).collect())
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
                for result in topic.partitions.iter().filter(|result| result.error_code != ended) {
                    let what =
                        || format!("reassign {}-{}", topic.name.as_str(), result.partition_index);
                    ClientError::check_message(
                        result.error_code,
                        result.error_message.as_deref(),
                        what,
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Asks for elections, and returns the refusals. The partitions of a topic must be adjacent.
    #[doc(hidden)]
    pub async fn elect(
        &self,
        kind: Election,
        all: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, ClientError>, ClientError> {
        let mut refusals = BTreeMap::new();
        for part in all.chunks(PARTITIONS_PER_REQUEST) {
            let topics = part.chunk_by(|left, right| left.topic == right.topic).map(|all| {
                TopicPartitions::default()
                    .with_topic(TopicName(text(&all[0].topic)))
                    .with_partitions(all.iter().map(|at| at.partition).collect())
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
                for result in
                    topic.partition_result.iter().filter(|result| result.error_code != needless)
                {
                    let message = result.error_message.as_deref();
                    if let Err(error) = ClientError::check_message(result.error_code, message, what)
                    {
                        refusals
                            .insert(TopicPartition::new(&topic.topic, result.partition_id), error);
                    }
                }
            }
        }
        Ok(refusals)
    }

    /// Removes a broker's registration, whether it runs or not.
    #[doc(hidden)]
    pub async fn unregister(&self, id: i32) -> Result<(), ClientError> {
        // A broker that relays its own removal may stop before it has answered.
        let other =
            self.metadata(Some(&[])).await?.brokers.into_iter().find(|broker| broker.id != id);
        let connection = match self.broker(other.map_or(id, |broker| broker.id)).await {
            Ok(connection) => connection,
            Err(_) => self.any_connection().await?,
        };
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(id));
        let response = connection.ask(&request).await?;
        let what = || format!("unregister broker {id}");
        ClientError::check_message(response.error_code, response.error_message.as_deref(), what)
    }
}
