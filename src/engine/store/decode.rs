//! Turns the batches of a read into records, one at a time. A follower does this on its own thread,
//! so that the shard only copies the bytes.

use std::borrow::Cow;

use bytes::{Buf, Bytes};

use super::StoredRecord;
use crate::format::batch::BatchHeader;
use crate::format::record::RecordsIter;
use crate::format::stored;
use crate::units::{ByteCount, usize_of};

/// Whole batches whose offsets have no gap that is due to damage. Their checksums are unchecked.
#[derive(Debug)]
pub(super) struct Chunk {
    pub batches: Bytes,
    /// The first offset that was not returned yet.
    pub next_offset: u64,
    /// The offset at which the next chunk begins, if these batches are intact.
    pub end: u64,
    unpacked_bytes_max: ByteCount,
    /// The remaining records of the current batch. The header counts only those.
    current: Option<(BatchHeader, Bytes)>,
}

/// The batch at [`Chunk::next_offset`] is damaged.
pub(super) struct Undecodable;

impl Chunk {
    pub fn new(batches: Bytes, from: u64, end: u64, unpacked_bytes_max: ByteCount) -> Chunk {
        Chunk { batches, next_offset: from, end, unpacked_bytes_max, current: None }
    }

    pub fn empty(offset: u64) -> Chunk {
        Chunk::new(Bytes::new(), offset, offset, ByteCount(0))
    }

    /// Returns the next record. After the last one, or an error, the chunk is empty.
    pub fn next(&mut self) -> Result<Option<StoredRecord>, Undecodable> {
        let result = self.decode_next();
        match result {
            Ok(Some(_)) => {}
            Ok(None) => *self = Chunk::empty(self.end),
            Err(Undecodable) => *self = Chunk::empty(self.next_offset),
        }
        result
    }

    fn decode_next(&mut self) -> Result<Option<StoredRecord>, Undecodable> {
        loop {
            let Some((header, payload)) = &mut self.current else {
                if self.batches.is_empty() {
                    return Ok(None);
                }
                let batch = self.take_batch().ok_or(Undecodable)?;
                self.current = Some(batch).filter(|(header, _)| !header.is_control());
                continue;
            };
            let mut records = RecordsIter::new(header, payload);
            let Some(view) = records.next().transpose().map_err(|_| Undecodable)? else {
                self.current = None;
                continue;
            };
            let base_offset = header.base_offset.unsigned_abs();
            let offset =
                base_offset.checked_add_signed(view.offset_delta.into()).ok_or(Undecodable)?;
            let record =
                (self.next_offset <= offset).then(|| StoredRecord::new(offset, view, payload));
            let decoded_bytes = payload.len() - records.bytes_left();
            payload.advance(decoded_bytes);
            header.record_count -= 1;
            if record.is_some() {
                self.next_offset = offset + 1;
                return Ok(record);
            }
        }
    }

    /// Splits the first batch off, and returns its header and its decompressed records.
    fn take_batch(&mut self) -> Option<(BatchHeader, Bytes)> {
        let stored_header = stored::header(&self.batches).ok()?;
        let batch = self.batches.split_to(usize_of(stored_header.size.0));
        stored::check_crc(&stored_header, &batch).ok()?;
        let (header, payload) =
            stored::unpack(&stored_header, &batch, self.unpacked_bytes_max).ok()?;
        let payload = match payload {
            Cow::Borrowed(uncompressed) => batch.slice_ref(uncompressed),
            Cow::Owned(decompressed) => decompressed.into(),
        };
        Some((header, payload))
    }
}
