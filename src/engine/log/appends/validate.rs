//! The checks and changes that a leader applies to a client's batch before it assigns offsets. The
//! order of the checks and the error codes are those of Kafka's `LogValidator`.
//!
//! The records of every batch are scanned, because the max timestamp in the header may be wrong,
//! and the time index and retention depend on it.
//!
//! A batch normally stays in the buffer in which it came from the network: its base offset, epoch
//! and max timestamp are written in place. A batch is rebuilt only if `compression.type` asks for
//! another codec, or if it is compressed and its offset deltas do not count up from 0.

use std::borrow::Cow;

use crate::format::batch::{BatchHeader, Codec, RecordBatch};
use crate::format::codec::{self, CodecError, Levels};
use crate::format::outline::outline;
use crate::format::record::{BatchBuilder, NewRecord, RecordError, RecordsIter};
use crate::log::config::{LogConfig, TimestampType};
use crate::log::error::{AppendError, RecordErrors};
use crate::units::{ProducerId, Timestamp};

/// A batch that may be appended once it has its offsets.
#[derive(Debug)]
pub struct Validated {
    /// The batch as it will be stored, except for its base offset and leader epoch.
    pub batch: RecordBatch,
    /// The time for the Produce response: `now` for a LogAppendTime topic, and otherwise
    /// [`Timestamp::NONE`].
    pub log_append_time: Timestamp,
}

/// Checks a client's batch against the topic's settings, and converts it to the form that Kafka
/// would store.
///
/// [`RecordBatch::decode`] has checked the length and the CRC. The checks that depend on the
/// producer's earlier batches are in [`Producers::check`](crate::log::producers::Producers::check).
///
/// # Errors
/// [`AppendError::InvalidBatch`], [`AppendError::MessageTooLarge`],
/// [`AppendError::DecompressedTooLarge`], [`AppendError::UnsupportedCompression`],
/// [`AppendError::InvalidRecord`], [`AppendError::InvalidTimestamp`].
pub fn validate(
    mut batch: RecordBatch,
    config: &LogConfig,
    now: Timestamp,
) -> Result<Validated, AppendError> {
    let header = *batch.header();
    check_base_offset(&header)?;
    check_size(&batch, config)?;
    let codec = header.codec()?;
    check_header(&header)?;

    let records = decompress_records(&batch, codec, config)?;
    let checker = RecordChecker { header: &header, config, now };
    let summary = checker.check(&records)?;

    let target_codec = config.compression.unwrap_or(codec);
    let needs_renumbering = codec != Codec::None && !summary.has_consecutive_offsets;
    if target_codec != codec || needs_renumbering {
        batch = rebuild(&header, &records, target_codec, config)?;
        check_size(&batch, config)?;
    }

    let is_log_append_time = config.timestamp_type == TimestampType::LogAppendTime;
    let max_timestamp = if is_log_append_time { now } else { summary.max_timestamp };
    batch.set_max_timestamp(is_log_append_time, max_timestamp);
    let log_append_time = if is_log_append_time { now } else { Timestamp::NONE };
    Ok(Validated { batch, log_append_time })
}

fn check_base_offset(header: &BatchHeader) -> Result<(), AppendError> {
    if header.base_offset == 0 {
        return Ok(());
    }
    refuse(format!(
        "its base offset is {}, a producer's must be 0; the broker assigns offsets",
        header.base_offset
    ))
}

fn check_size(batch: &RecordBatch, config: &LogConfig) -> Result<(), AppendError> {
    let size = batch.size();
    let limit = config.batch_bytes_max;
    if size > limit {
        return Err(AppendError::MessageTooLarge { size, limit });
    }
    Ok(())
}

/// Runs the checks that need only the header.
fn check_header(header: &BatchHeader) -> Result<(), AppendError> {
    let last = header.last_offset_delta;
    let count = header.record_count;
    if last < 0 {
        return refuse(format!("its last offset delta is {last}, the least is 0"));
    }
    if count <= 0 {
        return refuse(format!("it says that it has {count} records, the least is 1"));
    }
    if i64::from(last) + 1 != i64::from(count) {
        return refuse(format!(
            "it says that it has {count} records and that the last one is number {last}, counted \
             from 0"
        ));
    }
    if header.is_control() {
        return refuse("it is a control batch, which only a broker may write".to_owned());
    }
    let has_producer_id = header.producer_id > ProducerId::NONE;
    if has_producer_id && header.base_sequence.0 < 0 {
        return refuse(format!(
            "it has the producer id {} and no sequence ({}); an idempotent producer counts from 0",
            header.producer_id, header.base_sequence
        ));
    }
    Ok(())
}

fn refuse<T>(message: String) -> Result<T, AppendError> {
    Err(AppendError::InvalidBatch(message))
}

/// Returns the batch's records, decompressed. They never take more than `decompressed_bytes_max`,
/// whatever size the batch claims.
fn decompress_records<'a>(
    batch: &'a RecordBatch,
    codec: Codec,
    config: &LogConfig,
) -> Result<Cow<'a, [u8]>, AppendError> {
    let limit = config.decompressed_bytes_max;
    codec::decompress(codec, batch.payload(), limit).map_err(|error| match error {
        CodecError::TooLarge { .. } => {
            AppendError::DecompressedTooLarge { size: batch.size(), limit }
        }
        CodecError::Corrupt { .. } => AppendError::InvalidBatch(error.to_string()),
    })
}

/// Builds a copy of the batch that uses `codec` and whose offset deltas count up from 0. Everything
/// else stays as it was received.
fn rebuild(
    header: &BatchHeader,
    records: &[u8],
    codec: Codec,
    config: &LogConfig,
) -> Result<RecordBatch, AppendError> {
    let levels = Levels { gzip: config.gzip_level, zstd: config.zstd_level };
    let mut builder = BatchBuilder::new(codec).with_levels(levels).with_producer(
        header.producer_id,
        header.producer_epoch,
        header.base_sequence,
    );
    if header.is_transactional() {
        builder = builder.transactional();
    }
    let mut headers = Vec::new();
    for (index, record) in (0_u32..).zip(RecordsIter::new(header, records)) {
        let record = record.map_err(|error| malformed_record(index, error))?;
        headers.clear();
        headers.extend(record.headers);
        builder.push(&NewRecord {
            timestamp: record.timestamp,
            key: record.key,
            value: record.value,
            headers: &headers,
        });
    }
    Ok(builder.build())
}

fn malformed_record(index: u32, error: RecordError) -> AppendError {
    AppendError::InvalidBatch(format!("at record {index}: {error}"))
}

/// The facts about a batch's records that validation needs afterwards.
struct RecordSummary {
    /// The largest timestamp, or -1 if no record has one.
    max_timestamp: Timestamp,
    /// Whether the offset deltas count up from 0 without a gap.
    has_consecutive_offsets: bool,
}

/// Checks the records of one batch against the topic's settings and the current time.
struct RecordChecker<'a> {
    header: &'a BatchHeader,
    config: &'a LogConfig,
    now: Timestamp,
}

impl RecordChecker<'_> {
    fn check(&self, records: &[u8]) -> Result<RecordSummary, AppendError> {
        match self.check_quickly(records) {
            Some(summary) => Ok(summary),
            None => self.check_each_record(records),
        }
    }

    /// The fast path, which accepts nearly every batch. If the earliest and the latest timestamp
    /// are allowed, so are all between them. `None` means that each record has to be checked.
    fn check_quickly(&self, records: &[u8]) -> Option<RecordSummary> {
        let record_count = u32::try_from(self.header.record_count).ok()?;
        let outline = outline(records, record_count)?;
        let lacks_required_key = self.config.cleanup_policy.compact && !outline.is_keyed;
        if lacks_required_key || self.header.is_log_append_time() {
            return None;
        }

        let base_timestamp = self.header.base_timestamp.0;
        let min_timestamp = Timestamp(base_timestamp.checked_add(outline.delta_min)?);
        let max_timestamp = Timestamp(base_timestamp.checked_add(outline.delta_max)?);
        for timestamp in [min_timestamp, max_timestamp] {
            if timestamp.0 < 0 || self.timestamp_fault(timestamp).is_some() {
                return None;
            }
        }
        // `outline` succeeds only for consecutive offsets.
        Some(RecordSummary { max_timestamp, has_consecutive_offsets: true })
    }

    /// The slow path, which decodes every record and lists those that are refused.
    fn check_each_record(&self, records: &[u8]) -> Result<RecordSummary, AppendError> {
        let mut max_timestamp = Timestamp::NONE;
        let mut has_consecutive_offsets = true;
        let mut errors = RecordErrors::default();
        let mut has_timestamp_error = false;
        for (index, record) in (0_u32..).zip(RecordsIter::new(self.header, records)) {
            let record = record.map_err(|error| malformed_record(index, error))?;
            let timestamp = record.timestamp;
            if self.config.cleanup_policy.compact && record.key.is_none() {
                errors.add(index, || NULL_KEY.to_owned());
            } else if let Some(fault) = self.timestamp_fault(timestamp) {
                has_timestamp_error = true;
                errors.add(index, || self.explain(fault, timestamp));
            }
            max_timestamp = max_timestamp.max(timestamp);
            has_consecutive_offsets &= i64::from(record.offset_delta) == i64::from(index);
        }

        // One bad timestamp decides the error code, whatever the other records were refused for.
        if has_timestamp_error {
            return Err(AppendError::InvalidTimestamp(errors));
        }
        if errors.count() > 0 {
            return Err(AppendError::InvalidRecord(errors));
        }
        Ok(RecordSummary { max_timestamp, has_consecutive_offsets })
    }

    /// The rule that a record with this timestamp breaks, if any.
    fn timestamp_fault(&self, timestamp: Timestamp) -> Option<TimestampFault> {
        let is_range_checked =
            self.config.timestamp_type == TimestampType::CreateTime && timestamp != Timestamp::NONE;
        if !is_range_checked {
            return self.header.is_log_append_time().then_some(TimestampFault::Type);
        }

        // The differences wrap as Kafka's do, so a timestamp near either end of the 64-bit range
        // counts as lying in the future.
        let age_ms = self.now.0.wrapping_sub(timestamp.0);
        let exceeds = |ms: i64, limit: u64| u64::try_from(ms).is_ok_and(|ms| ms > limit);
        let is_too_old = exceeds(age_ms, self.config.timestamp_before_max_ms);
        let is_too_new = exceeds(age_ms.wrapping_neg(), self.config.timestamp_after_max_ms);
        (is_too_old || is_too_new).then_some(TimestampFault::OutOfRange)
    }

    fn explain(&self, fault: TimestampFault, timestamp: Timestamp) -> String {
        match fault {
            TimestampFault::Type => "the batch has the timestamp type LogAppendTime, which only \
                                     the broker sets; send CreateTime"
                .to_owned(),
            TimestampFault::OutOfRange => format!(
                "timestamp {timestamp} is not within {} ms before \
                 (message.timestamp.before.max.ms) and {} ms after \
                 (message.timestamp.after.max.ms) the broker's {}; timestamps are milliseconds \
                 since 1970",
                self.config.timestamp_before_max_ms, self.config.timestamp_after_max_ms, self.now
            ),
        }
    }
}

/// The reason why a record's timestamp is refused.
#[derive(Clone, Copy)]
enum TimestampFault {
    /// The timestamp is too far from the broker's time.
    OutOfRange,
    /// The batch claims the type LogAppendTime, which only a broker may set.
    Type,
}

/// The message for a record without a key in a compacted topic.
const NULL_KEY: &str = "it has no key, which a compacted topic (cleanup.policy=compact) needs";
