//! AddPartitionsToTxn (24), versions 0 to 5.
//!
//! - Clients send versions 0 to 3, which name one transaction. Brokers send versions 4 and 5, which
//!   name many. A broker either adds partitions (transaction version 2) or only verifies that they
//!   have been added (`verify_only`).
//! - If one partition does not exist, or belongs to an internal topic (TOPIC_AUTHORIZATION_FAILED),
//!   none is added. The other partitions then get OPERATION_NOT_ATTEMPTED.
//! - A fenced producer gets PRODUCER_FENCED from version 2 on, and INVALID_PRODUCER_EPOCH before.

use std::collections::BTreeSet;

use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::groups::join_in_order;
use crate::broker::api::transactions::{existing_partition, producer, translate_fenced};
use crate::broker::api::truncated_name;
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
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        let results = add(broker, caller, &transaction, version).await;
        return AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results);
    }

    let results = request.transactions.into_iter().map(|transaction| async move {
        let topics = add(broker, caller, &transaction, version).await;
        AddPartitionsToTxnResult::default()
            .with_transactional_id(transaction.transactional_id)
            .with_topic_results(topics)
    });
    let results = join_in_order(results).await;
    AddPartitionsToTxnResponse::default().with_results_by_transaction(results)
}

async fn add(
    broker: &BrokerShard,
    caller: Caller<'_>,
    transaction: &AddPartitionsToTxnTransaction,
    version: i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    // A broker's request has already been authorized for all topics, by `admission`.
    let mut denied_topics = BTreeSet::new();
    if version < MANY_FROM {
        for topic in &transaction.topics {
            let name = topic.name.as_str();
            if caller.check(Operation::Write, Resource::Topic(name)).is_err() {
                denied_topics.insert(truncated_name(name));
            }
        }
    }
    let check_partition = |topic: &str, number| {
        if denied_topics.contains(truncated_name(topic)) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        writable_partition(broker, topic, number, version)
    };

    let mut partitions = BTreeSet::new();
    let mut has_refusal = false;
    for topic in &transaction.topics {
        for number in &topic.partitions {
            if let Ok(partition) = check_partition(topic.name.0.as_str(), *number) {
                partitions.insert(partition);
            } else {
                has_refusal = true;
            }
        }
    }
    if has_refusal {
        return results(&transaction.topics, |topic, number| {
            match check_partition(topic, number) {
                Ok(_) => ErrorCode::OperationNotAttempted,
                Err(code) => code,
            }
        });
    }

    let outcome = ask_coordinator(broker, transaction, version, partitions).await;
    results(&transaction.topics, |topic, number| match &outcome {
        Ok(in_transaction) => match existing_partition(broker, topic, number) {
            Some(partition) if in_transaction.contains(&partition) => ErrorCode::None,
            _ => ErrorCode::TransactionAbortable,
        },
        Err(code) => translate_fenced(*code, version >= FENCED_FROM),
    })
}

/// Looks up a partition that a transaction may write to. Among the internal topics, only
/// `__consumer_offsets` qualifies, and only when another broker's group coordinator asks.
fn writable_partition(
    broker: &BrokerShard,
    topic: &str,
    number: i32,
    version: i16,
) -> Result<TopicPartition, ErrorCode> {
    let is_for_offsets = MANY_FROM <= version && topic == Kind::Groups.topic_name();
    if !is_for_offsets && TopicName::new(topic).is_ok_and(|name| name.is_internal()) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    existing_partition(broker, topic, number).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Asks the coordinator, and returns those of the partitions that are in the transaction now.
async fn ask_coordinator(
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

/// Builds the results of a response, with the error that `error_of` returns for each partition.
fn results(
    topics: &[AddPartitionsToTxnTopic],
    error_of: impl Fn(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let topic_result = |topic: &AddPartitionsToTxnTopic| {
        let partitions = topic.partitions.iter().map(|&number| {
            let code = error_of(topic.name.0.as_str(), number);
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(number)
                .with_partition_error_code(code.to_wire())
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(partitions.collect())
    };
    topics.iter().map(topic_result).collect()
}
