//! A partition's part of the response, for each outcome of an append.

use super::advice;
use crate::broker::metadata::errors;
use crate::broker::state::BrokerShard;
use crate::log::{AppendError, Appended};
use crate::shard::Partition;
use crate::wire::error::ErrorCode;
use crate::wire::produce::{PartitionResponse, RecordError};

pub fn timed_out(index: i32) -> PartitionResponse {
    PartitionResponse::refused(index, ErrorCode::RequestTimedOut)
}

pub fn accepted(index: i32, appended: &Appended) -> PartitionResponse {
    PartitionResponse {
        index,
        error: ErrorCode::None,
        base_offset: appended.base_offset.to_wire(),
        log_append_time: appended.log_append_time.0,
        log_start: appended.log_start.to_wire(),
        record_errors: Vec::new(),
        message: None,
        leader: None,
    }
}

pub fn failed(broker: &BrokerShard, index: i32, error: &AppendError) -> PartitionResponse {
    let record_errors = error.record_errors().iter().map(|record| RecordError {
        batch_index: i32::try_from(record.batch_index).unwrap_or(i32::MAX),
        message: Some(record.message.clone()),
    });
    PartitionResponse {
        record_errors: record_errors.collect(),
        message: (!error.is_not_leader()).then(|| advice::message(broker, error)),
        ..PartitionResponse::refused(index, errors::of_append(error))
    }
}

/// Adds the log start offset to a refusal, as Kafka does. The exceptions are the errors that Kafka
/// finds before it looks into the batch, and faults of the log itself.
pub fn with_log_start(partition: &Partition, response: PartitionResponse) -> PartitionResponse {
    let omits_log_start = matches!(
        response.error,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::CorruptMessage
            | ErrorCode::KafkaStorageError
    );
    if omits_log_start {
        return response;
    }
    PartitionResponse { log_start: partition.cursors().log_start.to_wire(), ..response }
}

/// The response to a batch that the memory budget or a hold has no room for. Producers retry after
/// this error, and retention or a commit may make room meanwhile.
pub fn lacks_room(index: i32, message: &str) -> PartitionResponse {
    PartitionResponse {
        message: Some(message.to_owned()),
        ..PartitionResponse::refused(index, ErrorCode::KafkaStorageError)
    }
}
