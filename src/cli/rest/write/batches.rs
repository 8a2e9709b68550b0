//! Validates a request's records and packs them into batches.
//!
//! The broker validates each batch separately, and a request may have many. So every record is
//! checked against the topic's settings here, before the first batch is sent.

use std::collections::BTreeMap;

use super::destination::Destination;
use super::memory::Memory;
use super::retention::{self, Expiring};
use crate::client::partition_of_key;
use crate::format::batch::{self, BatchHeader, Codec, HEADER_BYTES};
use crate::format::codec::{self, Levels};
use crate::format::record::{self, NewRecord};
use crate::log::TimestampType;
use crate::query::time::utc;
use crate::rest::error::RestError;
use crate::units::{
    ByteCount, LeaderEpoch, ProducerEpoch, ProducerId, Sequence, Timestamp, u64_of,
};

/// The size at which a batch is full, which is a consumer's default fetch size. Only a batch of one
/// record may be larger.
const FILL_BYTES_MAX: usize = 1 << 20;
/// The memory for a batch's bookkeeping until it is acknowledged.
const BATCH_OVERHEAD_BYTES: usize = 256;

/// A header of a record: name and value.
pub type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// A record that was parsed from a request body.
#[derive(Clone, Copy)]
pub struct Record<'a> {
    /// The line of the body on which the record begins.
    pub line: u64,
    /// The requested partition. With `None`, the key chooses it.
    pub partition: Option<i32>,
    /// The record's timestamp. With `None`, the time of the request is used.
    pub timestamp: Option<Timestamp>,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [Header<'a>],
}

/// A finished batch. The batches of one partition are kept in the order of their records.
pub struct Batch {
    pub partition: i32,
    pub records: i32,
    pub max_timestamp: Timestamp,
    pub bytes: Vec<u8>,
}

/// Packs the records of one request into batches, by partition.
pub struct Batcher<'a> {
    pub destination: &'a Destination,
    /// The records that are invalid because retention would delete them.
    pub expiring: Option<&'a Expiring>,
    now: Timestamp,
    /// The size before compression at which a batch is full.
    fill_bytes_max: usize,
    /// A guess at the bytes that the unfinished batches will have together.
    expected_bytes: usize,
    /// The total size of the finished batches before compression.
    uncompressed_bytes: usize,
    open: BTreeMap<i32, OpenBatch>,
    finished: Vec<Batch>,
}

/// A batch that still takes records. `bytes` begins with room for the header, so that the records
/// need not be copied again when the batch is closed.
#[derive(Default)]
struct OpenBatch {
    bytes: Vec<u8>,
    records: i32,
    first_line: u64,
    base_timestamp: Timestamp,
    max_timestamp: Timestamp,
}

/// The partition that was chosen for a record.
struct Placement {
    partition: i32,
    /// A guess at the number of partitions over which the request's records are spread.
    expected_partitions: usize,
}

impl<'a> Batcher<'a> {
    /// Creates a batcher. `body_bytes` is used to size its buffers.
    pub fn new(destination: &'a Destination, body_bytes: usize) -> Batcher<'a> {
        Batcher {
            destination,
            expiring: None,
            now: crate::shard::now(),
            fill_bytes_max: destination
                .before_compression(destination.batch_bytes_max.min(FILL_BYTES_MAX)),
            expected_bytes: body_bytes + body_bytes / 4,
            uncompressed_bytes: 0,
            open: BTreeMap::new(),
            finished: Vec::new(),
        }
    }

    /// The timestamp for records that have none.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Adds a record, and returns its partition. After an error that names a line, the batcher is
    /// still usable and lacks only this record.
    pub fn push(&mut self, record: &Record<'_>, memory: &mut Memory) -> Result<i32, RestError> {
        let Record { line, key, value, headers, .. } = *record;
        let timestamp = record.timestamp.unwrap_or(self.now);
        let new_record = NewRecord { timestamp, key, value, headers };
        self.check(&new_record).map_err(|error| error.at_line(line))?;
        let Placement { partition, expected_partitions } = self.choose_partition(record)?;
        if self.expiring.is_some_and(|expiring| expiring.includes(partition, timestamp)) {
            return Err(RestError::bad_request(retention::CAUSE).at_line(line));
        }

        // The loop runs a second time if the partition's open batch has to be closed first.
        loop {
            let open = self.open.entry(partition).or_default();
            if open.records == 0 {
                open.base_timestamp = timestamp;
                open.max_timestamp = timestamp;
                open.first_line = line;
            }
            let timestamp_delta = timestamp.0.wrapping_sub(open.base_timestamp.0);
            let filled = open.bytes.len().max(HEADER_BYTES);
            let needed = filled + record::size(open.records, timestamp_delta, &new_record);
            if 0 < open.records && self.fill_bytes_max < needed {
                let full_batch = std::mem::take(open);
                self.close(partition, full_batch, memory)?;
                continue;
            }

            if open.bytes.capacity() < needed {
                let expected_size = self.expected_bytes / expected_partitions;
                let generous_size = expected_size.max(2 * open.bytes.capacity());
                let capacity = generous_size.min(self.fill_bytes_max).max(needed);
                memory.grow(&mut open.bytes, capacity)?;
            }
            // In a new batch this makes room for the header.
            open.bytes.resize(filled, 0);
            record::encode(&mut open.bytes, open.records, timestamp_delta, &new_record);
            open.records += 1;
            open.max_timestamp = open.max_timestamp.max(timestamp);
            // Only a batch of one large record can outgrow the limit when it is compressed. It is
            // closed now, so that the error belongs to this record.
            if self.fill_bytes_max < needed {
                let single = self.open.remove(&partition).expect("the record is in it");
                self.close(partition, single, memory)?;
            }
            return Ok(partition);
        }
    }

    /// Closes the open batches, and returns all batches of the request.
    pub fn finish(mut self, memory: &mut Memory) -> Result<Vec<Batch>, RestError> {
        for (partition, open) in std::mem::take(&mut self.open) {
            self.close(partition, open, memory)?;
        }
        Ok(self.finished)
    }

    fn choose_partition(&self, record: &Record<'_>) -> Result<Placement, RestError> {
        if let Some(partition) = record.partition {
            self.destination
                .check_partition(partition)
                .map_err(|error| error.at_line(record.line))?;
            return Ok(Placement { partition, expected_partitions: self.open.len() + 1 });
        }
        let Some(key) = record.key else {
            return Ok(Placement {
                partition: self.destination.keyless_partition,
                expected_partitions: 1,
            });
        };
        let index = partition_of_key(key, self.destination.partitions);
        let partition = i32::try_from(index).expect("partitions have 31 bits");
        Ok(Placement { partition, expected_partitions: self.destination.partitions })
    }

    /// Fails for a record that the topic would reject because of its size, key or timestamp.
    fn check(&self, record: &NewRecord<'_>) -> Result<(), RestError> {
        let config = &self.destination.config;
        let limit = self.destination.batch_bytes_max;
        if limit < HEADER_BYTES + record.bytes_max() {
            // The exact size can only be computed below 2 GiB.
            let is_countable = i32::try_from(record.bytes_max()).is_ok();
            let size = if is_countable { record::size(0, 0, record) } else { record.bytes_max() };
            if limit < HEADER_BYTES + size {
                return Err(self.destination.record_too_large());
            }
        }
        if config.cleanup_policy.compact && record.key.is_none() {
            let cause = "the record has no key, which a compacted topic (cleanup.policy=compact) \
                         needs; give it one, for example by ?key_field=NAME";
            return Err(RestError::bad_request(cause));
        }
        let time = record.timestamp;
        let (side, distance_max_ms) = if time < self.now {
            ("before", config.timestamp_before_max_ms)
        } else {
            ("after", config.timestamp_after_max_ms)
        };
        if config.timestamp_type == TimestampType::CreateTime
            && distance_max_ms < time.0.abs_diff(self.now.0)
        {
            let cause = format!(
                "the time {} is more than {distance_max_ms} ms {side} the server's {}, which is \
                 the limit of the topic's message.timestamp.{side}.max.ms",
                utc(time.0),
                utc(self.now.0)
            );
            return Err(RestError::bad_request(cause));
        }
        Ok(())
    }

    /// Finishes a batch. The topic's `compression.type` is applied here, so that the final size can
    /// be checked and the shards don't have to compress.
    fn close(
        &mut self,
        partition: i32,
        open: OpenBatch,
        memory: &mut Memory,
    ) -> Result<(), RestError> {
        let OpenBatch { mut bytes, records, first_line, base_timestamp, max_timestamp } = open;
        self.expected_bytes = self.expected_bytes.saturating_sub(bytes.len());
        let codec = self.destination.codec();
        if codec != Codec::None {
            // The uncompressed total is limited too. A key or a column's name is repeated in every
            // record, so terabytes could compress to fit in memory, and occupy a thread for hours.
            self.uncompressed_bytes += bytes.len();
            memory.check(self.uncompressed_bytes)?;
            let levels = Levels {
                gzip: self.destination.config.gzip_level,
                zstd: self.destination.config.zstd_level,
            };
            let compressed = codec::compress(codec, levels, &bytes[HEADER_BYTES..]);
            let compressed =
                compressed.expect("packing bytes in memory fails for none that are known");
            let size = HEADER_BYTES + compressed.len();
            memory.free(std::mem::take(&mut bytes));
            if self.destination.batch_bytes_max < size {
                return Err(self.destination.record_too_large().at_line(first_line));
            }
            memory.grow(&mut bytes, size)?;
            bytes.resize(HEADER_BYTES, 0);
            bytes.extend_from_slice(&compressed);
        }
        let header = BatchHeader {
            base_offset: 0,
            size: ByteCount(u64_of(bytes.len())),
            leader_epoch: LeaderEpoch::NONE,
            crc: 0,
            attributes: codec.attribute(),
            last_offset_delta: records - 1,
            base_timestamp,
            max_timestamp,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch(-1),
            base_sequence: Sequence(-1),
            record_count: records,
        };
        batch::encode_in_place(&header, &mut bytes);
        memory.charge(BATCH_OVERHEAD_BYTES)?;
        self.finished.push(Batch { partition, records, max_timestamp, bytes });
        Ok(())
    }
}
