//! DescribeTransactions (65), version 0: the state of transactional ids. An id that is named again
//! is described once.

use kafka_protocol::messages::TransactionalId;
use kafka_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use kafka_protocol::messages::describe_transactions_response::{
    DescribeTransactionsResponse, TopicData, TransactionState,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::{text, topic_name, without_duplicates};
use crate::broker::authorization::Resource;
use crate::broker::metadata::errors::of_transaction;
use crate::broker::state::BrokerShard;
use crate::broker::transactions;
use crate::coordinator::transactions::{Request, Transaction, TxnResponse};
use crate::format::acl::Operation;
use crate::wire::error::ErrorCode;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    broker.served().await;
    let mut states = Vec::new();
    for id in without_duplicates(request.transactional_ids) {
        let mut state = match look_up(broker, caller, &id).await {
            Ok(transaction) => describe(&transaction),
            Err(code) => TransactionState::default().with_error_code(code.to_wire()),
        };
        state.topics.retain(|data| caller.may(Operation::Describe, Resource::Topic(&data.topic)));
        states.push(state.with_transactional_id(id));
    }
    DescribeTransactionsResponse::default().with_transaction_states(states)
}

async fn look_up(
    broker: &BrokerShard,
    caller: Caller<'_>,
    id: &TransactionalId,
) -> Result<Box<Transaction>, ErrorCode> {
    let id = id.0.as_str();
    caller.check(Operation::Describe, Resource::TransactionalId(id))?;
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    match transactions::ask(broker, id, Request::Describe(id.into())).await? {
        TxnResponse::Described(transaction) => Ok(transaction),
        TxnResponse::Refused(refused) => Err(of_transaction(&refused)),
        other => unreachable!("no answer to this question: {other:?}"),
    }
}

fn describe(transaction: &Transaction) -> TransactionState {
    let mut topics: Vec<TopicData> = Vec::new();
    for partition in &transaction.partitions {
        let name = topic_name(&partition.topic);
        let number = i32::try_from(partition.partition.0).expect("partitions have 31 bits");
        match topics.last_mut() {
            Some(last) if last.topic == name => last.partitions.push(number),
            _ => topics.push(TopicData::default().with_topic(name).with_partitions(vec![number])),
        }
    }
    TransactionState::default()
        .with_producer_id(transaction.producer_id.0.into())
        .with_producer_epoch(transaction.epoch.0)
        .with_transaction_state(text(transaction.state.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started.0)
        .with_topics(topics)
}
