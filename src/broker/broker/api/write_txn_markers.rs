//! WriteTxnMarkers (27), versions 1 and 2: writes the markers that end transactions. The request
//! comes from a coordinator on another broker, or from an operator who ends a hanging transaction
//! with `kafka-transactions`.
//!
//! - A partition that does not exist gets UNKNOWN_TOPIC_OR_PARTITION, as in Kafka.
//! - Markers are written as with acks=all, and only to partitions that this broker leads.
//! - From version 2 on, a marker names its transaction version. A marker of transaction version 2
//!   has to raise the producer's epoch.

use std::rc::Rc;

use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};

use crate::broker::api::groups::join_in_order;
use crate::broker::api::transactions::parse_partition;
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
    let results = join_in_order(request.markers.iter().map(|marker| write(broker, marker))).await;
    WriteTxnMarkersResponse::default().with_markers(results)
}

async fn write(broker: &Rc<BrokerShard>, request: &TxnMarker) -> WritableTxnMarkerResult {
    let marker = Marker {
        producer_id: request.producer_id,
        epoch: request.producer_epoch,
        raises_epoch: RAISES_FROM <= request.transaction_version,
        coordinator_epoch: request.coordinator_epoch.0,
        commits: request.commits,
    };
    let names = request.topics.iter().flat_map(|(topic, numbers)| {
        numbers.iter().filter_map(|number| parse_partition(topic.as_str(), *number))
    });
    let written = local::write_marker(broker, marker, names.collect()).await;

    // There is one outcome for each partition with a legal name.
    let mut outcomes = written.into_iter().map(|(_, outcome)| outcome);
    let mut topics = Vec::with_capacity(request.topics.len());
    for (topic, numbers) in &request.topics {
        let mut partitions = Vec::with_capacity(numbers.len());
        for number in numbers {
            let has_legal_name = parse_partition(topic.as_str(), *number).is_some();
            let outcome = if has_legal_name { outcomes.next() } else { None };
            let code = match outcome {
                Some(Ok(())) => ErrorCode::None,
                Some(Err(code)) => code,
                None => ErrorCode::UnknownTopicOrPartition,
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
        .with_producer_id(request.producer_id.0.into())
        .with_topics(topics)
}
