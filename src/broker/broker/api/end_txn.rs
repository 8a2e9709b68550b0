//! EndTxn (26), versions 0 to 5: commits or aborts a transaction.
//!
//! - The response leaves when the decision is durable. The markers are written afterwards.
//! - Version 5 speaks transaction version 2: the end of each transaction raises the producer's
//!   epoch, and the response has the id and epoch that the producer must use next.
//! - A fenced producer gets PRODUCER_FENCED from version 2 on, and INVALID_PRODUCER_EPOCH before.

use kafka_protocol::messages::end_txn_request::EndTxnRequest;
use kafka_protocol::messages::end_txn_response::EndTxnResponse;

use crate::broker::api::transactions::{log_refusal, producer, refusal, translate_fenced};
use crate::broker::metadata::errors::Refusal;
use crate::broker::state::BrokerShard;
use crate::broker::transactions;
use crate::coordinator::transactions::{End, Producer, Request, TransactionVersion, TxnResponse};

/// First version that speaks transaction version 2.
const RAISES_FROM: i16 = 5;

/// First version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

/// Answers a request.
pub async fn respond(broker: &BrokerShard, request: EndTxnRequest, version: i16) -> EndTxnResponse {
    broker.served().await;
    match end_transaction(broker, &request, version).await {
        Ok(Producer { id, epoch }) => {
            EndTxnResponse::default().with_producer_id(id.0.into()).with_producer_epoch(epoch.0)
        }
        Err(refusal) => {
            let id = request.transactional_id.0.as_str();
            log_refusal(broker, refusal.code, || format!("EndTxn for {id:?}: {refusal}"));
            let code = translate_fenced(refusal.code, version >= FENCED_FROM);
            EndTxnResponse::default().with_error_code(code.to_wire())
        }
    }
}

async fn end_transaction(
    broker: &BrokerShard,
    request: &EndTxnRequest,
    version: i16,
) -> Result<Producer, Refusal> {
    let id = request.transactional_id.0.as_str();
    let end = End {
        id: id.into(),
        producer: producer(request.producer_id.0, request.producer_epoch),
        commits: request.committed,
        version: match version {
            ..RAISES_FROM => TransactionVersion::Zero,
            RAISES_FROM.. => TransactionVersion::Two,
        },
    };
    let make_request = |fresh_id| Request::End { request: end.clone(), fresh: fresh_id };
    match transactions::ask_with_producer_id(broker, id, make_request).await? {
        TxnResponse::Producer(producer) => Ok(producer),
        TxnResponse::Refused(refused) => Err(refusal(&refused)),
        other => unreachable!("no answer to this question: {other:?}"),
    }
}
