//! InitProducerId (22), versions 0 to 5.
//!
//! - Without a transactional id, every call gives a new producer id with epoch 0. The id and epoch
//!   that a client may send from version 3 on are then ignored. Sending only one of the two gets
//!   INVALID_REQUEST.
//! - With a transactional id, its coordinator says which producer id and epoch own it from now on.
//!   An open transaction is aborted first, and the client gets CONCURRENT_TRANSACTIONS meanwhile.
//! - A fenced producer gets PRODUCER_FENCED from version 4 on, and INVALID_PRODUCER_EPOCH before.
//! - Ids come from blocks that the controller has written to the metadata log before anybody uses
//!   them, so that none is ever given twice.

use kafka_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use kafka_protocol::messages::init_producer_id_response::InitProducerIdResponse;

use crate::broker::api::transactions::{log_refusal, refusal, translate_fenced};
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::broker::transactions;
use crate::coordinator::transactions::{Init, Producer, Request, TxnResponse};
use crate::units::{ProducerEpoch, ProducerId};
use crate::wire::error::ErrorCode;

/// First version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: InitProducerIdRequest,
    version: i16,
) -> InitProducerIdResponse {
    broker.served().await;
    match assign_producer(broker, &request).await {
        Ok(Producer { id, epoch }) => InitProducerIdResponse::default()
            .with_producer_id(id.0.into())
            .with_producer_epoch(epoch.0),
        Err(refusal) => {
            log_refusal(broker, refusal.code, || format!("InitProducerId: {refusal}"));
            let code = translate_fenced(refusal.code, version >= FENCED_FROM);
            InitProducerIdResponse::default()
                .with_error_code(code.to_wire())
                .with_producer_id((-1).into())
                .with_producer_epoch(-1)
        }
    }
}

async fn assign_producer(
    broker: &BrokerShard,
    request: &InitProducerIdRequest,
) -> Result<Producer, Refusal> {
    let expected = previous_producer(request)?;
    let Some(id) = &request.transactional_id else {
        let id = broker.new_producer_id().await?;
        return Ok(Producer { id, epoch: ProducerEpoch(0) });
    };

    let init =
        Init { id: id.as_str().into(), timeout_ms: request.transaction_timeout_ms, expected };
    let make_request = |fresh_id| Request::Init { request: init.clone(), fresh: fresh_id };
    match transactions::ask_with_producer_id(broker, id.as_str(), make_request).await? {
        TxnResponse::Producer(producer) => Ok(producer),
        TxnResponse::Refused(refused) => Err(refusal(&refused)),
        other => unreachable!("no answer to this question: {other:?}"),
    }
}

/// The producer id and epoch that the client has used so far, if it has sent them.
fn previous_producer(request: &InitProducerIdRequest) -> Result<Option<Producer>, Refusal> {
    let id = request.producer_id.0;
    let epoch = request.producer_epoch;
    match (id, epoch) {
        (-1, -1) => Ok(None),
        (-1, _) | (_, -1) => {
            let message = "a producer names both its id and its epoch, or neither";
            Err(Refusal::new(ErrorCode::InvalidRequest, message))
        }
        _ => Ok(Some(Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_and_epoch_come_together() {
        let named = |id: i64, epoch| {
            let request = InitProducerIdRequest::default()
                .with_transactional_id(None)
                .with_producer_id(id.into())
                .with_producer_epoch(epoch);
            previous_producer(&request).map_err(|refusal| refusal.code)
        };
        assert_eq!(named(-1, -1), Ok(None));
        assert_eq!(named(-1, 0), Err(ErrorCode::InvalidRequest));
        assert_eq!(named(7, -1), Err(ErrorCode::InvalidRequest));
        let producer = Producer { id: ProducerId(7), epoch: ProducerEpoch(3) };
        assert_eq!(named(7, 3), Ok(Some(producer)));
    }
}
