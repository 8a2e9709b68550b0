//! AddOffsetsToTxn (25), versions 0 to 4: announces that a transaction will commit offsets of a
//! group, which adds the group's partition of `__consumer_offsets` to the transaction. Clients with
//! transaction version 2 don't send this request, because TxnOffsetCommit adds the partition.
//!
//! A fenced producer gets PRODUCER_FENCED from version 2 on, and INVALID_PRODUCER_EPOCH before.

use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use kafka_protocol::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;

use crate::broker::api::transactions::{producer, translate_fenced};
use crate::broker::cluster::automatic_topics;
use crate::broker::coordinator_routing::{ensure_internal_topic, internal_topic};
use crate::broker::coordinators::Kind;
use crate::broker::metadata::errors::of_transaction;
use crate::broker::metadata::image::Topic;
use crate::broker::state::BrokerShard;
use crate::broker::transactions;
use crate::coordinator::partition_for;
use crate::coordinator::transactions::{
    Request, TopicPartition, TransactionVersion, TransactionalId, TxnResponse,
};
use crate::wire::error::ErrorCode;

/// First version whose clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

/// Answers a request.
pub async fn respond(
    broker: &Rc<BrokerShard>,
    request: AddOffsetsToTxnRequest,
    version: i16,
) -> AddOffsetsToTxnResponse {
    broker.served().await;
    let code = match add_offsets_partition(broker, &request).await {
        Ok(()) => ErrorCode::None,
        Err(code) => translate_fenced(code, version >= FENCED_FROM),
    };
    AddOffsetsToTxnResponse::default().with_error_code(code.to_wire())
}

async fn add_offsets_partition(
    broker: &Rc<BrokerShard>,
    request: &AddOffsetsToTxnRequest,
) -> Result<(), ErrorCode> {
    let topic = offsets_topic(broker).await?;
    let partition = partition_for(request.group_id.0.as_str(), topic.partition_count());
    let partition = TopicPartition { topic: topic.name.clone(), partition };

    let id: TransactionalId = request.transactional_id.0.as_str().into();
    let addition = Request::AddPartitions {
        id: id.clone(),
        producer: producer(request.producer_id.0, request.producer_epoch),
        partitions: [partition].into(),
        version: TransactionVersion::Zero,
    };
    match transactions::ask(broker, &id, addition).await? {
        TxnResponse::Added => Ok(()),
        TxnResponse::Refused(refused) => Err(of_transaction(&refused)),
        other => unreachable!("no answer to this question: {other:?}"),
    }
}

/// Returns `__consumer_offsets`, and creates it if no group has committed anything yet. In a
/// cluster the creation is not awaited, so the client has to ask again.
async fn offsets_topic(broker: &Rc<BrokerShard>) -> Result<Arc<Topic>, ErrorCode> {
    if broker.shared.cluster.is_none() {
        return ensure_internal_topic(broker, Kind::Groups).await.map_err(|refusal| refusal.code);
    }
    let Some(topic) = internal_topic(broker, Kind::Groups) else {
        automatic_topics::create_internal(broker, Kind::Groups);
        return Err(ErrorCode::CoordinatorNotAvailable);
    };
    Ok(topic)
}
