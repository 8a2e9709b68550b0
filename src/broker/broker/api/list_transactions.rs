//! ListTransactions (66), versions 0 to 2: the transactional ids of all shards.
//!
//! - States that nobody knows are named in the response.
//! - Only transactions that have been open for longer than `duration_filter` (version 1 on).
//! - Only ids that a pattern matches as a whole (version 2 on); a pattern that is none is
//!   INVALID_REGULAR_EXPRESSION. The syntax is RE2/J's.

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
    let (filter, unknown) = filter(&request);
    let ask = move || Request::List(filter.clone());
    let responses = match TRANSACTIONS.list_all(broker, ask).await {
        Ok(responses) => responses,
        Err(code) => return ListTransactionsResponse::default().with_error_code(code.to_wire()),
    };
    let listed = responses.into_iter().flat_map(|response| match response {
        TxnResponse::Listed(listed) => listed,
        other => unreachable!("no answer to this question: {other:?}"),
    });
    let listed =
        listed.filter(|it| caller.may(Operation::Describe, Resource::TransactionalId(&it.id)));
    let pattern = request.transactional_id_pattern.as_deref().unwrap_or_default();
    match matching(listed.collect(), pattern) {
        Ok(listed) => ListTransactionsResponse::default()
            .with_unknown_state_filters(unknown)
            .with_transaction_states(listed.iter().map(state).collect()),
        Err(why) => {
            broker.log_client_fault(|| {
                format!("ListTransactions: the pattern {pattern} is refused: {why}")
            });
            let code = ErrorCode::InvalidRegularExpression;
            ListTransactionsResponse::default().with_error_code(code.to_wire())
        }
    }
}

fn state(it: &Listed) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(TransactionalId(text(&it.id)))
        .with_producer_id(it.producer_id.0.into())
        .with_transaction_state(text(it.state.name()))
}

fn filter(request: &ListTransactionsRequest) -> (Filter, Vec<StrBytes>) {
    let mut states = BTreeSet::new();
    let mut unknown = Vec::new();
    for name in &request.state_filters {
        match State::ALL.into_iter().find(|state| state.name() == name.as_str()) {
            Some(state) => drop(states.insert(state)),
            None => unknown.push(name.clone()),
        }
    }
    let filter = Filter {
        producer_ids: request.producer_id_filters.iter().map(|id| ProducerId(id.0)).collect(),
        states: (!request.state_filters.is_empty()).then_some(states),
        duration_ms: request.duration_filter,
    };
    (filter, unknown)
}

/// An empty pattern leaves no id out.
fn matching(listed: Vec<Listed>, pattern: &str) -> Result<Vec<Listed>, PatternError> {
    if pattern.is_empty() {
        return Ok(listed);
    }
    let mut pattern = Pattern::new(pattern, Subject::Text)?;
    let mut matching = Vec::new();
    for transaction in listed {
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
        let (found, unknown) = filter(&request);
        assert_eq!(found.states, Some([State::Ongoing].into()));
        assert_eq!(unknown, [text("Lost")]);
        let (found, _) = filter(&ListTransactionsRequest::default());
        assert_eq!(found.states, None);
    }
}
