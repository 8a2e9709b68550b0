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

/// What a consumer sends for its replica id.
const CONSUMER: BrokerId = BrokerId(-1);
/// What Kafka calls a debugging consumer: it is shown what lies behind the high watermark too.
const DEBUGGING: BrokerId = BrokerId(-2);

const NEW_TOPIC_WAIT: Duration = Duration::from_secs(10);

/// Who asks for an offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asker {
    /// A consumer: what isn't below the high watermark isn't there.
    Consumer,
    /// A consumer of whole transactions: what isn't below the last stable offset isn't there.
    Committed,
    /// Someone who looks for the log end offset. A broker that doesn't know this kind of asker
    /// answers as for a consumer.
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

/// What was found for one partition.
pub type Lookup = (TopicPartition, Result<FoundOffset, ClientError>);

impl Client {
    /// The first offset at or after `target` (milliseconds, or one of
    /// [`timestamp`]'s) in each of the partitions. The partitions of one topic
    /// should stand together; the responses come in their order.
    ///
    /// # Errors
    /// [`ClientError`] when a leader can't be asked; that a partition has an error stands in its
    /// place of the list.
    pub async fn lookup_offsets(
        &self,
        wanted: &[TopicPartition],
        target: i64,
        asker: Asker,
    ) -> Result<Vec<Lookup>, ClientError> {
        let what = "looking for offsets".to_owned();
        let resolved = |lookup: Lookup| match lookup {
            (_, Err(error)) if error.is_retriable() => Err(error),
            lookup => Ok(lookup),
        };
        let all = move || async move {
            self.try_lookup_offsets(wanted, target, asker)
                .await?
                .into_iter()
                .map(resolved)
                .collect()
        };
        self.retried(what, all).await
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
        for one in wanted {
            match self.leader_address(&one.topic, one.partition).await {
                Ok(address) => leaders.entry(address).or_default().push(one.clone()),
                Err(error) => found.extend(self.unreached(std::slice::from_ref(one), error)?),
            }
        }
        for (address, own) in &leaders {
            let asking =
                async { lookup_at(&self.connection_to(address).await?, own, target, asker).await };
            found.extend(asking.await.or_else(|error| self.unreached(own, error))?);
        }
        let places = BTreeMap::from_iter(wanted.iter().zip(0_usize..));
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

    /// Waits until every broker shows a new topic with at least so many partitions, and their
    /// leaders serve them. The controller answers before the brokers have heard of it. Gives up
    /// without an error, since the topic exists all the same.
    #[doc(hidden)]
    pub async fn await_topic(&self, topic: &str, partitions: i32) {
        let shown = move || async move {
            let mut wanted = Vec::new();
            for broker in self.metadata(Some(&[])).await?.brokers {
                // One that is down hears of it when it is back.
                let Ok(connection) = self.broker(broker.id).await else { continue };
                let found = self.metadata_at(&connection, Some(&[topic])).await?.topics.pop();
                let Some(found) = found else { continue };
                ClientError::check(found.error_code, String::new)?;
                let partition = partitions.max(1) - 1;
                if !found.partitions.iter().any(|it| it.index == partition) {
                    return Err(ClientError::NoLeader { topic: found.name, partition });
                }
                wanted = found
                    .partitions
                    .iter()
                    .map(|it| TopicPartition::new(topic, it.index))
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

/// One request to one broker.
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
        for one in &topic.partitions {
            let at = TopicPartition::new(&topic.name, one.partition_index);
            let what = || {
                format!("look for an offset in partition {} of topic {:?}", at.partition, at.topic)
            };
            let result = ClientError::check(one.error_code, what).map(|()| FoundOffset {
                offset: one.offset,
                timestamp: one.timestamp,
                leader_epoch: one.leader_epoch,
            });
            found.push((at, result));
        }
    }
    Ok(found)
}

fn request(wanted: &[TopicPartition], target: i64, asker: Asker) -> ListOffsetsRequest {
    let partition = |one: &TopicPartition| {
        ListOffsetsPartition::default()
            .with_partition_index(one.partition)
            .with_current_leader_epoch(-1)
            .with_timestamp(target)
    };
    let topic = |own: &[TopicPartition]| {
        ListOffsetsTopic::default()
            .with_name(TopicName(text(&own[0].topic)))
            .with_partitions(own.iter().map(partition).collect())
    };
    let topics = wanted.chunk_by(|one, next| one.topic == next.topic).map(topic).collect();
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
        let topics: Vec<_> =
            request.topics.iter().map(|it| (it.name.as_str(), it.partitions.len())).collect();
        assert_eq!(topics, [("a", 2), ("b", 1)]);
        assert_eq!(request.topics[0].partitions[1].timestamp, -1);
    }
}
