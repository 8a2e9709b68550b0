//! Reads on a shard: from stored batches to records, with an error for each gap that is a loss.

use std::borrow::Cow;

use bytes::Bytes;

use super::shard::OpenLog;
use super::{Error, StoredRecord};
use crate::format::batch::BatchHeader;
use crate::format::record::RecordsIter;
use crate::format::stored;
use crate::units::{ByteCount, Offset, u64_of, usize_of};

/// One step of a read takes at most so many bytes, or one batch. Appends wait for that long.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// The first step assumes records of this size, so that a read of a few records stays small.
const RECORD_BYTES_GUESS: u64 = 512;

/// Records in the order of their offsets.
pub(super) struct Chunk {
    pub records: Vec<StoredRecord>,
    /// The first offset that was not read.
    pub next: u64,
    records_max: usize,
}

/// Reads up to `count` records. An error that follows some records is left to the next read.
pub(super) async fn records(log: &OpenLog, from: u64, count: usize) -> Result<Chunk, Error> {
    let end = log.check_offset(from)?;
    let mut chunk = Chunk { records: Vec::new(), next: from, records_max: count };
    let mut bytes = u64_of(count).saturating_mul(RECORD_BYTES_GUESS);
    while chunk.next < end && !chunk.is_full() {
        match chunk.step(log, ByteCount(bytes.min(STEP_BYTES_MAX))).await {
            Err(error) if chunk.records.is_empty() => return Err(error),
            Err(_) => break,
            Ok(()) => bytes = bytes.saturating_mul(2),
        }
        // Cached bytes are read without a wait, and appends need their turn.
        tokio::task::yield_now().await;
    }
    Ok(chunk)
}

/// Waits until the log has grown beyond `from`, and reads one step.
pub(super) async fn next_chunk(log: &OpenLog, from: u64) -> Result<Chunk, Error> {
    log.check_offset(from)?;
    log.partition.changed(Offset(from)).await;
    let mut chunk = Chunk { records: Vec::new(), next: from, records_max: usize::MAX };
    match chunk.step(log, ByteCount(STEP_BYTES_MAX)).await {
        Err(error) if chunk.next == from => Err(error),
        _ => Ok(chunk),
    }
}

/// A batch that the engine has served does not decode.
struct Undecodable;

impl Chunk {
    fn is_full(&self) -> bool {
        self.records_max <= self.records.len()
    }

    async fn step(&mut self, log: &OpenLog, bytes: ByteCount) -> Result<(), Error> {
        if self.try_step(log, bytes).await?.is_ok() {
            return Ok(());
        }
        // The damage is newer than the engine's last check, which finds its extent when repeated.
        log.partition.distrust();
        let repeated = self.try_step(log, bytes).await?;
        repeated.map_err(|Undecodable| Error::Damaged { offsets: self.next..self.next + 1 })
    }

    async fn try_step(
        &mut self,
        log: &OpenLog,
        bytes: ByteCount,
    ) -> Result<Result<(), Undecodable>, Error> {
        let end = log.partition.cursors().high_watermark;
        let mut batches = match log.partition.read(Offset(self.next), bytes).await {
            Err(error) if error.shows_damage() => return Ok(Err(Undecodable)),
            read => read.map_err(Error::of_read)?,
        };
        if batches.is_empty() {
            self.skip_to(log, end.0)?;
        }
        let mut unpacked_bytes = 0;
        while !batches.is_empty() && !self.is_full() && unpacked_bytes < STEP_BYTES_MAX {
            let Some((header, payload)) = take_batch(log, &mut batches) else {
                return Ok(Err(Undecodable));
            };
            unpacked_bytes += u64_of(payload.len());
            self.skip_to(log, header.base_offset.unsigned_abs())?;
            if self.add_batch(&header, &payload).is_none() {
                return Ok(Err(Undecodable));
            }
        }
        Ok(Ok(()))
    }

    /// Passes over offsets that have no record, unless they were lost.
    fn skip_to(&mut self, log: &OpenLog, offset: u64) -> Result<(), Error> {
        if offset <= self.next {
            return Ok(());
        }
        log.check_offset(self.next)?;
        if let Some(offsets) = log.lost_in_gap(self.next..offset) {
            return Err(Error::Damaged { offsets });
        }
        self.next = offset;
        Ok(())
    }

    fn add_batch(&mut self, header: &BatchHeader, payload: &Bytes) -> Option<()> {
        let base = u64::try_from(header.base_offset).ok()?;
        for record in RecordsIter::new(header, payload).filter(|_| !header.is_control()) {
            let record = record.ok()?;
            let offset = base.checked_add_signed(record.offset_delta.into())?;
            if self.is_full() {
                return Some(());
            }
            if self.next <= offset {
                self.records.push(StoredRecord::new(offset, record, payload));
                self.next = offset + 1;
            }
        }
        self.next = self.next.max(header.last_offset()?.0 + 1);
        Some(())
    }
}

/// Splits the first batch off, checks it, and returns its header and its decompressed records.
fn take_batch(log: &OpenLog, batches: &mut Bytes) -> Option<(BatchHeader, Bytes)> {
    let header = stored::header(batches).ok()?;
    let length = Some(usize_of(header.size.0)).filter(|it| *it <= batches.len())?;
    let batch = batches.split_to(length);
    stored::check_crc(&header, &batch).ok()?;
    let limit = log.partition.cell.log().config().decompressed_bytes_max;
    match stored::unpack(&header, &batch, limit).ok()? {
        (header, Cow::Borrowed(payload)) => Some((header, batch.slice_ref(payload))),
        (header, Cow::Owned(payload)) => Some((header, payload.into())),
    }
}
