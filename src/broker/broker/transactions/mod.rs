//! The transaction service: passes requests to the coordinators, and carries out what they decide.
//! That is writing markers, and aborting a transaction that has timed out.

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

/// Operators know this service under the logger of the coordinators.
const LOGGER: &str = "uringlog::broker::coordinators::transactions";

/// Puts a request to the coordinator of an id, which has to be on this broker.
///
/// # Errors
/// INVALID_REQUEST for no id (Kafka's `TransactionCoordinator`); as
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

/// Puts a request to the coordinator of an id on behalf of a partition.
///
/// # Errors
/// As [`ask`]; COORDINATOR_NOT_AVAILABLE while there is no `__transaction_state`.
pub async fn ask_for_partition(
    broker: &BrokerShard,
    id: &TransactionalId,
    request: Request,
) -> Result<TxnResponse, ErrorCode> {
    internal_topic(broker, Kind::Transactions).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    ask(broker, id, request).await
}

/// Puts a request to the coordinator of an id that may take a new producer id.
///
/// # Errors
/// As [`ask`], and when no producer id can be had.
pub async fn ask_with_producer_id(
    broker: &BrokerShard,
    id: &str,
    request: impl Fn(Option<ProducerId>) -> Request,
) -> Result<TxnResponse, Refusal> {
    let refused = |code: ErrorCode| Refusal::new(code, code.name());
    let mut fresh = None;
    loop {
        match ask(broker, id, request(fresh)).await.map_err(refused)? {
            TxnResponse::NeedsProducerId => fresh = Some(broker.new_producer_id().await?),
            response => return Ok(response),
        }
    }
}

/// Starts what the coordinator of this partition has decided.
pub fn on_effect(broker: &Rc<BrokerShard>, partition: PartitionId, effect: Effect) {
    match effect {
        Effect::Markers(due) => markers::start(broker, partition, due),
        Effect::NeedsProducerId(id) => {
            runtime::spawn(time_out(broker.clone(), partition, id));
        }
    }
}

/// Aborts a transaction that is open for too long and takes a new producer id. If that can't be
/// had the next look comes back to it.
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
