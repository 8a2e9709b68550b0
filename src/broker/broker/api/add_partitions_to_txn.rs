//! AddPartitionsToTxn (24), versions 0 to 5.
//!
//! - Versions 0 to 3 come from clients: one transaction. Versions 4 and 5 come from brokers: many,
//!   each either added (transaction version 2) or only looked up (`verify_only`).
//! - When a partition isn't there or is one of an internal topic, which is no client's to write to
//!   (TOPIC_AUTHORIZATION_FAILED), none is added: the others say OPERATION_NOT_ATTEMPTED.
//! - PRODUCER_FENCED from version 2 on, INVALID_PRODUCER_EPOCH before.

use std::collections::BTreeSet;

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::all_of;
use crate::broker::api::shown;
use crate::broker::api::transactions::{existing, fenced_as, producer};
use crate::broker::authorization::Resource;
use crate::broker::coordinators::Kind;
use crate::broker::metadata::errors::of_transaction;
use crate::broker::state::BrokerShard;
use crate::broker::transactions;
use crate::coordinator::transactions::{
    Request, TopicPartition, TransactionVersion, TransactionalId, TxnResponse,
};
use crate::format::acl::Operation;
use crate::format::names::TopicName;
use crate::wire::error::ErrorCode;

/// First version with many transactions.
pub(super) const MANY_FROM: i16 = 4;

/// First version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: AddPartitionsToTxnRequest,
    version: i16,
) -> AddPartitionsToTxnResponse {
    broker.served().await;
    if version < MANY_FROM {
        let only = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        let results = add(broker, caller, &only, version).await;
        return AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results);
    }
    let results = request.transactions.into_iter().map(|transaction| async move {
        let topics = add(broker, caller, &transaction, version).await;
        AddPartitionsToTxnResult::default()
            .with_transactional_id(transaction.transactional_id)
            .with_topic_results(topics)
    });
    let results = all_of(results).await;
    AddPartitionsToTxnResponse::default().with_results_by_transaction(results)
}

async fn add(
    broker: &BrokerShard,
    caller: Caller<'_>,
    transaction: &AddPartitionsToTxnTransaction,
    version: i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    // Brokers have been admitted for all topics.
    let names = transaction.topics.iter().map(|topic| topic.name.as_str());
    let names = names.filter(|_| version < MANY_FROM);
    let denied: BTreeSet<&str> = names
        .filter(|it| caller.check(Operation::Write, Resource::Topic(it)).is_err())
        .map(shown)
        .collect();
    let writable = |topic: &str, number| match denied.contains(shown(topic)) {
        true => Err(ErrorCode::TopicAuthorizationFailed),
        false => writable(broker, topic, number, version),
    };
    let mut partitions = BTreeSet::new();
    let mut is_whole = true;
    for topic in &transaction.topics {
        for number in &topic.partitions {
            match writable(topic.name.0.as_str(), *number) {
                Ok(partition) => drop(partitions.insert(partition)),
                Err(_) => is_whole = false,
            }
        }
    }
    if !is_whole {
        return results(&transaction.topics, |topic, number| {
            let refused = writable(topic, number).err();
            refused.unwrap_or(ErrorCode::OperationNotAttempted)
        });
    }
    let outcome = ask(broker, transaction, version, partitions).await;
    results(&transaction.topics, |topic, number| match &outcome {
        Ok(found) => match existing(broker, topic, number) {
            Some(partition) if found.contains(&partition) => ErrorCode::None,
            _ => ErrorCode::TransactionAbortable,
        },
        Err(code) => fenced_as(*code, version >= FENCED_FROM),
    })
}

/// A partition that clients may write to, or in which another broker's group coordinator writes
/// offsets for them.
fn writable(
    broker: &BrokerShard,
    topic: &str,
    number: i32,
    version: i16,
) -> Result<TopicPartition, ErrorCode> {
    let is_for_offsets = MANY_FROM <= version && topic == Kind::Groups.topic_name();
    if !is_for_offsets && TopicName::new(topic).is_ok_and(|name| name.is_internal()) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    existing(broker, topic, number).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Asks the coordinator, and returns those of the partitions that are in the transaction now.
async fn ask(
    broker: &BrokerShard,
    transaction: &AddPartitionsToTxnTransaction,
    version: i16,
    partitions: BTreeSet<TopicPartition>,
) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
    let id: TransactionalId = transaction.transactional_id.0.as_str().into();
    let producer = producer(transaction.producer_id.0, transaction.producer_epoch);
    let request = if transaction.verify_only {
        Request::Verify { id: id.clone(), producer, partitions: partitions.clone() }
    } else {
        let version = match version {
            ..MANY_FROM => TransactionVersion::Zero,
            MANY_FROM.. => TransactionVersion::Two,
        };
        let partitions = partitions.clone();
        Request::AddPartitions { id: id.clone(), producer, partitions, version }
    };
    match transactions::ask(broker, &id, request).await? {
        TxnResponse::Added => Ok(partitions),
        TxnResponse::Verified(verified) => Ok(verified),
        TxnResponse::Refused(refused) => Err(of_transaction(&refused)),
        other => unreachable!("no answer to this question: {other:?}"),
    }
}

fn results(
    topics: &[AddPartitionsToTxnTopic],
    code: impl Fn(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let of_topic = |topic: &AddPartitionsToTxnTopic| {
        let of_partition = |number: &i32| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*number)
                .with_partition_error_code(code(topic.name.0.as_str(), *number).to_wire())
        };
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(topic.partitions.iter().map(of_partition).collect())
    };
    topics.iter().map(of_topic).collect()
}
