//! Reads on a shard. They turn stored batches into records, and report an error for each gap in the
//! offsets that is due to damage.

use std::borrow::Cow;

use bytes::Bytes;

use super::shard::OpenLog;
use super::{Error, StoredRecord};
use crate::format::batch::BatchHeader;
use crate::format::record::RecordsIter;
use crate::format::stored;
use crate::units::{ByteCount, Offset, u64_of, usize_of};

/// A read proceeds in steps of at most this many bytes, or of one larger batch. The shard's appends
/// wait while a step runs.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// The first step assumes records of this size, so that a read of a few records stays small.
const RECORD_BYTES_GUESS: u64 = 512;

/// The records that a read has collected, in the order of their offsets.
pub(super) struct Chunk {
    pub records: Vec<StoredRecord>,
    /// The first offset that was not read.
    pub next_offset: u64,
    records_max: usize,
}

/// Reads up to `count` records. An error that follows some records is left to the next read.
pub(super) async fn records(log: &OpenLog, from: u64, count: usize) -> Result<Chunk, Error> {
    let log_end = log.check_offset(from)?;
    let mut chunk = Chunk::new(from, count);
    let mut step_bytes = u64_of(count).saturating_mul(RECORD_BYTES_GUESS);
    while chunk.next_offset < log_end && !chunk.is_full() {
        match chunk.read_step(log, ByteCount(step_bytes.min(STEP_BYTES_MAX))).await {
            Ok(()) => step_bytes = step_bytes.saturating_mul(2),
            Err(error) if chunk.records.is_empty() => return Err(error),
            Err(_) => break,
        }
        // A read from the cache never waits, so it would otherwise starve the appends.
        tokio::task::yield_now().await;
    }
    Ok(chunk)
}

/// Waits until the log has grown beyond `from`, and reads one step. An error that follows some
/// progress is left to the next read.
pub(super) async fn next_chunk(log: &OpenLog, from: u64) -> Result<Chunk, Error> {
    log.check_offset(from)?;
    log.partition.changed(Offset(from)).await;
    let mut chunk = Chunk::new(from, usize::MAX);
    match chunk.read_step(log, ByteCount(STEP_BYTES_MAX)).await {
        Err(error) if chunk.next_offset == from => Err(error),
        _ => Ok(chunk),
    }
}

/// The outcome of one attempt at a step.
#[derive(PartialEq, Eq)]
enum Attempt {
    Complete,
    /// The engine has run into damage, or has served a batch that does not decode.
    Undecodable,
}

impl Chunk {
    fn new(from: u64, records_max: usize) -> Chunk {
        Chunk { records: Vec::new(), next_offset: from, records_max }
    }

    fn is_full(&self) -> bool {
        self.records.len() >= self.records_max
    }

    /// Adds the records of the next `bytes` of the log.
    async fn read_step(&mut self, log: &OpenLog, bytes: ByteCount) -> Result<(), Error> {
        if self.attempt_step(log, bytes).await? == Attempt::Complete {
            return Ok(());
        }
        // The damage is newer than the engine's last check of the file. Make the engine check
        // again, so that it finds out which offsets are affected.
        log.partition.distrust();
        match self.attempt_step(log, bytes).await? {
            Attempt::Complete => Ok(()),
            Attempt::Undecodable => {
                Err(Error::Damaged { offsets: self.next_offset..self.next_offset + 1 })
            }
        }
    }

    async fn attempt_step(&mut self, log: &OpenLog, bytes: ByteCount) -> Result<Attempt, Error> {
        let log_end = log.partition.cursors().high_watermark;
        let mut batches = match log.partition.read(Offset(self.next_offset), bytes).await {
            Ok(batches) => batches,
            Err(error) if error.shows_damage() => return Ok(Attempt::Undecodable),
            Err(error) => return Err(Error::from_read(error)),
        };
        if batches.is_empty() {
            self.skip_to(log, log_end.0)?;
        }

        let mut unpacked_bytes = 0;
        while !batches.is_empty() && !self.is_full() && unpacked_bytes < STEP_BYTES_MAX {
            let Some((header, payload)) = take_batch(log, &mut batches) else {
                return Ok(Attempt::Undecodable);
            };
            unpacked_bytes += u64_of(payload.len());
            self.skip_to(log, header.base_offset.unsigned_abs())?;
            if self.add_batch(&header, &payload).is_none() {
                return Ok(Attempt::Undecodable);
            }
        }
        Ok(Attempt::Complete)
    }

    /// Skips the gap before `offset`. Fails if records in the gap were lost to damage, or if the
    /// log's start has moved past the read.
    fn skip_to(&mut self, log: &OpenLog, offset: u64) -> Result<(), Error> {
        if offset <= self.next_offset {
            return Ok(());
        }
        log.check_offset(self.next_offset)?;
        if let Some(offsets) = log.lost_in_gap(self.next_offset..offset) {
            return Err(Error::Damaged { offsets });
        }
        self.next_offset = offset;
        Ok(())
    }

    /// Adds the batch's records from `next_offset` on, until the chunk is full. Returns `None` if
    /// the batch is malformed.
    fn add_batch(&mut self, header: &BatchHeader, payload: &Bytes) -> Option<()> {
        let base_offset = u64::try_from(header.base_offset).ok()?;
        if !header.is_control() {
            for record in RecordsIter::new(header, payload) {
                let record = record.ok()?;
                let offset = base_offset.checked_add_signed(record.offset_delta.into())?;
                if self.is_full() {
                    return Some(());
                }
                if offset >= self.next_offset {
                    self.records.push(StoredRecord::new(offset, record, payload));
                    self.next_offset = offset + 1;
                }
            }
        }
        let batch_end = header.last_offset()?.0 + 1;
        self.next_offset = self.next_offset.max(batch_end);
        Some(())
    }
}

/// Splits the first batch off, and returns its header and its decompressed records. Returns `None`
/// if the batch is damaged.
fn take_batch(log: &OpenLog, batches: &mut Bytes) -> Option<(BatchHeader, Bytes)> {
    let stored_header = stored::header(batches).ok()?;
    let length = usize_of(stored_header.size.0);
    if length > batches.len() {
        return None;
    }
    let batch = batches.split_to(length);
    stored::check_crc(&stored_header, &batch).ok()?;

    let unpacked_max = log.partition.cell.log().config().decompressed_bytes_max;
    let (header, payload) = stored::unpack(&stored_header, &batch, unpacked_max).ok()?;
    let payload = match payload {
        Cow::Borrowed(uncompressed) => batch.slice_ref(uncompressed),
        Cow::Owned(decompressed) => decompressed.into(),
    };
    Some((header, payload))
}
