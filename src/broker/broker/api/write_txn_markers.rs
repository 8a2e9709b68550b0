//! WriteTxnMarkers (27), versions 1 and 2: ends of transactions from a
//! coordinator elsewhere, or from an operator who ends a hanging one (by `kafka-transactions`).
//!
//! - A partition that isn't there is UNKNOWN_TOPIC_OR_PARTITION, as in Kafka.
//! - Markers are written as with acks=all, and only to partitions that this broker leads.
//! - From version 2 on a marker says which transaction version it is of: with version 2 it has to
//!   raise the producer's epoch.

use std::rc::Rc;

use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};

use crate::broker::api::groups::all_of;
use crate::broker::api::transactions::named;
use crate::broker::state::BrokerShard;
use crate::broker::transactions::local;
use crate::log::producers::Marker;
use crate::wire::error::ErrorCode;
use crate::wire::txn_markers::{TxnMarker, WriteTxnMarkersRequest};

/// Level of `transaction.version` from which markers raise the epoch.
const RAISES_FROM: i8 = 2;

/// Answers a request.
pub async fn respond(
    broker: &Rc<BrokerShard>,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    broker.served().await;
    let results = all_of(request.markers.iter().map(|marker| write(broker, marker))).await;
    WriteTxnMarkersResponse::default().with_markers(results)
}

async fn write(broker: &Rc<BrokerShard>, sent: &TxnMarker) -> WritableTxnMarkerResult {
    let marker = Marker {
        producer_id: sent.producer_id,
        epoch: sent.producer_epoch,
        raises_epoch: RAISES_FROM <= sent.transaction_version,
        coordinator_epoch: sent.coordinator_epoch.0,
        commits: sent.commits,
    };
    let names = sent.topics.iter().flat_map(|(topic, numbers)| {
        numbers.iter().filter_map(|number| named(topic.as_str(), *number))
    });
    let marked = local::write_marker(broker, marker, names.collect()).await;
    let mut outcomes = marked.into_iter().map(|(_, it)| it);
    let mut topics = Vec::with_capacity(sent.topics.len());
    for (topic, numbers) in &sent.topics {
        let mut partitions = Vec::with_capacity(numbers.len());
        for number in numbers {
            let outcome = named(topic.as_str(), *number).and_then(|_| outcomes.next());
            let code = match outcome {
                Some(Ok(())) => ErrorCode::None,
                None => ErrorCode::UnknownTopicOrPartition,
                Some(Err(code)) => code,
            };
            let result = WritableTxnMarkerPartitionResult::default()
                .with_partition_index(*number)
                .with_error_code(code.to_wire());
            partitions.push(result);
        }
        let name = kafka_protocol::messages::TopicName(topic.clone());
        let result = WritableTxnMarkerTopicResult::default().with_name(name);
        topics.push(result.with_partitions(partitions));
    }
    WritableTxnMarkerResult::default()
        .with_producer_id(sent.producer_id.0.into())
        .with_topics(topics)
}
