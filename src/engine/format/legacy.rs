//! Messages of Kafka before 0.11 (formats 0 and 1), which a broker of today still serves as they
//! are: a record each, or a packed one whose value holds records.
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

/// Where the magic stands, and what the checksum covers begins.
pub const CRC_FROM: usize = 16;
const CODEC_MASK: i8 = 7;
const LOG_APPEND_TIME: i8 = 8;
const OVERHEAD_BYTES: u64 = 12;
/// Least that a record's size counts: the CRC to the key's length.
const SIZE_MIN: i32 = 14;

/// Length of the shortest message.
pub const BYTES_MIN: usize = 26;

/// Whether what begins here says that it is of format 0 or 1.
pub fn is_at(bytes: &[u8]) -> bool {
    matches!(bytes.get(CRC_FROM), Some(0 | 1))
}

/// The message at the start of `bytes` as the header of a batch with one offset, its last: the
/// first one of a packed message is known only when it is unpacked. `None` where the lengths that
/// are at hand don't add up.
pub(super) fn header(bytes: &[u8]) -> Result<Option<BatchHeader>, CompactError> {
    let mut reader = Reader::new(bytes);
    let offset = reader.i64()?;
    let length = reader.i32()?;
    let crc = u32::from_be_bytes(reader.array()?);
    let magic = reader.i8()?;
    let attributes = reader.i8()?;
    let (timestamp, known) = match magic {
        0 => (Timestamp::NONE, CODEC_MASK),
        _ => (Timestamp(reader.i64()?), CODEC_MASK | LOG_APPEND_TIME),
    };
    let count = |length: i32| u64::try_from(length).unwrap_or(0);
    let size = count(length) + OVERHEAD_BYTES;
    let key_bytes = count(reader.i32()?);
    let value_at = u64_of(bytes.len() - reader.left() + size_of::<i32>()) + key_bytes;
    let adds_up = match reader.take(usize_of(key_bytes)).and_then(|_| reader.i32()) {
        Ok(value_bytes) => value_at + count(value_bytes) == size,
        Err(_) => value_at <= size,
    };
    Ok(adds_up.then_some(BatchHeader {
        base_offset: offset,
        size: ByteCount(size),
        leader_epoch: LeaderEpoch::NONE,
        crc,
        attributes: i16::from(attributes & known),
        last_offset_delta: 0,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: Sequence(-1),
        record_count: 1,
    }))
}

/// The header and the unpacked records that a whole message would have in format 2.
pub(super) fn upgrade(
    outer: &BatchHeader,
    bytes: &[u8],
    bytes_max: ByteCount,
) -> Result<(BatchHeader, Vec<u8>), OldFault> {
    let inner = OldRecord::read(bytes)?.inner(bytes_max)?;
    let first = inner.first().ok_or(OldFault::Empty)?;
    let mut header = BatchHeader {
        base_offset: first.offset,
        last_offset_delta: -1,
        base_timestamp: Timestamp(first.timestamp()?),
        max_timestamp: Timestamp::NONE,
        record_count: 0,
        ..*outer
    };
    let mut payload = Vec::new();
    for old in &inner {
        if old.codec()? != Codec::None {
            return Err(OldFault::Nested);
        }
        let delta = old.offset.checked_sub(first.offset).and_then(|it| i32::try_from(it).ok());
        let delta = delta.filter(|it| header.last_offset_delta < *it).ok_or(OldFault::Order)?;
        let timestamp = Timestamp(old.timestamp()?);
        let new = NewRecord { timestamp, key: old.key()?, value: old.value()?, headers: &[] };
        record::encode(
            &mut payload,
            delta,
            timestamp.0.wrapping_sub(header.base_timestamp.0),
            &new,
        );
        header.last_offset_delta = delta;
        header.max_timestamp = header.max_timestamp.max(timestamp);
        header.record_count += 1;
    }
    // Readers go on behind the outer offset.
    match inner.last().map(|last| last.offset).filter(|last| *last != outer.base_offset) {
        Some(last) => Err(OldFault::Offset { outer: outer.base_offset, last }),
        None => Ok((header, payload)),
    }
}

/// One record as it stands in a file or in the value of a packed one. Kafka looks at each field
/// when it is asked for it, so that of a damaged record some are shown.
#[derive(Clone, Debug)]
pub struct OldRecord {
    /// The offset that is stored before the message.
    pub offset: i64,
    /// From the magic on.
    body: Vec<u8>,
    /// The CRC that the message carries.
    pub crc: u32,
    /// Time of the packed record that it was in, if that one decides.
    append_time: Option<i64>,
}

impl OldRecord {
    /// From all bytes of it, which are 17 at least.
    pub fn read(bytes: &[u8]) -> Result<OldRecord, CompactError> {
        let mut reader = Reader::new(bytes);
        let offset = reader.i64()?;
        reader.i32()?;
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
        self.reader_at(0)?.i8()
    }

    fn attributes(&self) -> Result<i8, CompactError> {
        self.reader_at(1)?.i8()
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

    /// The message's time.
    pub fn timestamp(&self) -> Result<i64, CompactError> {
        match (self.magic()?, self.append_time) {
            (0, _) => Ok(-1),
            (_, Some(time)) => Ok(time),
            _ => self.reader_at(2)?.i64(),
        }
    }

    /// The kind of the message's time, as Kafka's tools print it.
    pub fn time_label(&self) -> Result<&'static str, OldFault> {
        if !(0..=1).contains(&self.magic()?) {
            return Err(OldFault::Magic(self.magic()?));
        }
        Ok(match (self.magic()?, self.attributes()? & LOG_APPEND_TIME) {
            (0, _) => "NoTimestampType",
            (_, 0) => "CreateTime",
            _ => "LogAppendTime",
        })
    }

    fn key_at(&self) -> Result<usize, CompactError> {
        Ok(if self.magic()? == 0 { 2 } else { 2 + size_of::<i64>() })
    }

    fn value_at(&self) -> Result<usize, CompactError> {
        let key_bytes = usize_of(u64::from(self.key_bytes()?.max(0).unsigned_abs()));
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
        take(self.reader_at(self.key_at()?)?)
    }

    /// The message's value.
    pub fn value(&self) -> Result<Option<&[u8]>, CompactError> {
        take(self.reader_at(self.value_at()?)?)
    }

    /// The records inside, oldest first; itself when it isn't packed.
    pub fn inner(self, bytes_max: ByteCount) -> Result<Vec<OldRecord>, OldFault> {
        let codec = self.codec()?;
        if codec == Codec::None {
            return Ok(vec![self]);
        }
        let magic = self.magic()?;
        if codec == Codec::Zstd {
            return Err(OldFault::Zstd);
        }
        let packed = self.value()?.ok_or(OldFault::Empty)?;
        let bytes = match magic {
            0 => codec::decompress_format_0(codec, packed, bytes_max)?,
            _ => codec::decompress(codec, packed, bytes_max)?,
        };
        let mut inner = packed_records(&bytes)?;
        // In format 1 the offsets inside count from 0, and the packed record has the last one.
        let last = inner.last().ok_or(OldFault::Empty)?.offset;
        if magic == 1 {
            if self.offset != 0 && self.offset < last {
                return Err(OldFault::Offset { outer: self.offset, last });
            }
            let base = if self.offset == 0 { 0 } else { self.offset.wrapping_sub(last) };
            let is_stamped = self.attributes()? & LOG_APPEND_TIME != 0;
            let append_time = is_stamped.then(|| self.timestamp()).transpose()?;
            for record in &mut inner {
                // A base of -1 is how Kafka says that there is none.
                if base != -1 {
                    record.offset = record.offset.wrapping_add(base);
                }
                record.append_time = append_time;
            }
        }
        Ok(inner)
    }
}

/// What lies in a packed record; the end of one that isn't whole is passed over, as Kafka does.
fn packed_records(mut rest: &[u8]) -> Result<Vec<OldRecord>, OldFault> {
    let mut inner = Vec::new();
    loop {
        let mut reader = Reader::new(rest);
        let (Ok(_), Ok(size)) = (reader.i64(), reader.i32()) else { return Ok(inner) };
        if size < SIZE_MIN {
            return Err(OldFault::Size(size));
        }
        let bytes = usize_of(u64::from(size.unsigned_abs()) + OVERHEAD_BYTES);
        let Some((record, behind)) = rest.split_at_checked(bytes) else { return Ok(inner) };
        inner.push(OldRecord::read(record)?);
        rest = behind;
    }
}

fn take(mut reader: Reader<'_>) -> Result<Option<&[u8]>, CompactError> {
    match usize::try_from(reader.i32()?) {
        Ok(length) => reader.take(length).map(Some),
        Err(_) => Ok(None),
    }
}

/// Why a message of an old format can't be read.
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
