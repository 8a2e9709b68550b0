//! Sends markers and verifications to the other brokers that lead their partitions.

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

/// The interval at which a call without a response checks whether its broker still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The coordinator of a transactional id on another broker.
pub struct RemoteCoordinator {
    leader: BrokerId,
    partition: TopicPartition,
}

impl RemoteCoordinator {
    /// Finds the coordinator of an id. Returns `None` if it is on this broker, or if there is none.
    pub fn of(broker: &BrokerShard, id: &str) -> Option<RemoteCoordinator> {
        let topic = internal_topic(broker, Kind::Transactions)?;
        let partition = partition_for(id, topic.partition_count());
        let partition = TopicPartition { topic: topic.name.clone(), partition };
        let leader = other_leader(broker, &partition)?;
        Some(RemoteCoordinator { leader, partition })
    }

    /// Sends an AddPartitionsToTxn entry. Returns those of its partitions that now belong to the
    /// transaction.
    ///
    /// # Errors
    /// The coordinator's error, or COORDINATOR_NOT_AVAILABLE if another attempt may succeed.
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
                ErrorCode::None => {
                    members.insert(partition);
                }
                ErrorCode::TransactionAbortable => {}
                // It is this broker that lacks the right, not the producer.
                ErrorCode::ClusterAuthorizationFailed => return Err(ErrorCode::InvalidTxnState),
                // The last two codes mean that the coordinator has not heard of a new partition
                // yet.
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

/// Takes out the partitions that other brokers lead, and returns them grouped by leader.
pub(super) fn split_off(
    broker: &BrokerShard,
    partitions: &mut Vec<TopicPartition>,
) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    partitions.retain(|partition| {
        let Some(leader) = other_leader(broker, partition) else { return true };
        by_leader.entry(leader).or_default().push(partition.clone());
        false
    });
    by_leader
}

/// Asks another broker to write a marker to partitions that it leads.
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
        // The other broker may only be lagging, or may have lost its replica. This broker's image
        // alone decides whether a partition is deleted.
        ErrorCode::UnknownTopicOrPartition => Err(ErrorCode::NotLeaderOrFollower),
        code => Err(code),
    });
    partitions.into_iter().zip(outcomes).collect()
}

/// Sends an entry to the leader of the partitions in `led`, and returns a code for each of the
/// entry's partitions.
///
/// A broker that hangs is given up only when it leads none of `led`. If it were given up sooner, a
/// second marker could overtake the first, which would then end the producer's next transaction.
async fn call<E: TxnEntry + 'static>(
    broker: &BrokerShard,
    queues: &Queues<E>,
    leader: BrokerId,
    led: &[TopicPartition],
    entry: E,
) -> Vec<ErrorCode> {
    let count = entry.partitions().len();
    let leader_replaced = async {
        while led.iter().any(|partition| other_leader(broker, partition) == Some(leader)) {
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        }
    };
    let codes = tokio::select! {
        biased;
        codes = queues.call(broker, leader, Group::awaiting(led), entry) => codes,
        () = leader_replaced => None,
    };
    codes.unwrap_or_else(|| vec![UNANSWERED; count])
}

/// The leader of a partition, if that is another broker.
fn other_leader(broker: &BrokerShard, partition: &TopicPartition) -> Option<BrokerId> {
    if !broker.is_member() {
        return None;
    }
    let image = broker.image();
    let registration = image.topic(partition.topic.as_str())?.registration(partition.partition)?;
    registration.leader().filter(|&leader| leader != broker.shared.node)
}
