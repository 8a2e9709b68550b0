//! The transaction service passes requests to the coordinators, and carries out their decisions: it
//! writes markers, and aborts transactions that have timed out.

pub mod local;

pub mod remote;

mod markers;

use std::rc::Rc;

use crate::broker::coordinator_routing::{TRANSACTIONS, internal_topic};
use crate::broker::coordinators::Kind;
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::coordinator::transactions::{Effect, Request, TransactionalId, TxnResponse};
use crate::logger;
use crate::shard::runtime;
use crate::units::{PartitionId, ProducerId};
use crate::wire::error::ErrorCode;

/// This service logs under the name of the coordinators, by which operators know it.
const LOGGER: &str = "uringlog::broker::coordinators::transactions";

/// Sends a request to the coordinator of a transactional id, which has to be on this broker.
///
/// # Errors
/// INVALID_REQUEST for an empty id, as in Kafka's `TransactionCoordinator`, and the errors of
/// [`Router::ask`](crate::broker::coordinator_routing::Router::ask).
pub async fn ask(
    broker: &BrokerShard,
    id: &str,
    request: Request,
) -> Result<TxnResponse, ErrorCode> {
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    TRANSACTIONS.ask(broker, id, request).await
}

/// Sends a request to the coordinator of a transactional id on behalf of a partition.
///
/// # Errors
/// The errors of [`ask`], and COORDINATOR_NOT_AVAILABLE while there is no `__transaction_state`.
pub async fn ask_for_partition(
    broker: &BrokerShard,
    id: &TransactionalId,
    request: Request,
) -> Result<TxnResponse, ErrorCode> {
    if internal_topic(broker, Kind::Transactions).is_none() {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    ask(broker, id, request).await
}

/// Sends a request for which the coordinator may need a new producer id. The request is first sent
/// without one, and is repeated with one if the coordinator asks for it.
///
/// # Errors
/// The errors of [`ask`] and of [`BrokerShard::new_producer_id`].
pub async fn ask_with_producer_id(
    broker: &BrokerShard,
    id: &str,
    request: impl Fn(Option<ProducerId>) -> Request,
) -> Result<TxnResponse, Refusal> {
    let to_refusal = |code: ErrorCode| Refusal::new(code, code.name());
    let mut new_producer_id = None;
    loop {
        match ask(broker, id, request(new_producer_id)).await.map_err(to_refusal)? {
            TxnResponse::NeedsProducerId => new_producer_id = Some(broker.new_producer_id().await?),
            response => return Ok(response),
        }
    }
}

/// Starts to carry out a decision of this partition's coordinator.
pub fn on_effect(broker: &Rc<BrokerShard>, partition: PartitionId, effect: Effect) {
    match effect {
        Effect::Markers(due) => markers::start(broker, partition, due),
        Effect::NeedsProducerId(id) => {
            runtime::spawn(time_out(broker.clone(), partition, id));
        }
    }
}

/// Aborts a transaction that has been open for too long, where the abort needs a new producer id.
/// If no id is available, the coordinator's next check for timeouts tries again.
async fn time_out(broker: Rc<BrokerShard>, partition: PartitionId, id: TransactionalId) {
    match broker.new_producer_id().await {
        Ok(fresh) => {
            let request = Request::TimeOut { id, fresh };
            let _ = broker.coordinators.transactions.ask_partition(partition, request).await;
        }
        Err(refusal) => {
            logger::warn!(target: LOGGER, "transaction {id:?} can't be timed out: {refusal}");
        }
    }
}
