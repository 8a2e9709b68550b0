//! Offsets of many partitions at once: one request for each leader.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};

use super::cluster::Client;
use super::cluster_admin::{FoundOffset, timestamp};
use super::connection::Connection;
use super::error::ClientError;
use super::fetch::Isolation;
use super::groups::{TopicPartition, text};
use crate::wire::error::ErrorCode;

/// The replica id of a consumer.
const CONSUMER: BrokerId = BrokerId(-1);
/// The replica id of Kafka's debugging consumer, which also sees offsets above the high watermark.
const DEBUGGING: BrokerId = BrokerId(-2);

const NEW_TOPIC_WAIT: Duration = Duration::from_secs(10);

/// Who asks for an offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asker {
    /// A consumer, which sees only offsets below the high watermark.
    Consumer,
    /// A `read_committed` consumer, which sees only offsets below the last stable offset.
    Committed,
    /// A tool that looks for the log end offset. A broker that doesn't support this responds as to
    /// a consumer.
    Debugger,
}

impl Asker {
    /// The asker that sees the same offsets as a fetch with this isolation level.
    #[doc(hidden)]
    pub fn of(isolation: Isolation) -> Asker {
        match isolation {
            Isolation::ReadUncommitted => Asker::Consumer,
            Isolation::ReadCommitted => Asker::Committed,
        }
    }
}

/// A partition with the result of its lookup.
pub type Lookup = (TopicPartition, Result<FoundOffset, ClientError>);

impl Client {
    /// The first offset at or after `target` (milliseconds, or one of [`timestamp`]'s) in each of
    /// the partitions. The partitions of a topic should be adjacent. The results are in the order
    /// of `wanted`.
    ///
    /// # Errors
    /// [`ClientError`] if a leader can't be asked. The permanent error of a single partition is
    /// returned in that partition's entry.
    pub async fn lookup_offsets(
        &self,
        wanted: &[TopicPartition],
        target: i64,
        asker: Asker,
    ) -> Result<Vec<Lookup>, ClientError> {
        let what = "looking for offsets".to_owned();
        let attempt = move || async move {
            let mut lookups = Vec::new();
            for lookup in self.try_lookup_offsets(wanted, target, asker).await? {
                match lookup {
                    // A transient error of one partition repeats the whole call.
                    (_, Err(error)) if error.is_retriable() => return Err(error),
                    lookup => lookups.push(lookup),
                }
            }
            Ok(lookups)
        };
        self.retried(what, attempt).await
    }

    /// Looks up offsets once, without retrying transient errors. If one of several brokers can't be
    /// reached, only its partitions get an error.
    #[doc(hidden)]
    pub async fn try_lookup_offsets(
        &self,
        wanted: &[TopicPartition],
        target: i64,
        asker: Asker,
    ) -> Result<Vec<Lookup>, ClientError> {
        let mut leaders = BTreeMap::<_, Vec<_>>::new();
        let mut found = Vec::new();
        for at in wanted {
            match self.leader_address(&at.topic, at.partition).await {
                Ok(address) => leaders.entry(address).or_default().push(at.clone()),
                Err(error) => found.extend(self.unreached(std::slice::from_ref(at), error)?),
            }
        }
        for (address, partitions) in &leaders {
            let asking = async {
                lookup_at(&self.connection_to(address).await?, partitions, target, asker).await
            };
            found.extend(asking.await.or_else(|error| self.unreached(partitions, error))?);
        }
        // Restore the order in which the caller listed the partitions.
        let places: BTreeMap<_, _> = wanted.iter().zip(0_usize..).collect();
        found.sort_by_cached_key(|(at, _)| places.get(at).copied());
        Ok(found)
    }

    fn unreached(
        &self,
        wanted: &[TopicPartition],
        error: ClientError,
    ) -> Result<Vec<Lookup>, ClientError> {
        if !self.has_several_brokers() || !error.is_retriable() || error.code().is_some() {
            return Err(error);
        }
        let refusal = |at: &TopicPartition| ClientError::Refused {
            what: format!(
                "look for an offset in partition {} of topic {:?}",
                at.partition, at.topic
            ),
            code: ErrorCode::LeaderNotAvailable.to_wire(),
            message: error.to_string(),
        };
        Ok(wanted.iter().map(|at| (at.clone(), Err(refusal(at)))).collect())
    }

    /// Waits until every broker shows a new topic with at least `partitions` partitions, and their
    /// leaders serve them. This is needed because the controller responds before the brokers know
    /// the topic. A timeout is no error, since the topic exists all the same.
    #[doc(hidden)]
    pub async fn await_topic(&self, topic: &str, partitions: i32) {
        let shown = move || async move {
            let mut wanted = Vec::new();
            for broker in self.metadata(Some(&[])).await?.brokers {
                // A broker that is down learns of the topic when it is back.
                let Ok(connection) = self.broker(broker.id).await else { continue };
                let found = self.metadata_at(&connection, Some(&[topic])).await?.topics.pop();
                let Some(found) = found else { continue };
                ClientError::check(found.error_code, String::new)?;
                let partition = partitions.max(1) - 1;
                if !found.partitions.iter().any(|shown| shown.index == partition) {
                    return Err(ClientError::NoLeader { topic: found.name, partition });
                }
                wanted = found
                    .partitions
                    .iter()
                    .map(|shown| TopicPartition::new(topic, shown.index))
                    .collect();
            }
            self.lookup_offsets(&wanted, timestamp::EARLIEST, Asker::Consumer).await.map(drop)
        };
        let waiting = async {
            if self.metadata(Some(&[])).await.is_ok() && self.has_several_brokers() {
                let _ = self.retried(String::new(), shown).await;
            }
        };
        let _ = tokio::time::timeout(NEW_TOPIC_WAIT, waiting).await;
    }
}

/// Looks up the offsets with one request to one broker.
pub async fn lookup_at(
    connection: &Connection,
    wanted: &[TopicPartition],
    target: i64,
    asker: Asker,
) -> Result<Vec<Lookup>, ClientError> {
    let request = request(wanted, target, asker);
    let response = connection.call(&request).await?;
    let mut found = Vec::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            let at = TopicPartition::new(&topic.name, partition.partition_index);
            let what = || {
                format!("look for an offset in partition {} of topic {:?}", at.partition, at.topic)
            };
            let result = ClientError::check(partition.error_code, what).map(|()| FoundOffset {
                offset: partition.offset,
                timestamp: partition.timestamp,
                leader_epoch: partition.leader_epoch,
            });
            found.push((at, result));
        }
    }
    Ok(found)
}

fn request(wanted: &[TopicPartition], target: i64, asker: Asker) -> ListOffsetsRequest {
    let partition = |at: &TopicPartition| {
        ListOffsetsPartition::default()
            .with_partition_index(at.partition)
            .with_current_leader_epoch(-1)
            .with_timestamp(target)
    };
    let topic = |partitions: &[TopicPartition]| {
        ListOffsetsTopic::default()
            .with_name(TopicName(text(&partitions[0].topic)))
            .with_partitions(partitions.iter().map(partition).collect())
    };
    let topics = wanted.chunk_by(|left, right| left.topic == right.topic).map(topic).collect();
    let (replica, isolation) = match asker {
        Asker::Consumer => (CONSUMER, 0),
        Asker::Committed => (CONSUMER, 1),
        Asker::Debugger => (DEBUGGING, 0),
    };
    ListOffsetsRequest::default()
        .with_replica_id(replica)
        .with_isolation_level(isolation)
        .with_topics(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_request_names_each_topic_once() {
        let wanted = [("a", 0), ("a", 1), ("b", 0)].map(|(t, p)| TopicPartition::new(t, p));
        let request = request(&wanted, -1, Asker::Debugger);
        assert_eq!(request.replica_id, BrokerId(-2));
        let topics: Vec<_> = request
            .topics
            .iter()
            .map(|topic| (topic.name.as_str(), topic.partitions.len()))
            .collect();
        assert_eq!(topics, [("a", 2), ("b", 1)]);
        assert_eq!(request.topics[0].partitions[1].timestamp, -1);
    }
}
