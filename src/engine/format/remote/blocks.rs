//! The block table at the end of an `.indexes` object. It divides the `.log` into *blocks* of whole
//! batches, each with a checksum. Unlike a batch's CRC, a block's checksum also covers the base
//! offsets and leader epochs.
//!
//! ```text
//! count u32 | first open offset i64, or -1 | blocks | zeros | CRC-32C u32
//! a block:    size u32 | end offset i64 | largest timestamp i64 | CRC-32C u32
//! ```
//!
//! Numbers are big-endian. The manifest has no key for the table's length, so zeros pad the table
//! to a length that follows from the size of the `.log`. The final checksum covers
//! `SegmentId::log`, the `.txnindex` before the table, and the table.

use bytes::BufMut;

use super::RemoteSegment;
use crate::format::compact::Reader;
use crate::units::{ByteCount, Offset, Position, Timestamp, u64_of, usize_of};

/// The maximum size of a block, unless it holds a single batch. The value is part of the format.
pub const BLOCK_BYTES_MAX: u64 = 1 << 20;

const CRC_BYTES: usize = size_of::<u32>();
const HEAD_BYTES: usize = size_of::<u32>() + size_of::<i64>();
const ENTRY_BYTES: usize = size_of::<u32>() + 2 * size_of::<i64>() + CRC_BYTES;

/// Consecutive batches of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Block {
    /// The block's position in the `.log`.
    pub at: Position,
    /// The block's size.
    pub size: ByteCount,
    /// The offset after its last batch.
    pub end: Offset,
    /// Its largest timestamp.
    pub max_timestamp: Timestamp,
    /// The CRC-32C of its bytes.
    pub crc: u32,
}

/// Everything that a reader needs to know about a segment, apart from its batches.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct BlockTable {
    /// The blocks, which fill the `.log`.
    pub blocks: Vec<Block>,
    /// The first offset of the oldest transaction that is open at the segment's end.
    pub first_open: Option<Offset>,
    /// The content of the `.txnindex`.
    pub transactions: Vec<u8>,
}

/// The padded size of the table for a `.log` of this size.
pub(super) fn table_bytes(log_size: ByteCount) -> u64 {
    // Any two neighbouring blocks together exceed `BLOCK_BYTES_MAX`, which bounds their number.
    let blocks_max = 2 * (log_size.0 / BLOCK_BYTES_MAX) + 1;
    u64_of(HEAD_BYTES + CRC_BYTES) + blocks_max * u64_of(ENTRY_BYTES)
}

impl BlockTable {
    /// Adds the next batch, which ends before the offset `end`. Returns the CRC of the batch's
    /// block, which the caller must extend with the batch's bytes.
    pub fn add_batch(&mut self, size: ByteCount, end: Offset, time: Timestamp) -> &mut u32 {
        let fits_last_block =
            self.blocks.last().is_some_and(|last| last.size.0 + size.0 <= BLOCK_BYTES_MAX);
        if !fits_last_block {
            let at = Position(self.log_size().0);
            self.blocks.push(Block { at, size: ByteCount(0), end, max_timestamp: time, crc: 0 });
        }
        let block = self.blocks.last_mut().expect("there is a block now");
        block.end = end;
        block.max_timestamp = block.max_timestamp.max(time);
        block.size += size;
        &mut block.crc
    }

    /// Encodes the bytes of [`RemoteSegment::table_range`]. `log_checksum` is the `log` field of
    /// the segment's id.
    pub fn encode(&self, log_checksum: [u8; 8]) -> Vec<u8> {
        let to_u32 = |number: u64| u32::try_from(number).expect("a segment is below 2 GiB");
        let mut out = self.transactions.clone();
        let crc_at = out.len() + usize_of(table_bytes(self.log_size())) - CRC_BYTES;

        out.put_u32(to_u32(u64_of(self.blocks.len())));
        out.put_i64(self.first_open.map_or(-1, Offset::to_wire));
        for block in &self.blocks {
            out.put_u32(to_u32(block.size.0));
            out.put_u64(block.end.0);
            out.put_i64(block.max_timestamp.0);
            out.put_u32(block.crc);
        }

        assert!(out.len() <= crc_at);
        out.resize(crc_at, 0);
        let crc = checksum(log_checksum, &out);
        out.put_u32(crc);
        out
    }

    /// Decodes the bytes of [`RemoteSegment::table_range`]. Returns `None` if they are damaged, or
    /// belong to another segment.
    pub fn decode(segment: &RemoteSegment, bytes: &[u8]) -> Option<BlockTable> {
        let (covered, crc) = bytes.split_last_chunk()?;
        if checksum(segment.id.log, covered) != u32::from_be_bytes(*crc) {
            return None;
        }

        let mut reader = Reader::new(covered);
        let transaction_bytes = bytes.len().checked_sub(usize_of(table_bytes(segment.size)))?;
        let transactions = reader.take(transaction_bytes).ok()?.to_vec();
        let block_count = reader.i32().ok()?;
        let first_open = Offset::from_wire(reader.i64().ok()?);
        let mut table = BlockTable { blocks: Vec::new(), first_open, transactions };
        for _ in 0..block_count {
            let block = read_block(&mut reader, Position(table.log_size().0))?;
            table.blocks.push(block);
        }

        let is_sorted = table.blocks.is_sorted_by(|block, next| block.end < next.end);
        let covers_log = table.log_size() == segment.size;
        (is_sorted && covers_log).then_some(table)
    }

    fn log_size(&self) -> ByteCount {
        ByteCount(self.blocks.last().map_or(0, |last| last.at.0 + last.size.0))
    }
}

/// Reads the entry of the block that begins at `at` in the `.log`.
fn read_block(reader: &mut Reader<'_>, at: Position) -> Option<Block> {
    let size = u64::try_from(reader.i32().ok()?).ok()?;
    if size == 0 {
        return None;
    }
    Some(Block {
        at,
        size: ByteCount(size),
        end: Offset::from_wire(reader.i64().ok()?)?,
        max_timestamp: Timestamp(reader.i64().ok()?),
        crc: reader.i32().ok()?.cast_unsigned(),
    })
}

fn checksum(log_checksum: [u8; 8], covered: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&log_checksum), covered)
}
