//! The ways from a slice to its bytes.
//!
//! | the bytes are | and are taken |
//! |---|---|
//! | in read buffers or in the write cache | from there |
//! | trusted, and in the page cache | by a splice (`pipes`) or a copy |
//! | in neither place any more | by another load, with a second check |
//!
//! The second check begins with the slice's first batch, and precedes the end of each batch. If it
//! fails, the read fails, and the next one finds the damage in the ordinary way.

use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::cursor::Loaded;
use super::slice::{Origin, ReadSlice};
use super::{ReadError, Reading};
use crate::disk::plan::Load;
use crate::disk::read_buffers::Buffers;
use crate::disk::{DiskError, page_cache};
use crate::log::CachedSuffix;
use crate::log::reads::batch_checker::{Checker, Verified};
use crate::shard::partitions::CutFlag;
use crate::sys::residency::absent_bytes;
use crate::units::{ByteCount, Position, byte_count, u64_of, usize_of};

/// The longest load of a second check.
const SECOND_LOAD_BYTES_MAX: ByteCount = ByteCount(256 << 10);

/// The start of a slice, as far as it is in read buffers and in the write cache.
///
/// This value keeps that memory from being reused, so it must not be held across a wait.
pub struct InMemory {
    /// Consecutive ranges of loads, each relative to the start of its load.
    loads: SmallVec<(Arc<Loaded>, Range<usize>), 2>,
    /// The bytes after those.
    cached: Option<CachedSuffix>,
    length: usize,
}

impl InMemory {
    /// The number of bytes.
    pub fn length(&self) -> usize {
        self.length
    }

    /// Returns the bytes in order.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let loaded = self.loads.iter().flat_map(|(load, range)| {
            load.buffers.as_ref().expect("a slice has only loads with buffers").parts(range.clone())
        });
        loaded.chain(self.cached.iter().flat_map(CachedSuffix::parts))
    }
}

impl ReadSlice {
    /// Reads the slice into memory.
    ///
    /// # Errors
    /// [`ReadError::Disk`]; [`ReadError::Corrupt`] if a second check fails.
    pub async fn bytes(&self) -> Result<Bytes, ReadError> {
        Ok(self.prefix(self.length).take(self.length).await?.freeze())
    }

    /// Removes the first `length` bytes, and returns a copy of them.
    ///
    /// # Errors
    /// As [`ReadSlice::bytes`].
    pub async fn take(&mut self, length: ByteCount) -> Result<BytesMut, ReadError> {
        assert!(length <= self.length);
        let end = self.at + length;
        let mut bytes = BytesMut::with_capacity(usize_of(length.0));
        while self.at < end {
            let in_memory = self.in_memory(usize_of((end - self.at).0));
            if 0 < in_memory.length {
                in_memory.parts().for_each(|part| bytes.extend_from_slice(part));
                self.skip_in_memory(&in_memory, in_memory.length);
                continue;
            }
            if !self.copy_from_page_cache(end, &mut bytes) {
                Box::pin(self.load_again(end, &mut bytes)).await?;
            }
            // After a truncation, other batches with valid checksums may be at this position.
            if self.contents.cut_flag.as_ref().is_some_and(CutFlag::is_set) {
                return Err(ReadError::Disk(DiskError::UnexpectedEnd));
            }
        }
        // A long scan whose reads never wait must still let the shard's other tasks run.
        tokio::task::coop::consume_budget().await;
        Ok(bytes)
    }

    /// Returns the first bytes, up to `bytes_max`, as far as the shard's own memory has them now.
    pub fn in_memory(&self, bytes_max: usize) -> InMemory {
        let mut in_memory = InMemory { loads: SmallVec::new(), cached: None, length: 0 };
        if self.second_check.is_some() {
            return in_memory;
        }
        let end = self.at + self.length.min(byte_count(bytes_max));
        let mut at = self.at;
        for load in self.contents.loads.iter().filter_map(Weak::upgrade) {
            if at < end && load.range.contains(&at) {
                let part_end = end.min(load.range.end);
                let index_of = |position: Position| usize_of((position - load.range.start).0);
                let range = index_of(at)..index_of(part_end);
                in_memory.loads.push((load, range));
                at = part_end;
            }
        }
        if at < end {
            let cached = self.cached(at..end);
            if cached.start() == at {
                in_memory.cached = Some(cached);
                at = end;
            }
        }
        in_memory.length = usize_of((at - self.at).0);
        in_memory
    }

    /// Removes the first `count` bytes, which a reader has got from [`ReadSlice::in_memory`].
    pub fn skip_in_memory(&mut self, in_memory: &InMemory, count: usize) {
        let in_loads: usize = in_memory.loads.iter().map(|(_, range)| range.len()).sum();
        self.stats().buffer_bytes_out.add(u64_of(count.min(in_loads)));
        self.stats().cache_bytes_out.add(u64_of(count.saturating_sub(in_loads)));
        self.advance(byte_count(count));
    }

    /// Whether the next byte may be taken from the page cache.
    pub(super) fn is_next_trusted(&self) -> bool {
        self.contents.trusted.contains(&self.at) && !self.contents.trust_end.is_set()
    }

    /// Returns the file, and the number of the next bytes that the page cache has for a splice.
    pub(super) fn present_in_page_cache(
        &mut self,
        bytes_max: ByteCount,
    ) -> Option<(Arc<OwnedFd>, ByteCount)> {
        let descriptor = self.descriptor()?;
        let end = self.contents.trusted.end.min(self.at + self.length.min(bytes_max));
        let is_tested = self.contents.present_until.is_some_and(|until| Instant::now() < until);
        if !is_tested && absent_bytes(descriptor.as_fd(), self.at.0..end.0)? != 0 {
            self.contents.trust_end.set();
        }
        self.is_next_trusted().then_some((descriptor, end - self.at))
    }

    /// Returns the suffix of a range that is in the write cache. The file has the bytes before it.
    pub(super) fn cached(&self, range: Range<Position>) -> CachedSuffix {
        match &self.origin {
            Origin::Own(pin) => self.reading.cached(pin.file, range),
            Origin::Lent(loan) => loan.cached.upgrade(range),
        }
    }

    fn descriptor(&self) -> Option<Arc<OwnedFd>> {
        match &self.origin {
            Origin::Own(pin) => self.reading.descriptor(pin.file),
            Origin::Lent(loan) => Some(loan.file.clone()),
        }
    }

    /// Moves the next trusted bytes before `end` to `bytes`. Returns whether there were any.
    fn copy_from_page_cache(&mut self, end: Position, bytes: &mut BytesMut) -> bool {
        if !self.is_next_trusted() {
            return false;
        }
        let Some(descriptor) = self.descriptor() else { return false };
        let length = end.min(self.contents.trusted.end) - self.at;
        let filled = bytes.len();
        bytes.resize(filled + usize_of(length.0), 0);
        if !page_cache::read(descriptor.as_fd(), self.at, &mut bytes[filled..]) {
            self.contents.trust_end.set();
            bytes.truncate(filled);
            return false;
        }
        self.advance(length);
        true
    }

    /// Moves the bytes before `end` to `bytes`, from loads that the second check has seen.
    async fn load_again(&mut self, end: Position, bytes: &mut BytesMut) -> Result<(), ReadError> {
        let batches = self.contents.batches.clone();
        let first_check = || Box::new(Checker::at_boundary(batches.start));
        let mut checker = self.second_check.take().unwrap_or_else(first_check);
        let is_last = end == self.at + self.length;
        loop {
            let from = checker.at();
            let is_verified = checker.verified().is_some_and(|verified| end <= verified.at);
            if end <= from && (is_verified || !is_last) {
                break;
            }
            let limit = if from < end { end } else { batches.end.at };
            let to = limit.min(from + SECOND_LOAD_BYTES_MAX);
            let piece = self.load_piece(from..to).await.map_err(ReadError::Disk)?;
            let checked = checker.check(&piece, batches.end, &mut Verified::default());
            checked.map_err(|_doubt| ReadError::Corrupt { at: from })?;
            if from < end && self.at < to {
                bytes.extend_from_slice(&piece[usize_of(self.at.0.saturating_sub(from.0))..]);
            }
        }
        self.second_check = Some(checker);
        self.advance(end - self.at);
        Ok(())
    }

    /// Returns a range of the file. Its end may be only in the write cache.
    async fn load_piece(&self, range: Range<Position>) -> Result<Vec<u8>, DiskError> {
        let mut piece = vec![0; usize_of((range.end - range.start).0)];
        let length = self.cached(range.clone()).copy_to_end_of(&mut piece);
        if length == 0 {
            return Ok(piece);
        }
        let reading = &self.reading;
        let buffers = reading.take_buffers(length).await;
        let load = Load { at: range.start, length, direct: None, buffers };
        let _place = reading.background_loads.acquire().await;
        // Other readers must not trust what this load brings from the device into the page cache.
        let in_file = range.start.0..range.start.0 + u64_of(length);
        if self.descriptor().and_then(|file| absent_bytes(file.as_fd(), in_file)) != Some(0) {
            self.contents.trust_end.set();
        }
        let load = match &self.origin {
            Origin::Own(pin) => reading.load(pin.file, load).await?,
            Origin::Lent(loan) => reading.load_on_worker(loan.file.clone(), load).await?,
        };
        reading.stats.buffered_read_bytes.add(u64_of(length));
        let mut filled = 0;
        for part in load.buffers.parts(0..length) {
            piece[filled..filled + part.len()].copy_from_slice(part);
            filled += part.len();
        }
        Ok(piece)
    }
}

impl Reading {
    /// Takes read buffers. Any wait is for loads through the page cache, never for a client.
    pub(super) async fn take_buffers(&self, bytes: usize) -> Buffers {
        self.make_room(u64_of(bytes));
        self.buffers().take(bytes).await
    }
}
