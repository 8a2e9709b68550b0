//! Markers and verifications for partitions that other brokers lead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::broker::coordinator_routing::internal_topic;
use crate::broker::coordinators::Kind;
use crate::broker::state::BrokerShard;
use crate::broker::state::broker_calls::{Group, Queues};
use crate::broker::state::call_entries::UNANSWERED;
use crate::broker::transactions::local::Marked;
use crate::coordinator::partition_for;
use crate::coordinator::transactions::TopicPartition;
use crate::format::group_records::TEXT_BYTES_MAX;
use crate::log::producers::Marker;
use crate::units::BrokerId;
use crate::wire::cluster::{AdditionEntry, MarkerEntry, TxnEntry};
use crate::wire::error::ErrorCode;

/// How often a call that is not answered looks whether its broker still leads.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The coordinator of a transactional id on another broker.
pub struct RemoteCoordinator {
    leader: BrokerId,
    partition: TopicPartition,
}

impl RemoteCoordinator {
    /// `None` if this broker is the coordinator, or none is.
    pub fn of(broker: &BrokerShard, id: &str) -> Option<RemoteCoordinator> {
        let topic = internal_topic(broker, Kind::Transactions)?;
        let partition = partition_for(id, topic.partition_count());
        let partition = TopicPartition { topic: topic.name.clone(), partition };
        Some(RemoteCoordinator { leader: other_leader(broker, &partition)?, partition })
    }

    /// Those of the entry's partitions that belong to the transaction now.
    ///
    /// # Errors
    /// What the coordinator refuses; COORDINATOR_NOT_AVAILABLE when it is worth asking again.
    pub async fn add(
        self,
        broker: &BrokerShard,
        entry: AdditionEntry,
    ) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
        // No coordinator has such an id, and Apache Kafka would drop the whole request over it.
        if TEXT_BYTES_MAX < entry.id.len() {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        let partitions = entry.partitions.clone();
        let led = [self.partition];
        let codes = call(broker, &broker.broker_calls.additions, self.leader, &led, entry).await;
        let mut members = BTreeSet::new();
        for (partition, code) in partitions.into_iter().zip(codes) {
            match code {
                ErrorCode::None => drop(members.insert(partition)),
                ErrorCode::TransactionAbortable => {}
                // It is this broker that lacks the right, not the producer.
                ErrorCode::ClusterAuthorizationFailed => return Err(ErrorCode::InvalidTxnState),
                // The last two: the coordinator has not heard of a new partition yet.
                UNANSWERED
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::OperationNotAttempted => {
                    return Err(ErrorCode::CoordinatorNotAvailable);
                }
                refusal => return Err(refusal),
            }
        }
        Ok(members)
    }
}

/// Takes out the partitions that other brokers lead, and gives them by leader.
pub(super) fn split_off(
    broker: &BrokerShard,
    partitions: &mut Vec<TopicPartition>,
) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    partitions.retain(|it| {
        let Some(leader) = other_leader(broker, it) else { return true };
        by_leader.entry(leader).or_default().push(it.clone());
        false
    });
    by_leader
}

/// Has another broker write a marker to its partitions.
pub(super) async fn write_marker(
    broker: &BrokerShard,
    marker: Marker,
    leader: BrokerId,
    partitions: Vec<TopicPartition>,
) -> Vec<Marked> {
    let entry = MarkerEntry { marker, partitions: partitions.clone() };
    let codes = call(broker, &broker.broker_calls.markers, leader, &partitions, entry).await;
    let outcomes = codes.into_iter().map(|code| match code {
        ErrorCode::None => Ok(()),
        // It may only be behind or have lost its replica. Whether a partition is deleted is for
        // this broker's image to say.
        ErrorCode::UnknownTopicOrPartition => Err(ErrorCode::NotLeaderOrFollower),
        code => Err(code),
    });
    partitions.into_iter().zip(outcomes).collect()
}

/// Calls the leader of the partitions `led`. A broker that hangs is given up once it leads none of
/// them. Not sooner: a second marker could overtake the first, which would then end the producer's
/// next transaction.
async fn call<E: TxnEntry + 'static>(
    broker: &BrokerShard,
    queues: &Queues<E>,
    leader: BrokerId,
    led: &[TopicPartition],
    entry: E,
) -> Vec<ErrorCode> {
    let count = entry.partitions().len();
    let replaced = async {
        while led.iter().any(|it| other_leader(broker, it) == Some(leader)) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    let codes = tokio::select! {
        biased;
        codes = queues.call(broker, leader, Group::awaiting(led), entry) => codes,
        () = replaced => None,
    };
    codes.unwrap_or_else(|| vec![UNANSWERED; count])
}

fn other_leader(broker: &BrokerShard, partition: &TopicPartition) -> Option<BrokerId> {
    broker.shared.cluster.as_ref()?;
    let image = broker.image();
    let registration = image.topic(partition.topic.as_str())?.registration(partition.partition)?;
    registration.leader().filter(|it| *it != broker.shared.node)
}
