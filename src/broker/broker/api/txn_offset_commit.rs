//! TxnOffsetCommit (28), versions 0 to 5: commits offsets of a group that take effect when the
//! producer's transaction is committed.
//!
//! - The group's partition of `__consumer_offsets` has to belong to the transaction. Up to version
//!   4, AddOffsetsToTxn adds it. From version 5 on, this request does (transaction version 2).
//! - If that partition is not in the transaction, the error is TRANSACTION_ABORTABLE from version 4
//!   on, and INVALID_TXN_STATE before.
//! - A topic or partition that does not exist gets UNKNOWN_TOPIC_OR_PARTITION. The offsets of the
//!   other partitions are still committed.
//! - From version 3 on, the consumer names itself as a member of the group, and is fenced like one.
//! - Clients before version 2 don't know COORDINATOR_LOAD_IN_PROGRESS, and get
//!   COORDINATOR_NOT_AVAILABLE instead (KAFKA-7296).

use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups;
use crate::broker::api::transactions::{
    AddMode, VerificationGuard, existing_partition, has_open_transaction, producer,
    verify_partitions,
};
use crate::broker::authorization::Resource;
use crate::broker::coordinator_routing::{self, GROUPS, internal_topic};
use crate::broker::coordinators::Kind;
use crate::broker::lowering;
use crate::broker::state::BrokerShard;
use crate::coordinator::group::request::{NewOffset, TransactionalCommit};
use crate::coordinator::group::{GroupResponse, Request};
use crate::coordinator::partition_for;
use crate::coordinator::transactions::{TopicPartition, TransactionalId};
use crate::format::acl::Operation;
use crate::units::TopicId;
use crate::wire::error::ErrorCode;

/// First version whose clients know COORDINATOR_LOAD_IN_PROGRESS.
const LOADING_FROM: i16 = 2;

/// First version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;

/// First version that adds the group's partition to the transaction.
const ADDS_FROM: i16 = 5;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: TxnOffsetCommitRequest,
    version: i16,
) -> TxnOffsetCommitResponse {
    broker.served().await;
    let mut offsets = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        topics.push(look_up(broker, caller, topic, &mut offsets));
    }

    let outcomes = if offsets.is_empty() {
        Vec::new()
    } else {
        commit_on_group_shard(broker, request, version, offsets).await
    };

    let mut outcomes = outcomes.into_iter();
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if partition.error_code == PENDING {
            let code = outcomes.next().expect("every offset has its outcome");
            partition.error_code = translate_error(code, version).to_wire();
        }
    }
    TxnOffsetCommitResponse::default().with_topics(topics)
}

/// The placeholder for an error code that the coordinator has yet to decide. No real error has it.
const PENDING: i16 = i16::MAX;

/// Builds the response for a topic as far as the metadata decides it. Each valid partition gets
/// [`PENDING`], and its offset is added to `offsets` for the coordinator.
fn look_up(
    broker: &BrokerShard,
    caller: Caller<'_>,
    requested: &TxnOffsetCommitRequestTopic,
    offsets: &mut Vec<NewOffset>,
) -> TxnOffsetCommitResponseTopic {
    let topic = requested.name.0.as_str();
    let right = caller.check(Operation::Read, Resource::Topic(topic));
    let partition_response = |partition: &TxnOffsetCommitRequestPartition| {
        let index = partition.partition_index;
        let error_code = match right.map(|()| existing_partition(broker, topic, index)) {
            Err(code) => code.to_wire(),
            Ok(Some(_)) => {
                offsets.push(new_offset(topic, partition));
                PENDING
            }
            Ok(None) => ErrorCode::UnknownTopicOrPartition.to_wire(),
        };
        TxnOffsetCommitResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(error_code)
    };
    TxnOffsetCommitResponseTopic::default()
        .with_name(requested.name.clone())
        .with_partitions(requested.partitions.iter().map(partition_response).collect())
}

fn new_offset(topic: &str, partition: &TxnOffsetCommitRequestPartition) -> NewOffset {
    NewOffset {
        topic: topic.to_owned(),
        topic_id: TopicId::ZERO,
        partition: partition.partition_index,
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: groups::owned_string(partition.committed_metadata.clone()),
    }
}

/// Commits on the group's shard, where the producer's state in the group's partition can be read.
async fn commit_on_group_shard(
    broker: &BrokerShard,
    request: TxnOffsetCommitRequest,
    version: i16,
    offsets: Vec<NewOffset>,
) -> Vec<ErrorCode> {
    let count = offsets.len();
    let location = coordinator_routing::locate(broker, Kind::Groups, &request.group_id);
    // If the group has no partition on this broker, any shard can find the error to report.
    let shard = location.map_or(broker.shard, |location| location.shard);
    let call = broker
        .peers
        .ask(shard, move |broker| async move { commit(&broker, &request, version, offsets).await });
    call.await.unwrap_or_else(|_| vec![coordinator_routing::UNRESPONSIVE; count])
}

/// Commits the offsets, and returns the outcome of each.
async fn commit(
    broker: &BrokerShard,
    request: &TxnOffsetCommitRequest,
    version: i16,
    offsets: Vec<NewOffset>,
) -> Vec<ErrorCode> {
    let count = offsets.len();
    let group = request.group_id.0.as_str();
    if lowering::may_have_cuts(broker)
        && let Err(code) = Box::pin(lowering::prepare_commit(broker, group, &offsets)).await
    {
        return vec![code; count];
    }
    if let Err(code) = ensure_in_transaction(broker, request, version).await {
        return vec![code; count];
    }

    let member = &request.member_id;
    let instance = request.group_instance_id.clone();
    let producer = producer(request.producer_id.0, request.producer_epoch);
    let commit = TransactionalCommit {
        identity: groups::identity(group, member, instance, request.generation_id_or_member_epoch),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        offsets,
    };
    // Nothing is awaited between the last check of the producer's state and the append.
    match GROUPS.ask(broker, group, Request::CommitTransactional(commit)).await {
        Ok(GroupResponse::Commit(Ok(outcomes))) => {
            let codes = outcomes.into_iter().map(|outcome| match outcome {
                Ok(()) => ErrorCode::None,
                Err(error) => groups::error_code(error),
            });
            codes.collect()
        }
        Ok(GroupResponse::Commit(Err(error))) => vec![groups::error_code(error); count],
        Ok(_) => unreachable!("a commit is answered as one"),
        Err(code) => vec![code; count],
    }
}

/// Makes sure that the group's partition of `__consumer_offsets` belongs to the transaction.
async fn ensure_in_transaction(
    broker: &BrokerShard,
    request: &TxnOffsetCommitRequest,
    version: i16,
) -> Result<(), ErrorCode> {
    let group = request.group_id.0.as_str();
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let producer = producer(request.producer_id.0, request.producer_epoch);
    let topic = internal_topic(broker, Kind::Groups).ok_or(ErrorCode::NotCoordinator)?;
    let number = partition_for(group, topic.partition_count());

    // This waits for the group's load, so that the commit need not wait after the last check.
    let producer_state = async || {
        let groups = &broker.coordinators.groups;
        groups.await_load(number).await;
        let leadership = groups.leadership(number).ok_or(ErrorCode::NotCoordinator)?;
        let partition =
            broker.open_partition(leadership.topic, number).ok_or(ErrorCode::NotCoordinator)?;
        Ok::<_, ErrorCode>(partition.producer_state(producer.id))
    };
    let state_before = producer_state().await?;
    if has_open_transaction(state_before, producer) {
        return Ok(());
    }

    let id: TransactionalId = request.transactional_id.0.as_str().into();
    let add_mode = if version < ADDS_FROM { AddMode::Explicit } else { AddMode::Implicit };
    let name = TopicPartition { topic: topic.name.clone(), partition: number };
    let verified =
        verify_partitions(broker, &id, producer, &[name.clone()].into(), add_mode).await?;
    if !verified.contains(&name) {
        return Err(ErrorCode::TransactionAbortable);
    }

    // Meanwhile the transaction may have ended, which voids the verification. Or an earlier try of
    // this commit may have opened the transaction in this partition.
    let state_after = producer_state().await?;
    let guard = VerificationGuard::of(add_mode, state_before);
    if has_open_transaction(state_after, producer) || guard.is_valid_for(state_after) {
        Ok(())
    } else {
        Err(ErrorCode::InvalidTxnState)
    }
}

/// Translates an error to one that clients of this version understand.
fn translate_error(code: ErrorCode, version: i16) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => ErrorCode::InvalidTxnState,
        ErrorCode::CoordinatorLoadInProgress if version < LOADING_FROM => {
            ErrorCode::CoordinatorNotAvailable
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_hear_what_they_understand() {
        let check = |code, version, expected| {
            assert_eq!(translate_error(code, version), expected, "{code} {version}");
        };
        check(ErrorCode::ProducerFenced, 5, ErrorCode::InvalidProducerEpoch);
        check(ErrorCode::TransactionAbortable, 3, ErrorCode::InvalidTxnState);
        check(ErrorCode::TransactionAbortable, 4, ErrorCode::TransactionAbortable);
        check(ErrorCode::CoordinatorLoadInProgress, 1, ErrorCode::CoordinatorNotAvailable);
        check(ErrorCode::CoordinatorLoadInProgress, 2, ErrorCode::CoordinatorLoadInProgress);
        check(ErrorCode::UnknownMemberId, 5, ErrorCode::UnknownMemberId);
    }
}
