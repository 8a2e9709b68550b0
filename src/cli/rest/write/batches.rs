//! Validates a request's records and packs them into batches.
//!
//! The broker validates each batch separately, and a request may have many. So every record is
//! checked against the topic's settings here, before the first batch is sent.

use std::collections::BTreeMap;

use super::destination::{Destination, no_partition};
use super::memory::Memory;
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
    pub to: &'a Destination,
    now: Timestamp,
    fill_bytes_max: usize,
    /// A guess at the bytes that the unfinished batches will have together.
    expected_bytes: usize,
    /// The total size of the finished batches before compression.
    unpacked_bytes: usize,
    open: BTreeMap<i32, OpenBatch>,
    finished: Vec<Batch>,
}

/// Records are encoded after room for the header, so they are copied only once.
#[derive(Default)]
struct OpenBatch {
    bytes: Vec<u8>,
    records: i32,
    first_line: u64,
    base_timestamp: Timestamp,
    max_timestamp: Timestamp,
}

impl<'a> Batcher<'a> {
    /// Creates a batcher. `body_bytes` is used to size its buffers.
    pub fn new(to: &'a Destination, body_bytes: usize) -> Batcher<'a> {
        Batcher {
            to,
            now: crate::shard::now(),
            fill_bytes_max: to.before_compression(to.batch_bytes_max.min(FILL_BYTES_MAX)),
            expected_bytes: body_bytes + body_bytes / 4,
            unpacked_bytes: 0,
            open: BTreeMap::new(),
            finished: Vec::new(),
        }
    }

    /// The timestamp for records that have none.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Adds a record, and returns its partition. After an error with a line, the batches lack
    /// only that record.
    pub fn push(&mut self, record: &Record<'_>, memory: &mut Memory) -> Result<i32, RestError> {
        let Record { line, key, value, headers, .. } = *record;
        let new =
            NewRecord { timestamp: record.timestamp.unwrap_or(self.now), key, value, headers };
        self.check(&new).map_err(|it| it.at(line))?;
        let (partition, shares) = match (record.partition, key) {
            (Some(partition), _) if self.to.has(partition) => (partition, self.open.len() + 1),
            (Some(partition), _) => {
                return Err(no_partition(self.to.lacks(partition)).at(line));
            }
            (None, Some(key)) => {
                let partition = partition_of_key(key, self.to.partitions);
                (i32::try_from(partition).expect("partitions have 31 bits"), self.to.partitions)
            }
            (None, None) => (self.to.keyless_partition, 1),
        };
        loop {
            let open = self.open.entry(partition).or_default();
            if open.records == 0 {
                open.base_timestamp = new.timestamp;
                open.max_timestamp = new.timestamp;
                open.first_line = line;
            }
            let delta = new.timestamp.0.wrapping_sub(open.base_timestamp.0);
            let filled = open.bytes.len().max(HEADER_BYTES);
            let needed = filled + record::size(open.records, delta, &new);
            if 0 < open.records && self.fill_bytes_max < needed {
                let full = std::mem::take(open);
                self.close(partition, full, memory)?;
                continue;
            }
            if open.bytes.capacity() < needed {
                let wanted = (self.expected_bytes / shares).max(2 * open.bytes.capacity());
                memory.grow(&mut open.bytes, wanted.min(self.fill_bytes_max).max(needed))?;
            }
            open.bytes.resize(filled, 0);
            record::encode(&mut open.bytes, open.records, delta, &new);
            open.records += 1;
            open.max_timestamp = open.max_timestamp.max(new.timestamp);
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

    fn check(&self, record: &NewRecord<'_>) -> Result<(), RestError> {
        let config = &self.to.config;
        let limit = self.to.batch_bytes_max;
        if limit < HEADER_BYTES + record.bytes_max() {
            // The exact size can only be computed below 2 GiB.
            let is_countable = i32::try_from(record.bytes_max()).is_ok();
            let size = if is_countable { record::size(0, 0, record) } else { record.bytes_max() };
            if limit < HEADER_BYTES + size {
                return Err(RestError::too_large(self.to.too_large()));
            }
        }
        if config.cleanup_policy.compact && record.key.is_none() {
            let cause = "the record has no key, which a compacted topic (cleanup.policy=compact) \
                         needs; give it one, for example by ?key_field=NAME";
            return Err(RestError::bad_request(cause));
        }
        let time = record.timestamp;
        let (side, distance_max_ms) = match time < self.now {
            true => ("before", config.timestamp_before_max_ms),
            false => ("after", config.timestamp_after_max_ms),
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
        let codec = self.to.codec();
        if codec != Codec::None {
            // A key or a column's name is repeated in every record. Compressed, terabytes of that
            // would fit in memory, and keep a thread busy for hours.
            self.unpacked_bytes += bytes.len();
            memory.check(self.unpacked_bytes)?;
            let levels =
                Levels { gzip: self.to.config.gzip_level, zstd: self.to.config.zstd_level };
            let packed = codec::compress(codec, levels, &bytes[HEADER_BYTES..]);
            let packed = packed.expect("packing bytes in memory fails for none that are known");
            let size = HEADER_BYTES + packed.len();
            memory.free(std::mem::take(&mut bytes));
            if self.to.batch_bytes_max < size {
                return Err(RestError::too_large(self.to.too_large()).at(first_line));
            }
            memory.grow(&mut bytes, size)?;
            bytes.resize(HEADER_BYTES, 0);
            bytes.extend_from_slice(&packed);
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
