//! ListTransactions (66), versions 0 to 2: the transactional ids of all shards.
//!
//! - The response lists the states in the request's filter that do not exist.
//! - From version 1 on, `duration_filter` selects the transactions that have been open for longer.
//! - From version 2 on, a pattern selects the ids that it matches as a whole. The syntax is that of
//!   RE2/J, and an invalid pattern gets INVALID_REGULAR_EXPRESSION.

use std::collections::BTreeSet;

use kafka_protocol::messages::TransactionalId;
use kafka_protocol::messages::list_transactions_request::ListTransactionsRequest;
use kafka_protocol::messages::list_transactions_response::{
    ListTransactionsResponse, TransactionState,
};

use crate::broker::api::caller::Caller;
use crate::broker::api::text;
use crate::broker::authorization::Resource;
use crate::broker::coordinator_routing::TRANSACTIONS;
use crate::broker::state::BrokerShard;
use crate::coordinator::pattern::{Pattern, PatternError, Subject};
use crate::coordinator::transactions::{Filter, Listed, Request, State, TxnResponse};
use crate::format::acl::Operation;
use crate::units::ProducerId;
use crate::wire::StrBytes;
use crate::wire::error::ErrorCode;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    caller: Caller<'_>,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    broker.served().await;
    let (filter, unknown_states) = parse_filter(&request);
    let make_request = move || Request::List(filter.clone());
    let responses = match TRANSACTIONS.list_all(broker, make_request).await {
        Ok(responses) => responses,
        Err(code) => return ListTransactionsResponse::default().with_error_code(code.to_wire()),
    };

    let transactions = responses.into_iter().flat_map(|response| match response {
        TxnResponse::Listed(transactions) => transactions,
        other => unreachable!("no answer to this question: {other:?}"),
    });
    let visible = transactions.filter(|transaction| {
        caller.may(Operation::Describe, Resource::TransactionalId(&transaction.id))
    });
    let pattern = request.transactional_id_pattern.as_deref().unwrap_or_default();
    match matching(visible.collect(), pattern) {
        Ok(transactions) => ListTransactionsResponse::default()
            .with_unknown_state_filters(unknown_states)
            .with_transaction_states(transactions.iter().map(describe).collect()),
        Err(why) => {
            broker.log_client_fault(|| {
                format!("ListTransactions: the pattern {pattern} is refused: {why}")
            });
            let code = ErrorCode::InvalidRegularExpression;
            ListTransactionsResponse::default().with_error_code(code.to_wire())
        }
    }
}

fn describe(transaction: &Listed) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(TransactionalId(text(&transaction.id)))
        .with_producer_id(transaction.producer_id.0.into())
        .with_transaction_state(text(transaction.state.name()))
}

/// Returns the request's filter, and the names in it that are no state of a transaction.
fn parse_filter(request: &ListTransactionsRequest) -> (Filter, Vec<StrBytes>) {
    let mut states = BTreeSet::new();
    let mut unknown_states = Vec::new();
    for name in &request.state_filters {
        if let Some(state) = State::ALL.into_iter().find(|state| state.name() == name.as_str()) {
            states.insert(state);
        } else {
            unknown_states.push(name.clone());
        }
    }
    let filter = Filter {
        producer_ids: request.producer_id_filters.iter().map(|id| ProducerId(id.0)).collect(),
        states: (!request.state_filters.is_empty()).then_some(states),
        duration_ms: request.duration_filter,
    };
    (filter, unknown_states)
}

/// Keeps the transactions whose id the pattern matches. An empty pattern matches every id.
fn matching(transactions: Vec<Listed>, pattern: &str) -> Result<Vec<Listed>, PatternError> {
    if pattern.is_empty() {
        return Ok(transactions);
    }
    let mut pattern = Pattern::new(pattern, Subject::Text)?;
    let mut matching = Vec::new();
    for transaction in transactions {
        if pattern.matches(&transaction.id)? {
            matching.push(transaction);
        }
    }
    Ok(matching)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_the_whole_id() {
        let matches = |pattern, id: &str| {
            let listed =
                Listed { id: id.into(), producer_id: ProducerId(1), state: State::Ongoing };
            matching(vec![listed], pattern).map(|found| !found.is_empty())
        };
        assert_eq!(matches("a|b", "a"), Ok(true));
        assert_eq!(matches("a|b", "ab"), Ok(false));
        assert_eq!(matches("a.*", "abc"), Ok(true));
        assert_eq!(matches("", "abc"), Ok(true));
        assert_eq!(matches("(", "abc"), Err(PatternError::Syntax("missing closing )")));
        assert_eq!(matches("(a{1000}){1000}", "a"), Err(PatternError::TooLarge));
    }

    #[test]
    fn states_that_nobody_knows_are_named() {
        let request = ListTransactionsRequest::default()
            .with_state_filters(vec![text("Ongoing"), text("Lost")]);
        let (filter, unknown) = parse_filter(&request);
        assert_eq!(filter.states, Some([State::Ongoing].into()));
        assert_eq!(unknown, [text("Lost")]);
        let (filter, _) = parse_filter(&ListTransactionsRequest::default());
        assert_eq!(filter.states, None);
    }
}
