//! The block table at the end of an `.indexes` object. It divides the `.log` into *blocks* of whole
//! batches, each with a checksum. Unlike a batch's own, that also covers offsets and epochs.
//!
//! ```text
//! count u32 | first open offset i64, or -1 | blocks | zeros | CRC-32C u32
//! a block:    size u32 | end offset i64 | largest timestamp i64 | CRC-32C u32
//! ```
//!
//! Numbers are big-endian. The zeros give the table a length that follows from the size of the
//! `.log`, since the manifest has no key for it. The last checksum covers `SegmentId::log`, the
//! `.txnindex` before the table, and the table.

use bytes::BufMut;

use super::RemoteSegment;
use crate::format::compact::Reader;
use crate::units::{ByteCount, Offset, Position, Timestamp, u64_of, usize_of};

/// Only a block of a single batch is larger. The value belongs to the format.
pub const BLOCK_BYTES_MAX: u64 = 1 << 20;

const CRC_BYTES: usize = size_of::<u32>();
const HEAD_BYTES: usize = size_of::<u32>() + size_of::<i64>();
const ENTRY_BYTES: usize = size_of::<u32>() + 2 * size_of::<i64>() + CRC_BYTES;

/// Consecutive batches of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Block {
    /// Its position in the `.log`.
    pub at: Position,
    /// Its size.
    pub size: ByteCount,
    /// The offset after its last batch.
    pub end: Offset,
    /// Its largest timestamp.
    pub max_timestamp: Timestamp,
    /// The CRC-32C of its bytes.
    pub crc: u32,
}

/// All that a reader needs of a segment besides its batches.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct BlockTable {
    /// The blocks, which fill the `.log`.
    pub blocks: Vec<Block>,
    /// The first offset of the oldest transaction that is open at the segment's end.
    pub first_open: Option<Offset>,
    /// The content of the `.txnindex`.
    pub transactions: Vec<u8>,
}

/// Any two neighbouring blocks together exceed [`BLOCK_BYTES_MAX`], which bounds their number.
pub(super) fn table_bytes(log: ByteCount) -> u64 {
    u64_of(HEAD_BYTES + CRC_BYTES) + (2 * (log.0 / BLOCK_BYTES_MAX) + 1) * u64_of(ENTRY_BYTES)
}

impl BlockTable {
    /// Adds the next batch, and returns the checksum that the caller extends by its bytes.
    pub fn add_batch(&mut self, size: ByteCount, end: Offset, time: Timestamp) -> &mut u32 {
        if self.blocks.last().is_none_or(|it| BLOCK_BYTES_MAX < it.size.0 + size.0) {
            let at = Position(self.log_size().0);
            self.blocks.push(Block { at, size: ByteCount(0), end, max_timestamp: time, crc: 0 });
        }
        let block = self.blocks.last_mut().expect("there is a block now");
        block.end = end;
        block.max_timestamp = block.max_timestamp.max(time);
        block.size += size;
        &mut block.crc
    }

    /// The bytes of [`RemoteSegment::table_range`], for the `.log` with this checksum.
    pub fn encode(&self, log: [u8; 8]) -> Vec<u8> {
        let small = |number: u64| u32::try_from(number).expect("a segment is below 2 GiB");
        let mut out = self.transactions.clone();
        let length = out.len() + usize_of(table_bytes(self.log_size())) - CRC_BYTES;
        out.put_u32(small(u64_of(self.blocks.len())));
        out.put_i64(self.first_open.map_or(-1, Offset::to_wire));
        for block in &self.blocks {
            out.put_u32(small(block.size.0));
            out.put_u64(block.end.0);
            out.put_i64(block.max_timestamp.0);
            out.put_u32(block.crc);
        }
        assert!(out.len() <= length);
        out.resize(length, 0);
        out.put_u32(checksum(log, &out));
        out
    }

    /// Returns `None` if the bytes are damaged, or belong to another segment.
    pub fn decode(segment: &RemoteSegment, bytes: &[u8]) -> Option<BlockTable> {
        let (covered, crc) = bytes.split_last_chunk()?;
        if checksum(segment.id.log, covered) != u32::from_be_bytes(*crc) {
            return None;
        }
        let mut reader = Reader::new(covered);
        let length = bytes.len().checked_sub(usize_of(table_bytes(segment.size)))?;
        let transactions = reader.take(length).ok()?.to_vec();
        let count = reader.i32().ok()?;
        let first_open = Offset::from_wire(reader.i64().ok()?);
        let mut table = BlockTable { blocks: Vec::new(), first_open, transactions };
        for _ in 0..count {
            table.blocks.push(Block {
                at: Position(table.log_size().0),
                size: ByteCount(reader.i32().ok()?.try_into().ok().filter(|it| *it != 0)?),
                end: Offset::from_wire(reader.i64().ok()?)?,
                max_timestamp: Timestamp(reader.i64().ok()?),
                crc: reader.i32().ok()?.cast_unsigned(),
            });
        }
        let is_sorted = table.blocks.is_sorted_by(|a, b| a.end < b.end);
        (is_sorted && table.log_size() == segment.size).then_some(table)
    }

    fn log_size(&self) -> ByteCount {
        ByteCount(self.blocks.last().map_or(0, |it| it.at.0 + it.size.0))
    }
}

fn checksum(log: [u8; 8], covered: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&log), covered)
}
