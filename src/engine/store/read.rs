//! Reads on a shard. They fetch batches, and report an error for each gap in the offsets that is
//! due to damage.
//!
//! The decoder computes the checksums, so a first attempt skips the engine's own check. If anything
//! is amiss, a second one has the engine check the file, and so find the offsets that are affected.

use bytes::Bytes;

use super::decode::{Chunk, Undecodable};
use super::open_log::OpenLog;
use super::{Error, StoredRecord};
use crate::format::stored;
use crate::units::{ByteCount, Offset, u64_of, usize_of};

/// A read proceeds in steps of at most this many bytes, or of one larger batch. The shard's appends
/// wait while a step runs.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// The first step assumes records of this size, so that a read of a few records stays small.
const RECORD_BYTES_GUESS: u64 = 512;

/// The request for one chunk.
#[derive(Clone, Copy)]
pub(super) struct Fetch {
    pub from: u64,
    pub bytes_max: u64,
    /// Whether a first batch above `bytes_max` is read. Otherwise the chunk is then empty.
    pub at_least_one: bool,
    /// Whether the batch at `from` has just failed to decode.
    pub is_suspect: bool,
    /// Whether a batch is known to end just before `from`.
    pub follows_batch: bool,
}

impl Fetch {
    /// Whether the first of these unchecked batches is certain to have the offset that it claims.
    fn confirms(self, batches: &[u8]) -> bool {
        let Ok(header) = stored::header(batches) else { return !self.at_least_one };
        let must_begin_here = self.follows_batch || header.last_offset_delta == 0;
        must_begin_here && header.base() == Some(Offset(self.from))
    }
}

impl OpenLog {
    /// Reads up to `count` records. An error that follows some records is left to the next read.
    pub async fn read(&self, from: u64, count: usize) -> Result<Vec<StoredRecord>, Error> {
        self.without_cut(async || {
            let mut records = Vec::new();
            match self.visit(from, count, |record| records.push(record)).await {
                Err(error) if records.is_empty() => Err(error),
                _ => Ok(records),
            }
        })
        .await
    }

    /// Reads the newest record. Compaction may have removed those just before the end.
    pub async fn last(&self) -> Result<Option<StoredRecord>, Error> {
        self.without_cut(async || {
            let mut distance = 1_u64;
            loop {
                let cursors = self.partition.cursors();
                let from =
                    cursors.high_watermark.0.saturating_sub(distance).max(cursors.log_start.0);
                let mut last = None;
                match self.visit(from, usize::MAX, |record| last = Some(record)).await {
                    Ok(()) if last.is_some() || from == cursors.log_start.0 => return Ok(last),
                    Ok(()) | Err(Error::Overtaken { .. }) => distance = distance.saturating_mul(2),
                    Err(error) => return Err(error),
                }
            }
        })
        .await
    }

    /// Waits until the log has grown beyond the offset, and fetches a chunk. The follower has seen
    /// `cuts` cuts, and discards the result if there were more.
    pub async fn next_chunk(&self, fetch: Fetch, cuts: u64) -> Result<Chunk, Error> {
        if self.between_cuts().await? != cuts {
            return Ok(Chunk::empty(fetch.from));
        }
        self.check_offset(fetch.from)?;
        tokio::select! {
            biased;
            () = self.cut_changed.notified() => Ok(Chunk::empty(fetch.from)),
            () = self.partition.changed(Offset(fetch.from)) => self.fetch(fetch).await,
        }
    }

    /// Repeats a read that a cut has interrupted.
    async fn without_cut<T>(&self, read: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
        loop {
            let cuts = self.between_cuts().await?;
            let result = read().await;
            if self.handle.cuts().count() == cuts {
                return result;
            }
        }
    }

    async fn visit(
        &self,
        from: u64,
        mut count: usize,
        mut visit: impl FnMut(StoredRecord),
    ) -> Result<(), Error> {
        let log_end = self.check_offset(from)?;
        let bytes_max = u64_of(count).saturating_mul(RECORD_BYTES_GUESS).min(STEP_BYTES_MAX);
        let mut fetch =
            Fetch { from, bytes_max, at_least_one: true, is_suspect: false, follows_batch: false };
        while fetch.from < log_end.min(self.partition.cursors().high_watermark.0) && 0 < count {
            let mut chunk = self.fetch(fetch).await?;
            let is_suspect = loop {
                match chunk.next() {
                    Ok(Some(record)) => visit(record),
                    Ok(None) => break false,
                    Err(Undecodable) => break true,
                }
                count -= 1;
                if count == 0 {
                    return Ok(());
                }
            };
            if is_suspect && fetch.is_suspect && chunk.next_offset == fetch.from {
                return Err(undecodable(fetch.from));
            }
            let bytes_max = (2 * fetch.bytes_max).min(STEP_BYTES_MAX);
            fetch = Fetch {
                from: chunk.next_offset,
                bytes_max,
                is_suspect,
                follows_batch: true,
                ..fetch
            };
            // A read from the cache never waits, so it would otherwise starve the appends.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn fetch(&self, fetch: Fetch) -> Result<Chunk, Error> {
        let Fetch { from, at_least_one, mut is_suspect, .. } = fetch;
        let bytes_max = ByteCount(fetch.bytes_max);
        // Only in a log without gaps does a batch with a damaged offset stand out.
        if !is_suspect && !self.was_compacted.get() {
            let batches =
                self.partition.reader().read_unchecked(Offset(from), bytes_max, at_least_one).await;
            match batches.map(|batches| self.chunk_of(batches, from)) {
                Ok(Ok(chunk)) if fetch.confirms(&chunk.batches) => return Ok(chunk),
                Ok(Ok(_)) => {}
                Err(error) if !error.shows_damage() => return Err(Error::from_read(error)),
                Ok(Err(_)) | Err(_) => is_suspect = true,
            }
        }
        if is_suspect {
            self.partition.reader().distrust();
        }

        let log_end = self.partition.cursors().high_watermark.0;
        let read = match self.partition.locate(Offset(from), bytes_max, at_least_one).await {
            Ok(Some(slice)) => slice.bytes().await,
            Ok(None) if at_least_one => {
                self.check_gap(from, log_end)?;
                return Ok(Chunk::new(Bytes::new(), from, log_end.max(from), ByteCount(0)));
            }
            Ok(None) => return Ok(Chunk::empty(from)),
            Err(error) => Err(error),
        };
        let result = match read {
            Ok(batches) => self.chunk_of(batches, from),
            Err(error) if error.shows_damage() => Err(undecodable(from)),
            Err(error) => Err(Error::from_read(error)),
        };
        if !is_suspect && matches!(result, Err(Error::Damaged { .. })) {
            return Box::pin(self.fetch(Fetch { is_suspect: true, ..fetch })).await;
        }
        result
    }

    /// Takes the batches up to the first that is malformed or follows a loss. Fails if that is the
    /// first of all.
    fn chunk_of(&self, mut batches: Bytes, from: u64) -> Result<Chunk, Error> {
        let mut length = 0;
        let mut end = from;
        while length < batches.len() {
            match self.check_header(&batches[length..], end, length == 0) {
                Ok((bytes, batch_end)) => {
                    length += bytes;
                    end = batch_end;
                }
                Err(error) if length == 0 => return Err(error),
                Err(_) => break,
            }
        }
        batches.truncate(length);
        Ok(Chunk::new(
            batches,
            from,
            end,
            self.partition.cell.log().config().decompressed_bytes_max,
        ))
    }

    /// Returns the length and the end of the batch that should have the offset `next`.
    fn check_header(&self, bytes: &[u8], next: u64, is_first: bool) -> Result<(usize, u64), Error> {
        let header = stored::header(bytes).map_err(|_| undecodable(next))?;
        let length = usize_of(header.size.0);
        let (base, last) =
            header.base().zip(header.last_offset()).ok_or_else(|| undecodable(next))?;
        if bytes.len() < length || last.0 < next || (base.0 < next && !is_first) {
            return Err(undecodable(next));
        }
        self.check_gap(next, base.0)?;
        Ok((length, last.0 + 1))
    }

    /// Fails if records in the gap were lost to damage, or if the log's start has passed the read.
    fn check_gap(&self, from: u64, to: u64) -> Result<(), Error> {
        if to <= from {
            return Ok(());
        }
        self.check_offset(from)?;
        self.lost_in_gap(from..to).map_or(Ok(()), |offsets| Err(Error::Damaged { offsets }))
    }
}

/// The error for a record that cannot be decoded, although the engine finds no damage.
pub(super) fn undecodable(offset: u64) -> Error {
    Error::Damaged { offsets: offset..offset + 1 }
}
