//! Messages of Kafka before 0.11 (formats 0 and 1), which a current broker still serves unchanged.
//! A message is either a single record, or a *wrapper* whose value is a compressed sequence of
//! *inner* messages. The error texts call a wrapper a packed record.
//!
//! ```text
//! 0 offset i64   8 size i32   12 crc u32 (CRC-32 of what follows)   16 magic i8   17 attributes i8
//! 18 timestamp i64 (format 1)   then key length i32, key, value length i32, value
//! ```

use crate::format::batch::{BatchHeader, Codec};
use crate::format::codec;
use crate::format::compact::{CompactError, Reader};
use crate::format::record::{self, NewRecord};
use crate::units::{
    ByteCount, LeaderEpoch, ProducerEpoch, ProducerId, Sequence, Timestamp, u64_of, usize_of,
};

/// The position of the magic, which is the first byte that the CRC covers.
pub const CRC_FROM: usize = 16;
const CODEC_MASK: i8 = 7;
const LOG_APPEND_TIME: i8 = 8;
/// The bytes that the size field does not count: the offset and the field itself.
const OVERHEAD_BYTES: u64 = 12;
/// The smallest valid size field: a message of format 0 with neither key nor value.
pub(crate) const SIZE_MIN: i32 = 14;

// Positions in a message's *body*, which begins at the magic.
const MAGIC_AT: usize = 0;
const ATTRIBUTES_AT: usize = 1;
const TIMESTAMP_AT: usize = 2;

/// Length of the shortest message.
pub const BYTES_MIN: usize = 26;

/// Whether the magic of the entry at the start of `bytes` is 0 or 1.
pub fn is_at(bytes: &[u8]) -> bool {
    matches!(bytes.get(CRC_FROM), Some(0 | 1))
}

/// Describes the message at the start of `bytes` with a batch header. The header covers only the
/// message's last offset, because the first offset of a wrapper is unknown until it is
/// decompressed.
///
/// `bytes` need not hold the whole message. Returns `None` if the lengths that they do hold are
/// inconsistent.
pub(super) fn header(bytes: &[u8]) -> Result<Option<BatchHeader>, CompactError> {
    let mut reader = Reader::new(bytes);
    let offset = reader.i64()?;
    let length = reader.i32()?;
    let crc = u32::from_be_bytes(reader.array()?);
    let magic = reader.i8()?;
    let attributes = reader.i8()?;
    // Format 0 has neither a timestamp nor a timestamp type.
    let timestamp = if magic == 0 { Timestamp::NONE } else { Timestamp(reader.i64()?) };
    let known_attributes = if magic == 0 { CODEC_MASK } else { CODEC_MASK | LOG_APPEND_TIME };

    let size = zero_if_negative(length) + OVERHEAD_BYTES;
    let key_bytes = zero_if_negative(reader.i32()?);
    let key_at = u64_of(bytes.len() - reader.left());
    let value_at = key_at + key_bytes + u64_of(size_of::<i32>());
    let value_length = reader.take(usize_of(key_bytes)).and_then(|_key| reader.i32());
    let are_lengths_consistent = match value_length {
        Ok(value_length) => value_at + zero_if_negative(value_length) == size,
        // The value's length lies beyond the available bytes.
        Err(_) => value_at <= size,
    };
    if !are_lengths_consistent {
        return Ok(None);
    }

    Ok(Some(BatchHeader {
        base_offset: offset,
        size: ByteCount(size),
        leader_epoch: LeaderEpoch::NONE,
        crc,
        attributes: i16::from(attributes & known_attributes),
        last_offset_delta: 0,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: Sequence(-1),
        record_count: 1,
    }))
}

/// Converts a complete message to format 2, and returns the header and the uncompressed records.
/// `outer` is the result of [`header`] for the message.
pub(super) fn upgrade(
    outer: &BatchHeader,
    bytes: &[u8],
    bytes_max: ByteCount,
) -> Result<(BatchHeader, Vec<u8>), OldFault> {
    let old_records = OldRecord::read(bytes)?.inner(bytes_max)?;
    let first = old_records.first().ok_or(OldFault::Empty)?;
    let mut header = BatchHeader {
        base_offset: first.offset,
        last_offset_delta: -1,
        base_timestamp: Timestamp(first.timestamp()?),
        max_timestamp: Timestamp::NONE,
        record_count: 0,
        ..*outer
    };

    let mut payload = Vec::new();
    for old in &old_records {
        if old.codec()? != Codec::None {
            return Err(OldFault::Nested);
        }
        let offset_delta = old.offset.checked_sub(first.offset).ok_or(OldFault::Order)?;
        let offset_delta = i32::try_from(offset_delta).map_err(|_| OldFault::Order)?;
        if offset_delta <= header.last_offset_delta {
            return Err(OldFault::Order);
        }

        let timestamp = Timestamp(old.timestamp()?);
        let timestamp_delta = timestamp.0.wrapping_sub(header.base_timestamp.0);
        let new = NewRecord { timestamp, key: old.key()?, value: old.value()?, headers: &[] };
        record::encode(&mut payload, offset_delta, timestamp_delta, &new);

        header.last_offset_delta = offset_delta;
        header.max_timestamp = header.max_timestamp.max(timestamp);
        header.record_count += 1;
    }

    // Readers continue after the wrapper's offset, so that must be the last inner offset.
    if let Some(last) = old_records.last()
        && last.offset != outer.base_offset
    {
        return Err(OldFault::Offset { outer: outer.base_offset, last: last.offset });
    }
    Ok((header, payload))
}

/// One message, from a file or from the value of a wrapper. As in Kafka, each field is decoded on
/// demand, so that tools can show the intact fields of a damaged message.
#[derive(Clone, Debug)]
pub struct OldRecord {
    /// The offset that is stored before the message.
    pub offset: i64,
    /// The bytes from the magic on.
    body: Vec<u8>,
    /// The CRC that the message carries.
    pub crc: u32,
    /// The timestamp of the enclosing wrapper, if that uses LogAppendTime.
    append_time: Option<i64>,
}

impl OldRecord {
    /// Reads the message that fills `bytes`. A usable message has at least 17 bytes.
    pub fn read(bytes: &[u8]) -> Result<OldRecord, CompactError> {
        let mut reader = Reader::new(bytes);
        let offset = reader.i64()?;
        let _size = reader.i32()?;
        let crc = u32::from_be_bytes(reader.array()?);
        let body = bytes.get(CRC_FROM..).ok_or(CompactError::Truncated)?.to_vec();
        Ok(OldRecord { offset, body, crc, append_time: None })
    }

    /// Whether the CRC matches the bytes.
    pub fn is_valid(&self) -> bool {
        let mut computed = flate2::Crc::new();
        computed.update(&self.body);
        computed.sum() == self.crc
    }

    fn reader_at(&self, at: usize) -> Result<Reader<'_>, CompactError> {
        let mut reader = Reader::new(&self.body);
        reader.take(at)?;
        Ok(reader)
    }

    fn magic(&self) -> Result<i8, CompactError> {
        self.reader_at(MAGIC_AT)?.i8()
    }

    fn attributes(&self) -> Result<i8, CompactError> {
        self.reader_at(ATTRIBUTES_AT)?.i8()
    }

    /// The codec that the attributes name.
    pub fn codec(&self) -> Result<Codec, OldFault> {
        match self.attributes()? & CODEC_MASK {
            0 => Ok(Codec::None),
            1 => Ok(Codec::Gzip),
            2 => Ok(Codec::Snappy),
            3 => Ok(Codec::Lz4),
            4 => Ok(Codec::Zstd),
            other => Err(OldFault::Codec(other)),
        }
    }

    /// The message's timestamp, or -1 in format 0.
    pub fn timestamp(&self) -> Result<i64, CompactError> {
        if self.magic()? == 0 {
            return Ok(-1);
        }
        match self.append_time {
            Some(append_time) => Ok(append_time),
            None => self.reader_at(TIMESTAMP_AT)?.i64(),
        }
    }

    /// The type of the message's timestamp, as Kafka's tools print it.
    pub fn time_label(&self) -> Result<&'static str, OldFault> {
        let magic = self.magic()?;
        if !matches!(magic, 0 | 1) {
            return Err(OldFault::Magic(magic));
        }
        let is_log_append_time = self.is_log_append_time()?;
        if magic == 0 {
            Ok("NoTimestampType")
        } else if is_log_append_time {
            Ok("LogAppendTime")
        } else {
            Ok("CreateTime")
        }
    }

    fn is_log_append_time(&self) -> Result<bool, CompactError> {
        Ok(self.attributes()? & LOG_APPEND_TIME != 0)
    }

    /// The position of the key's length field in the body.
    fn key_at(&self) -> Result<usize, CompactError> {
        let timestamp_bytes = if self.magic()? == 0 { 0 } else { size_of::<i64>() };
        Ok(TIMESTAMP_AT + timestamp_bytes)
    }

    /// The position of the value's length field in the body.
    fn value_at(&self) -> Result<usize, CompactError> {
        let key_bytes = usize_of(zero_if_negative(self.key_bytes()?));
        Ok(self.key_at()? + size_of::<i32>() + key_bytes)
    }

    /// The length of the key, or -1 for none.
    pub fn key_bytes(&self) -> Result<i32, CompactError> {
        self.reader_at(self.key_at()?)?.i32()
    }

    /// The length of the value, or -1 for none.
    pub fn value_bytes(&self) -> Result<i32, CompactError> {
        self.reader_at(self.value_at()?)?.i32()
    }

    /// The message's key.
    pub fn key(&self) -> Result<Option<&[u8]>, CompactError> {
        read_nullable(self.reader_at(self.key_at()?)?)
    }

    /// The message's value.
    pub fn value(&self) -> Result<Option<&[u8]>, CompactError> {
        read_nullable(self.reader_at(self.value_at()?)?)
    }

    /// Returns the inner messages of a wrapper, oldest first. An uncompressed message returns
    /// itself.
    pub fn inner(self, bytes_max: ByteCount) -> Result<Vec<OldRecord>, OldFault> {
        let codec = self.codec()?;
        if codec == Codec::None {
            return Ok(vec![self]);
        }
        let magic = self.magic()?;
        if codec == Codec::Zstd {
            return Err(OldFault::Zstd);
        }

        let compressed = self.value()?.ok_or(OldFault::Empty)?;
        let bytes = match magic {
            0 => codec::decompress_format_0(codec, compressed, bytes_max)?,
            _ => codec::decompress(codec, compressed, bytes_max)?,
        };
        let mut records = read_inner_records(&bytes)?;
        let last_offset = records.last().ok_or(OldFault::Empty)?.offset;
        if magic != 1 {
            return Ok(records);
        }

        // In format 1 the inner offsets count from 0, and the wrapper has the absolute offset of
        // the last inner message. A wrapper with offset 0 leaves the inner offsets as they are.
        if self.offset != 0 && self.offset < last_offset {
            return Err(OldFault::Offset { outer: self.offset, last: last_offset });
        }
        let base_offset = if self.offset == 0 { 0 } else { self.offset.wrapping_sub(last_offset) };
        let append_time = if self.is_log_append_time()? { Some(self.timestamp()?) } else { None };
        for record in &mut records {
            // In Kafka, a base offset of -1 means that there is none.
            if base_offset != -1 {
                record.offset = record.offset.wrapping_add(base_offset);
            }
            record.append_time = append_time;
        }
        Ok(records)
    }
}

/// Reads the messages in a wrapper's decompressed value. Like Kafka, it ignores an incomplete
/// message at the end.
fn read_inner_records(mut rest: &[u8]) -> Result<Vec<OldRecord>, OldFault> {
    let mut records = Vec::new();
    while let Ok(size) = size_field(rest) {
        if size < SIZE_MIN {
            return Err(OldFault::Size(size));
        }
        let message_bytes = usize_of(u64::from(size.unsigned_abs()) + OVERHEAD_BYTES);
        let Some(message) = rest.split_off(..message_bytes) else { break };
        records.push(OldRecord::read(message)?);
    }
    Ok(records)
}

fn size_field(message: &[u8]) -> Result<i32, CompactError> {
    let mut reader = Reader::new(message);
    let _offset = reader.i64()?;
    reader.i32()
}

fn zero_if_negative(length: i32) -> u64 {
    u64::try_from(length).unwrap_or(0)
}

/// Reads a length and that many bytes. A negative length means null.
fn read_nullable(mut reader: Reader<'_>) -> Result<Option<&[u8]>, CompactError> {
    match usize::try_from(reader.i32()?) {
        Ok(length) => reader.take(length).map(Some),
        Err(_) => Ok(None),
    }
}

/// The reason why a message of an old format cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message says it")]
pub enum OldFault {
    #[error("the offsets inside a packed record don't rise, or are 2^31 apart")]
    Order,
    #[error("format {0} doesn't exist")]
    Magic(i8),
    #[error("codec {0} doesn't exist")]
    Codec(i8),
    #[error("zstd doesn't exist in the old formats")]
    Zstd,
    #[error("a packed record of the old format holds none")]
    Empty,
    #[error("a record inside a packed one is itself packed")]
    Nested,
    #[error("a record inside a packed one has size {0}, and {SIZE_MIN} is the least")]
    Size(i32),
    #[error("a packed record has offset {outer}, and the last one inside {last}")]
    Offset { outer: i64, last: i64 },
    #[error("a record of the old format: {0}")]
    Bytes(#[from] CompactError),
    #[error(transparent)]
    Packed(#[from] codec::CodecError),
}
