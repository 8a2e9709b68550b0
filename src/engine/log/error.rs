//! The errors of an append. Each variant corresponds to one Kafka error code, so the broker maps
//! them with a plain list.
//!
//! Producers print the messages unchanged, so a message names the problem, the limit and the
//! remedy.

use std::fmt;

use crate::format::batch::BatchError;
use crate::units::{ByteCount, ProducerEpoch, ProducerId, Sequence};

/// The most refused records that are listed for one batch. Further records are only counted. Kafka
/// lists all of them, so its response may be larger than the request.
pub const RECORD_ERRORS_MAX: usize = 100;

/// The reason in [`AppendError::not_leader`].
const NOT_LEADER: &str = "this broker does not lead the partition";

/// One refused record of a batch (`record_errors` of the Produce response).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordError {
    /// The record's index in the batch, counted from 0.
    pub batch_index: u32,
    /// The problem with the record, and the remedy.
    pub message: String,
}

/// The refused records of a batch, at most [`RECORD_ERRORS_MAX`] of them listed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecordErrors {
    listed: Vec<RecordError>,
    count: u64,
}

impl RecordErrors {
    /// Counts one more refused record. `message` is called only if the record will be listed.
    pub fn add(&mut self, batch_index: u32, message: impl FnOnce() -> String) {
        self.count += 1;
        if self.listed.len() < RECORD_ERRORS_MAX {
            self.listed.push(RecordError { batch_index, message: message() });
        }
    }

    /// The first refused records, up to [`RECORD_ERRORS_MAX`].
    pub fn listed(&self) -> &[RecordError] {
        &self.listed
    }

    /// The number of refused records, including those that are not listed.
    pub fn count(&self) -> u64 {
        self.count
    }
}

impl fmt::Display for RecordErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of the batch's records", self.count)?;
        match self.listed.first() {
            Some(first) => write!(f, ", first at index {}: {}", first.batch_index, first.message),
            None => Ok(()),
        }
    }
}

/// The reason why a batch was not appended. The log has taken none of the batch's records.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AppendError {
    /// CORRUPT_MESSAGE (2): the bytes differ from the batch that the producer built. The producer
    /// may retry.
    #[error("the batch is damaged: {0}; send it again")]
    CorruptMessage(BatchError),
    /// MESSAGE_TOO_LARGE (10): the batch exceeds `max.message.bytes`.
    #[error(
        "the batch has {size} bytes, max.message.bytes of the topic allows {limit}; send smaller \
         batches (batch.size, max.request.size) or raise the limit"
    )]
    MessageTooLarge {
        /// The size of the whole batch, as received or after conversion to `compression.type`.
        size: ByteCount,
        /// `max.message.bytes`.
        limit: ByteCount,
    },
    /// MESSAGE_TOO_LARGE (10): the decompressed records exceed their limit. This code makes a Java
    /// producer split the batch and send the halves, which helps unless the batch is a
    /// decompression bomb. Kafka decompresses without a limit.
    #[error(
        "the batch of {size} bytes has records of more than {limit} bytes when decompressed, the \
         limit (uringlog.decompressed.bytes.max); send smaller batches (batch.size)"
    )]
    DecompressedTooLarge {
        /// The size of the whole batch, as received.
        size: ByteCount,
        /// `decompressed_bytes_max` of [`LogConfig`](super::config::LogConfig).
        limit: ByteCount,
    },
    /// RECORD_LIST_TOO_LARGE (18): the batch is larger than a segment.
    #[error(
        "the batch has {size} bytes, a segment of the topic holds {limit} (segment.bytes); send \
         smaller batches or raise segment.bytes"
    )]
    RecordListTooLarge {
        /// The size of the whole batch.
        size: ByteCount,
        /// `segment.bytes`.
        limit: ByteCount,
    },
    /// INVALID_TIMESTAMP (32): at least one record's timestamp isn't allowed.
    #[error("invalid timestamp: {0}")]
    InvalidTimestamp(RecordErrors),
    /// POLICY_VIOLATION (44): the partition cannot keep state for one more producer.
    #[error(
        "the partition or its shard already remembers {limit} idempotent producers, the limit, and \
         none is idle; use fewer producers, or accept that a retry may store records twice: switch \
         idempotence off, or lower producer.id.expiration.ms to less than ten minutes"
    )]
    TooManyProducers {
        /// `PRODUCERS_MAX`, or the limit that the shard's share
        /// of memory sets.
        limit: usize,
    },
    /// OUT_OF_ORDER_SEQUENCE_NUMBER (45): an earlier batch of the producer is missing, or this
    /// batch is a duplicate that is too old to be recognised.
    #[error(
        "producer {producer_id} with epoch {epoch} sent sequence {found}, {expected} is due; \
         an earlier batch has to be sent again first, or this one was appended too long ago"
    )]
    OutOfOrderSequence {
        /// The producer.
        producer_id: ProducerId,
        /// The batch's epoch.
        epoch: ProducerEpoch,
        /// The sequence number that would have been accepted.
        expected: Sequence,
        /// The batch's sequence number.
        found: Sequence,
    },
    /// INVALID_PRODUCER_EPOCH (47): the producer was replaced.
    #[error(
        "producer {producer_id} sent epoch {found}, but has already written with {current}; \
         another instance took its place, or it must ask for a new epoch (InitProducerId)"
    )]
    InvalidProducerEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// The producer's newest epoch that the partition has seen.
        current: ProducerEpoch,
        /// The batch's epoch.
        found: ProducerEpoch,
    },
    /// INVALID_TXN_STATE (48): the batch does not fit the state of the producer's transaction.
    #[error("producer {producer_id}: {message}")]
    InvalidTxnState {
        /// The producer.
        producer_id: ProducerId,
        /// The rule that was broken, and the remedy.
        message: &'static str,
    },
    /// TRANSACTION_COORDINATOR_FENCED (52): a newer coordinator has already written a marker.
    #[error(
        "a marker of coordinator epoch {found} for producer {producer_id}, but one of epoch \
         {current} was written already"
    )]
    CoordinatorFenced {
        /// The producer.
        producer_id: ProducerId,
        /// The newest coordinator epoch that the partition has seen.
        current: i32,
        /// The marker's coordinator epoch.
        found: i32,
    },
    /// KAFKA_STORAGE_ERROR (56): the partition takes no more appends until it has been recovered.
    #[error("the partition is offline: {reason}; it is recovered at the next start")]
    Offline {
        /// The failure that took the partition offline.
        reason: String,
    },
    /// KAFKA_STORAGE_ERROR (56): the partition serves reads, but has no room for writes.
    #[error(
        "no space left for the partition: {reason}; add space, or give up records: delete a topic, \
         or trim one to its end. A lower retention or a smaller trim frees only whole segments \
         (segment.bytes), and a partition may have just one"
    )]
    NoSpace {
        /// The file that could not grow, and the disk's error.
        reason: String,
    },
    /// UNSUPPORTED_COMPRESSION_TYPE (76): the batch names an unknown codec.
    #[error("{0}; gzip (1), snappy (2), lz4 (3), zstd (4) and none (0) are supported")]
    UnsupportedCompression(BatchError),
    /// INVALID_RECORD (87): the batch as a whole breaks a rule.
    #[error("invalid batch: {0}")]
    InvalidBatch(String),
    /// INVALID_RECORD (87): at least one record breaks a rule.
    #[error("invalid record: {0}")]
    InvalidRecord(RecordErrors),
}

impl AppendError {
    /// NOT_LEADER_OR_FOLLOWER (6), which a follower returns. Users of the library never get this
    /// error and match the enum exhaustively, so it is a case of [`AppendError::Offline`] and not a
    /// variant of its own.
    #[doc(hidden)]
    pub fn not_leader() -> AppendError {
        AppendError::Offline { reason: NOT_LEADER.to_owned() }
    }

    /// Whether this error is [`AppendError::not_leader`].
    #[doc(hidden)]
    pub fn is_not_leader(&self) -> bool {
        matches!(self, AppendError::Offline { reason } if reason == NOT_LEADER)
    }

    /// The error's message for a replica. It omits the advice about the next start, because a
    /// replica is recovered without a restart.
    pub fn replica_message(&self) -> String {
        if self.is_not_leader() {
            return NOT_LEADER.to_owned();
        }
        match self {
            AppendError::Offline { reason } => format!("the partition is offline: {reason}"),
            other => other.to_string(),
        }
    }

    /// The refused records to list in the response. The list is empty if the batch was refused as a
    /// whole.
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            AppendError::InvalidTimestamp(errors) | AppendError::InvalidRecord(errors) => {
                errors.listed()
            }
            AppendError::CorruptMessage(_)
            | AppendError::MessageTooLarge { .. }
            | AppendError::DecompressedTooLarge { .. }
            | AppendError::RecordListTooLarge { .. }
            | AppendError::TooManyProducers { .. }
            | AppendError::OutOfOrderSequence { .. }
            | AppendError::InvalidProducerEpoch { .. }
            | AppendError::InvalidTxnState { .. }
            | AppendError::CoordinatorFenced { .. }
            | AppendError::Offline { .. }
            | AppendError::NoSpace { .. }
            | AppendError::UnsupportedCompression(_)
            | AppendError::InvalidBatch(_) => &[],
        }
    }
}

impl From<BatchError> for AppendError {
    /// Maps an error of `RecordBatch::decode` to the code that Kafka returns for it. The exception
    /// is an unknown codec: Kafka fails with UNKNOWN_SERVER_ERROR, while this error names the
    /// problem.
    fn from(error: BatchError) -> AppendError {
        match error {
            BatchError::Truncated { .. } | BatchError::Length(_) | BatchError::Crc { .. } => {
                AppendError::CorruptMessage(error)
            }
            BatchError::Magic(_) => {
                AppendError::InvalidBatch(format!("{error}; use a newer client"))
            }
            BatchError::Codec(_) => AppendError::UnsupportedCompression(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_records_are_counted_and_the_first_hundred_listed() {
        let mut errors = RecordErrors::default();
        for index in 0..1_000 {
            errors.add(index, || format!("bad {index}"));
        }
        assert_eq!(errors.count(), 1_000);
        assert_eq!(errors.listed().len(), RECORD_ERRORS_MAX);
        let error = AppendError::InvalidRecord(errors);
        assert_eq!(
            error.to_string(),
            "invalid record: 1000 of the batch's records, first at index 0: bad 0"
        );
        assert_eq!(error.record_errors()[7].batch_index, 7);
    }

    /// A bare "too large" would not say what was measured, or against which limit.
    #[test]
    fn size_errors_name_both_numbers_and_the_setting() {
        let size = ByteCount(2_000);
        let limit = ByteCount(1_000);
        let text = AppendError::MessageTooLarge { size, limit }.to_string();
        for part in ["2000", "1000", "max.message.bytes"] {
            assert!(text.contains(part), "{part} is missing in: {text}");
        }
    }
}
