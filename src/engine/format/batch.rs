//! Record batch v2, the unit of append and of the CRC.
//!
//! ```text
//!  0 base offset i64          23 last offset delta i32     51 producer epoch i16
//!  8 batch length i32         27 base timestamp i64        53 base sequence i32
//! 12 leader epoch i32         35 max timestamp i64         57 record count i32
//! 16 magic i8 (2)             43 producer id i64           61 records ...
//! 17 crc u32 of [21, end)
//! 21 attributes i16
//! ```
//!
//! Numbers are big-endian. The base offset, the length, the leader epoch and the magic (the
//! format's version) lie outside the CRC, so the CRC stays valid when a broker assigns offsets.
//! Kafka's `DefaultRecordBatch` defines the format.

use bytes::{Bytes, BytesMut};
use crc_fast::{CrcAlgorithm, Digest};

use crate::units::{
    ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, byte_count,
    u64_of, usize_of,
};

const BASE_OFFSET_AT: usize = 0;
pub(crate) const LENGTH_AT: usize = BASE_OFFSET_AT + size_of::<i64>();
pub(crate) const LEADER_EPOCH_AT: usize = LENGTH_AT + size_of::<i32>();
pub(crate) const MAGIC_AT: usize = LEADER_EPOCH_AT + size_of::<i32>();
pub(crate) const CRC_AT: usize = MAGIC_AT + size_of::<i8>();
/// The position of the attributes in a batch. The CRC covers everything from here on.
pub const ATTRIBUTES_AT: usize = CRC_AT + size_of::<u32>();
/// The position of the last offset delta in a batch.
pub const LAST_OFFSET_DELTA_AT: usize = ATTRIBUTES_AT + size_of::<i16>();
const BASE_TIMESTAMP_AT: usize = LAST_OFFSET_DELTA_AT + size_of::<i32>();
const MAX_TIMESTAMP_AT: usize = BASE_TIMESTAMP_AT + size_of::<i64>();
const PRODUCER_ID_AT: usize = MAX_TIMESTAMP_AT + size_of::<i64>();
const PRODUCER_EPOCH_AT: usize = PRODUCER_ID_AT + size_of::<i64>();
const BASE_SEQUENCE_AT: usize = PRODUCER_EPOCH_AT + size_of::<i16>();
const RECORD_COUNT_AT: usize = BASE_SEQUENCE_AT + size_of::<i32>();

/// Length of a batch header, and so of the smallest batch.
pub const HEADER_BYTES: usize = RECORD_COUNT_AT + size_of::<i32>();
/// Length of a [`Prefix`].
pub(crate) const PREFIX_BYTES: usize = MAGIC_AT + size_of::<i8>();
/// The bytes that the length field does not count: the base offset and the field itself.
pub const LENGTH_OVERHEAD_BYTES: usize = LENGTH_AT + size_of::<i32>();
/// The only magic that clients may send to a Kafka 4 broker.
pub const MAGIC_V2: i8 = 2;

const _: () = assert!(HEADER_BYTES == 61);
const _: () = assert!(LENGTH_OVERHEAD_BYTES == 12);
const _: () = assert!(ATTRIBUTES_AT == 21);

const CODEC_MASK: i16 = 0x07;
pub(crate) const LOG_APPEND_TIME: i16 = 0x08;
pub(crate) const TRANSACTIONAL: i16 = 0x10;
pub(crate) const CONTROL: i16 = 0x20;
pub(crate) const DELETE_HORIZON: i16 = 0x40;

/// The codec that compresses a batch's records. The low three bits of the attributes name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Codec {
    /// Not compressed.
    None,
    /// RFC 1952.
    Gzip,
    /// Raw snappy blocks in xerial's framing.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard frames.
    Zstd,
}

impl Codec {
    /// The codec's value in the attributes.
    pub fn attribute(self) -> i16 {
        match self {
            Codec::None => 0,
            Codec::Gzip => 1,
            Codec::Snappy => 2,
            Codec::Lz4 => 3,
            Codec::Zstd => 4,
        }
    }

    /// Kafka's name of the codec, as `kafka-dump-log` prints it.
    pub fn name(self) -> &'static str {
        match self {
            Codec::None => "none",
            Codec::Gzip => "gzip",
            Codec::Snappy => "snappy",
            Codec::Lz4 => "lz4",
            Codec::Zstd => "zstd",
        }
    }
}

/// The reason why bytes are not a batch that may be appended or served.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BatchError {
    /// There are fewer bytes than a header has, or than the header announces.
    #[error("the batch needs {needed} bytes and has {present}")]
    Truncated {
        /// The size of the complete batch.
        needed: u64,
        /// The number of available bytes.
        present: u64,
    },
    /// The length field is too small to cover the header.
    #[error("batch length {0} is below that of a header")]
    Length(i32),
    /// The magic is not 2.
    #[error("magic {0} is not supported, only 2 is")]
    Magic(i8),
    /// The stored CRC-32C does not match the bytes.
    #[error("CRC-32C is {stored:#010x}, the bytes have {computed:#010x}")]
    Crc {
        /// The CRC in the header.
        stored: u32,
        /// The CRC of the bytes.
        computed: u32,
    },
    /// The codec bits have a value from 5 to 7, which names no codec.
    #[error("unknown compression codec {0}")]
    Codec(i16),
}

/// The fields that have the same positions in all formats, also in those of [`super::legacy`].
pub(crate) struct Prefix {
    /// The base offset in format 2, and the last offset in the older formats.
    pub offset: i64,
    /// The number of bytes after the length field.
    pub length: i32,
    pub magic: i8,
}

impl Prefix {
    /// Reads the fields without checking any.
    pub fn decode(bytes: &[u8; PREFIX_BYTES]) -> Prefix {
        Prefix {
            offset: i64_at(bytes, BASE_OFFSET_AT),
            length: i32_at(bytes, LENGTH_AT),
            magic: i8::from_be_bytes([bytes[MAGIC_AT]]),
        }
    }
}

/// The decoded fields of the 61 bytes before the records. At most the length and the magic have
/// been checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchHeader {
    /// The first offset that the batch covers. A client sends 0.
    pub base_offset: i64,
    /// The size of the batch, including its header.
    pub size: ByteCount,
    /// The epoch of the leader that appended the batch.
    pub leader_epoch: LeaderEpoch,
    /// CRC-32C as stored.
    pub crc: u32,
    /// Codec, timestamp type and flags.
    pub attributes: i16,
    /// Last offset minus base offset.
    pub last_offset_delta: i32,
    /// The timestamp that the records' deltas are relative to. It may also be the delete horizon:
    /// the time after which compaction may remove the batch's tombstones and markers.
    pub base_timestamp: Timestamp,
    /// Largest timestamp of the batch.
    pub max_timestamp: Timestamp,
    /// The producer's id, or -1 if the producer is not idempotent.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: ProducerEpoch,
    /// Sequence number of the first record.
    pub base_sequence: Sequence,
    /// The number of records that the batch announces.
    pub record_count: i32,
}

impl BatchHeader {
    /// Reads the header at the start of `bytes`, which need not hold the whole batch.
    ///
    /// # Errors
    /// `BatchError::Truncated` below 61 bytes, [`BatchError::Length`], [`BatchError::Magic`].
    pub fn decode(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
        let Some(head) = bytes.first_chunk::<HEADER_BYTES>() else {
            let needed = u64_of(HEADER_BYTES);
            let present = u64_of(bytes.len());
            return Err(BatchError::Truncated { needed, present });
        };
        let length = i32_at(head, LENGTH_AT);
        let Ok(counted_bytes) = u64::try_from(length) else {
            return Err(BatchError::Length(length));
        };
        let size = counted_bytes + u64_of(LENGTH_OVERHEAD_BYTES);
        if size < u64_of(HEADER_BYTES) {
            return Err(BatchError::Length(length));
        }
        let magic = i8::from_be_bytes([head[MAGIC_AT]]);
        if magic != MAGIC_V2 {
            return Err(BatchError::Magic(magic));
        }
        Ok(BatchHeader::decode_unchecked(head))
    }

    /// Reads a header whatever its length and its magic are, for the tools that show damaged
    /// batches. A negative length counts as its absolute value.
    #[inline]
    pub(crate) fn decode_unchecked(head: &[u8; HEADER_BYTES]) -> BatchHeader {
        let counted_bytes = u64::from(i32_at(head, LENGTH_AT).unsigned_abs());
        BatchHeader {
            base_offset: i64_at(head, BASE_OFFSET_AT),
            size: ByteCount(counted_bytes + u64_of(LENGTH_OVERHEAD_BYTES)),
            leader_epoch: LeaderEpoch(i32_at(head, LEADER_EPOCH_AT)),
            crc: u32::from_be_bytes(array_at(head, CRC_AT)),
            attributes: i16_at(head, ATTRIBUTES_AT),
            last_offset_delta: i32_at(head, LAST_OFFSET_DELTA_AT),
            base_timestamp: Timestamp(i64_at(head, BASE_TIMESTAMP_AT)),
            max_timestamp: Timestamp(i64_at(head, MAX_TIMESTAMP_AT)),
            producer_id: ProducerId(i64_at(head, PRODUCER_ID_AT)),
            producer_epoch: ProducerEpoch(i16_at(head, PRODUCER_EPOCH_AT)),
            base_sequence: Sequence(i32_at(head, BASE_SEQUENCE_AT)),
            record_count: i32_at(head, RECORD_COUNT_AT),
        }
    }

    /// The codec that compresses the records.
    ///
    /// # Errors
    /// [`BatchError::Codec`] if the attributes name no codec.
    pub fn codec(&self) -> Result<Codec, BatchError> {
        match self.attributes & CODEC_MASK {
            0 => Ok(Codec::None),
            1 => Ok(Codec::Gzip),
            2 => Ok(Codec::Snappy),
            3 => Ok(Codec::Lz4),
            4 => Ok(Codec::Zstd),
            other => Err(BatchError::Codec(other)),
        }
    }

    /// Whether every record has the batch's max timestamp (attribute bit 3).
    pub fn is_log_append_time(&self) -> bool {
        self.attributes & LOG_APPEND_TIME != 0
    }

    /// Whether the batch is part of a transaction (bit 4).
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether the batch holds control records (bit 5).
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// Whether the base timestamp is a delete horizon (bit 6).
    pub fn has_delete_horizon(&self) -> bool {
        self.attributes & DELETE_HORIZON != 0
    }

    /// The base offset of a stored batch, or `None` if it is negative, which is invalid on disk.
    pub fn base(&self) -> Option<Offset> {
        Offset::from_wire(self.base_offset)
    }

    /// The last offset that a stored batch covers. Returns `None` if the delta or the sum is
    /// negative, or if the sum overflows.
    pub fn last_offset(&self) -> Option<Offset> {
        if self.last_offset_delta < 0 {
            return None;
        }
        let last_offset = self.base_offset.checked_add(i64::from(self.last_offset_delta))?;
        Offset::from_wire(last_offset)
    }

    /// The sequence number of the last record, or -1 if the producer is not idempotent. For a
    /// damaged header, the result is the same as Kafka's (`DefaultRecordBatch.lastSequence`).
    pub fn last_sequence(&self) -> Sequence {
        match self.base_sequence {
            Sequence(-1) => Sequence(-1),
            _ => self.sequence_at(self.last_offset_delta),
        }
    }

    /// The sequence number of the record that comes `delta` records after the first one. After
    /// 2^31 - 1 comes 0 (Kafka's `incrementSequence`).
    ///
    /// The arithmetic wraps as Java's does, because a damaged header may hold any number.
    pub fn sequence_at(&self, delta: i32) -> Sequence {
        let base = self.base_sequence.0;
        let passes_maximum = base > i32::MAX.wrapping_sub(delta);
        if passes_maximum {
            let steps_to_maximum = i32::MAX.wrapping_sub(base);
            Sequence(delta.wrapping_sub(steps_to_maximum).wrapping_sub(1))
        } else {
            Sequence(base.wrapping_add(delta))
        }
    }
}

/// A complete batch whose length and CRC have been checked. It owns its bytes, which are usually a
/// slice of the network frame in which they arrived.
#[derive(Debug)]
pub struct RecordBatch {
    header: BatchHeader,
    bytes: BytesMut,
}

impl RecordBatch {
    /// Checks that `bytes` hold exactly one batch, and takes ownership of them.
    ///
    /// # Errors
    /// Every `BatchError`: `BatchError::Truncated` also when bytes are left over.
    pub fn decode(bytes: BytesMut) -> Result<RecordBatch, BatchError> {
        let header = BatchHeader::decode(&bytes)?;
        if header.size.0 != u64_of(bytes.len()) {
            let needed = header.size.0;
            let present = u64_of(bytes.len());
            return Err(BatchError::Truncated { needed, present });
        }
        check_crc(&header, &bytes)?;
        header.codec()?;
        Ok(RecordBatch { header, bytes })
    }

    /// Takes a batch whose checksum this process has just computed.
    pub(super) fn just_encoded(bytes: BytesMut) -> RecordBatch {
        let header = BatchHeader::decode(&bytes).expect("it was encoded just now");
        RecordBatch { header, bytes }
    }

    /// The header, with all changes made so far.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The size of the batch, including its header.
    pub fn size(&self) -> ByteCount {
        byte_count(self.bytes.len())
    }

    /// The bytes of the header and the records.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The records after the header, which are compressed if the header names a codec.
    pub fn payload(&self) -> &[u8] {
        &self.bytes[HEADER_BYTES..]
    }

    /// The number of offsets that the batch covers.
    ///
    /// # Panics
    /// When the last offset delta is negative, which validation refuses.
    pub fn offsets(&self) -> u64 {
        u64::try_from(self.header.last_offset_delta).expect("validated before") + 1
    }

    /// Writes base offset and leader epoch in place; the CRC stays valid.
    pub fn assign(&mut self, base_offset: Offset, epoch: LeaderEpoch) {
        self.header.base_offset = base_offset.to_wire();
        self.header.leader_epoch = epoch;
        put(&mut self.bytes, BASE_OFFSET_AT, &base_offset.to_wire().to_be_bytes());
        put(&mut self.bytes, LEADER_EPOCH_AT, &epoch.0.to_be_bytes());
    }

    /// Sets the timestamp type and the max timestamp in place, and recomputes the CRC. Does nothing
    /// if the batch already has both values (`DefaultRecordBatch.setMaxTimestamp`).
    pub fn set_max_timestamp(&mut self, is_log_append_time: bool, max_timestamp: Timestamp) {
        let header = &mut self.header;
        if header.is_log_append_time() == is_log_append_time
            && header.max_timestamp == max_timestamp
        {
            return;
        }

        // Only the low byte of the attributes is ever interpreted; Kafka writes the rest as zero.
        header.attributes &= 0x00ff;
        if is_log_append_time {
            header.attributes |= LOG_APPEND_TIME;
        } else {
            header.attributes &= !LOG_APPEND_TIME;
        }
        header.max_timestamp = max_timestamp;

        // The CRC covers both fields.
        put(&mut self.bytes, ATTRIBUTES_AT, &self.header.attributes.to_be_bytes());
        put(&mut self.bytes, MAX_TIMESTAMP_AT, &max_timestamp.0.to_be_bytes());
        self.header.crc = crc32c::crc32c(&self.bytes[ATTRIBUTES_AT..]);
        put(&mut self.bytes, CRC_AT, &self.header.crc.to_be_bytes());
    }

    /// Returns the bytes for writing, without copying them.
    pub fn freeze(self) -> Bytes {
        self.bytes.freeze()
    }
}

/// Checks the CRC of a whole batch.
///
/// # Errors
/// `BatchError::Truncated` when `bytes` are fewer than the header says, [`BatchError::Crc`].
pub fn check_crc(header: &BatchHeader, bytes: &[u8]) -> Result<(), BatchError> {
    let Some(batch) = bytes.get(..usize_of(header.size.0)) else {
        let needed = header.size.0;
        let present = u64_of(bytes.len());
        return Err(BatchError::Truncated { needed, present });
    };
    let computed = crc_fast::crc32_iscsi(&batch[ATTRIBUTES_AT..]);
    if computed == header.crc {
        Ok(())
    } else {
        Err(BatchError::Crc { stored: header.crc, computed })
    }
}

/// Extends the CRC of some bytes, which is 0 for none, over the bytes that follow them.
pub(super) fn continue_crc(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    u32::try_from(digest.finalize()).expect("a CRC of 32 bits")
}

/// Overwrites the length and the magic of the header at the start of `bytes`. The CRC covers
/// neither field.
pub(crate) fn set_framing(bytes: &mut [u8], size: ByteCount) {
    let length = i32::try_from(size.0 - u64_of(LENGTH_OVERHEAD_BYTES)).unwrap_or(i32::MAX);
    bytes[LENGTH_AT..LEADER_EPOCH_AT].copy_from_slice(&length.to_be_bytes());
    bytes[MAGIC_AT..CRC_AT].copy_from_slice(&MAGIC_V2.to_be_bytes());
}

/// Encodes a batch from a header and a payload. The size and the CRC in `header` are ignored, and
/// computed from the bytes.
pub fn encode(header: &BatchHeader, payload: &[u8]) -> BytesMut {
    let size = HEADER_BYTES + payload.len();
    let length =
        i32::try_from(size - LENGTH_OVERHEAD_BYTES).expect("a batch is shorter than 2^31 bytes");
    let mut bytes = BytesMut::with_capacity(size);
    bytes.extend_from_slice(&header.base_offset.to_be_bytes());
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(&header.leader_epoch.0.to_be_bytes());
    bytes.extend_from_slice(&MAGIC_V2.to_be_bytes());
    bytes.extend_from_slice(&0_u32.to_be_bytes());
    bytes.extend_from_slice(&header.attributes.to_be_bytes());
    bytes.extend_from_slice(&header.last_offset_delta.to_be_bytes());
    bytes.extend_from_slice(&header.base_timestamp.0.to_be_bytes());
    bytes.extend_from_slice(&header.max_timestamp.0.to_be_bytes());
    bytes.extend_from_slice(&header.producer_id.0.to_be_bytes());
    bytes.extend_from_slice(&header.producer_epoch.0.to_be_bytes());
    bytes.extend_from_slice(&header.base_sequence.0.to_be_bytes());
    bytes.extend_from_slice(&header.record_count.to_be_bytes());
    bytes.extend_from_slice(payload);
    let crc = crc32c::crc32c(&bytes[ATTRIBUTES_AT..]);
    put(&mut bytes, CRC_AT, &crc.to_be_bytes());
    bytes
}

/// Writes a header, with length and CRC, into the first [`HEADER_BYTES`] of `bytes`. The rest of
/// `bytes` is the payload, which therefore need not be copied.
///
/// # Panics
/// If `bytes` is shorter than a header.
pub fn encode_in_place(header: &BatchHeader, bytes: &mut [u8]) {
    bytes[..HEADER_BYTES].copy_from_slice(&encode(header, &[]));
    set_framing(bytes, byte_count(bytes.len()));
    let crc = crc32c::crc32c(&bytes[ATTRIBUTES_AT..]);
    bytes[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
}

fn put(bytes: &mut BytesMut, at: usize, value: &[u8]) {
    bytes[at..at + value.len()].copy_from_slice(value);
}

fn array_at<const N: usize, const BYTES: usize>(head: &[u8; BYTES], at: usize) -> [u8; N] {
    *head[at..].first_chunk().expect("the header is longer than its last field's place")
}

fn i64_at<const BYTES: usize>(head: &[u8; BYTES], at: usize) -> i64 {
    i64::from_be_bytes(array_at(head, at))
}

fn i32_at<const BYTES: usize>(head: &[u8; BYTES], at: usize) -> i32 {
    i32::from_be_bytes(array_at(head, at))
}

fn i16_at(head: &[u8; HEADER_BYTES], at: usize) -> i16 {
    i16::from_be_bytes(array_at(head, at))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(record_count: i32) -> BytesMut {
        let header = BatchHeader {
            base_offset: 0,
            size: ByteCount(0),
            leader_epoch: LeaderEpoch(-1),
            crc: 0,
            attributes: 0,
            last_offset_delta: record_count - 1,
            base_timestamp: Timestamp(1_000),
            max_timestamp: Timestamp(1_005),
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(1),
            base_sequence: Sequence(i32::MAX),
            record_count,
        };
        encode(&header, b"records")
    }

    #[test]
    fn offsets_and_epoch_are_assigned_without_touching_the_crc() {
        let mut batch = RecordBatch::decode(sample(2)).expect("valid");
        let crc = batch.header().crc;
        batch.assign(Offset(42), LeaderEpoch(3));
        let again = RecordBatch::decode(BytesMut::from(batch.as_bytes())).expect("still valid");
        assert_eq!(again.header().base(), Some(Offset(42)));
        assert_eq!(again.header().last_offset(), Some(Offset(43)));
        assert_eq!(again.header().leader_epoch, LeaderEpoch(3));
        assert_eq!(again.header().crc, crc);
        assert_eq!(again.header().last_sequence(), Sequence(0));
    }

    #[test]
    fn log_append_time_changes_type_time_and_crc() {
        let mut batch = RecordBatch::decode(sample(1)).expect("valid");
        let crc = batch.header().crc;
        batch.set_max_timestamp(true, Timestamp(9));
        let again = RecordBatch::decode(BytesMut::from(batch.as_bytes())).expect("valid");
        assert!(again.header().is_log_append_time());
        assert_eq!(again.header().max_timestamp, Timestamp(9));
        assert_ne!(again.header().crc, crc);
    }

    #[test]
    fn every_flipped_bit_behind_the_crc_is_found() {
        let good = sample(1);
        for at in ATTRIBUTES_AT..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            let error = RecordBatch::decode(bad).expect_err("a flipped bit");
            assert!(matches!(error, BatchError::Crc { .. }), "byte {at}: {error}");
        }
    }

    #[test]
    fn lengths_that_lie_are_refused() {
        for (length, expected) in [(-1, BatchError::Length(-1)), (48, BatchError::Length(48))] {
            let mut bad = sample(1);
            put(&mut bad, LENGTH_AT, &i32::to_be_bytes(length));
            assert_eq!(RecordBatch::decode(bad).expect_err("refused"), expected);
        }
        let mut long = sample(1);
        long.extend_from_slice(b"x");
        assert!(matches!(RecordBatch::decode(long), Err(BatchError::Truncated { .. })));
    }
}
