//! Moving replicas, and electing preferred leaders.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest, TopicName,
};

use super::cluster::Client;
use super::cluster_admin::milliseconds;
use super::error::ClientError;
use super::groups::{TopicPartition, text};

/// A controller writes at most 10,000 records for one request.
const PARTITIONS_PER_REQUEST: usize = 1000;

impl Client {
    /// Begins reassignments. The partitions of a topic follow each other.
    pub(crate) async fn reassign(
        &self,
        wanted: &[(TopicPartition, Vec<i32>)],
    ) -> Result<(), ClientError> {
        let partition = |(at, replicas): &(TopicPartition, Vec<i32>)| {
            ReassignablePartition::default()
                .with_partition_index(at.partition)
                .with_replicas(Some(replicas.iter().copied().map(BrokerId).collect()))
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
            let answer = self.controller().await?.ask(&request).await?;
            let what = || "reassign partitions".to_owned();
            ClientError::check_message(answer.error_code, answer.error_message.as_deref(), what)?;
            for topic in &answer.responses {
                for it in &topic.partitions {
                    let what =
                        || format!("reassign {}-{}", topic.name.as_str(), it.partition_index);
                    ClientError::check_message(it.error_code, it.error_message.as_deref(), what)?;
                }
            }
        }
        Ok(())
    }

    /// Asks for elections; the metadata shows which have taken place. The partitions of a topic
    /// follow each other.
    pub(crate) async fn elect_preferred(&self, all: &[TopicPartition]) -> Result<(), ClientError> {
        for part in all.chunks(PARTITIONS_PER_REQUEST) {
            let topics = part.chunk_by(|one, other| one.topic == other.topic).map(|all| {
                TopicPartitions::default()
                    .with_topic(TopicName(text(&all[0].topic)))
                    .with_partitions(all.iter().map(|it| it.partition).collect())
            });
            let request = ElectLeadersRequest::default()
                .with_timeout_ms(milliseconds(self.options().timeout))
                .with_topic_partitions(Some(topics.collect()));
            let answer = self.controller().await?.ask(&request).await?;
            ClientError::check(answer.error_code, || "elect preferred leaders".to_owned())?;
        }
        Ok(())
    }
}
