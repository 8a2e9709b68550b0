//! Has the bytes of a read loaded beforehand if they are *cold*, that is, only on the device.

use std::cell::OnceCell;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Instant;

use super::Reader;
use super::checks::{Check, GoodBatches};
use super::header_walk::WINDOW_BYTES;
use super::read_ahead::{PlannedRead, StreamFile};
use crate::disk::page_cache::{self, PRESENT_FOR, Presence};
use crate::disk::{DiskError, FileId, Place};
use crate::format::names::{FileKind, SegmentFile};
use crate::log::index_page::IndexKey;
use crate::shard::plans::open_to_read;
use crate::units::{ByteCount, Offset, Position};

/// A read is extended by at most this much to take in the batch that it ends in.
const LAST_BATCH_BYTES_MAX: ByteCount = ByteCount(2 << 20);

/// A segment's `.log`, as the stream of a reader sees it.
#[derive(Clone)]
struct ServedFile {
    reader: Reader,
    segment: Offset,
    file: FileId,
    /// The number of truncations that had begun at the read.
    cuts: u64,
}

impl StreamFile for ServedFile {
    fn descriptor(&self) -> Option<Arc<OwnedFd>> {
        self.reader.descriptor_without_read_ahead(self.segment, self.file)
    }

    async fn check(&self, range: Range<Position>) -> Option<Check> {
        self.reader.check_ahead(self.segment, self.file, range).await
    }

    fn note_checked(&self, good: GoodBatches) {
        let cell = &self.reader.cell;
        let is_same_file =
            cell.cuts_begun() == self.cuts && cell.log().is_named(self.segment, self.file);
        if is_same_file {
            cell.reading.trust.borrow_mut().note_checked(
                self.file,
                good.range,
                good.has_transactions,
            );
        }
    }
}

impl Reader {
    /// Returns a reader whose reads are no background work, because acknowledgements wait for them.
    pub(crate) fn awaited(&self) -> Reader {
        Reader { are_reads_awaited: true, ..self.clone() }
    }

    /// Turns off the kernel's read-ahead before a file is read from `at` on. If the disk parks the
    /// file and opens it again, the next cold read turns it off.
    pub(super) fn prepare_file(&self, segment: Offset, file: FileId, at: Position) {
        if self.cell.reading.prepared_file.get() != Some(file)
            && at < self.uncached_end(segment, file, at)
        {
            self.cell.reading.prepared_file.set(Some(file));
            self.descriptor_without_read_ahead(segment, file);
        }
    }

    /// A file that the disk has parked is opened by its name.
    pub(super) fn descriptor(
        &self,
        segment: Offset,
        file: FileId,
    ) -> Result<Arc<OwnedFd>, DiskError> {
        if let Some(descriptor) = self.reading.runner.descriptor(file) {
            return Ok(descriptor);
        }
        let name = SegmentFile::new(segment, FileKind::Log).to_string().into();
        let descriptor = open_to_read(&Place { directory: self.cell.directory.clone(), name })?;
        page_cache::stop_read_ahead(descriptor.as_fd());
        Ok(descriptor)
    }

    fn descriptor_without_read_ahead(&self, segment: Offset, file: FileId) -> Option<Arc<OwnedFd>> {
        let descriptor = self.descriptor(segment, file).ok()?;
        page_cache::stop_read_ahead(descriptor.as_fd());
        Some(descriptor)
    }

    /// If `range` is cold, waits until the batches that begin before `until` are in memory.
    ///
    /// If a test has found all of `range` in the page cache, returns the time until which the
    /// sender of those bytes may rely on that.
    pub(super) async fn load(
        &self,
        segment: Offset,
        file: FileId,
        range: Range<Position>,
        until: Position,
    ) -> Option<Instant> {
        let stored_end = self.uncached_end(segment, file, range.start);
        if stored_end <= range.start {
            return None;
        }
        let cuts = self.cell.cuts_begun();
        let next_batch = if until < stored_end {
            self.next_indexed_batch(segment, file, until).await.unwrap_or(stored_end)
        } else {
            stored_end
        };
        let touched_end =
            next_batch.clamp(until, until + LAST_BATCH_BYTES_MAX) + ByteCount(WINDOW_BYTES);

        self.prepare_file(segment, file, range.start);
        let read = PlannedRead {
            file,
            descriptor: self.descriptor(segment, file).ok()?,
            range: range.start.0..range.end.min(stored_end).max(range.start).0,
            touched_end: touched_end.min(stored_end).0,
            stored_end: stored_end.0,
            inflow: self.cell.meter.bytes_in.get(),
            is_awaited: self.are_reads_awaited,
            presence: OnceCell::new(),
        };
        let served_file = ServedFile { reader: self.clone(), segment, file, cuts };
        let loaded = self.reading.begin_load(&read, served_file);
        let is_in_memory = range.end <= stored_end && read.presence.get() == Some(&Presence::Whole);
        let in_memory_until = is_in_memory.then(|| Instant::now() + PRESENT_FOR);
        // Thousands of readers may wait, and must hold no descriptor.
        drop(read);
        if let Some(loaded) = loaded {
            loaded.await;
        }
        in_memory_until
    }

    /// The first position at or after `at` at which a batch begins, according to the index.
    async fn next_indexed_batch(
        &self,
        segment: Offset,
        file: FileId,
        at: Position,
    ) -> Option<Position> {
        let page = self.index_page(segment, file, IndexKey::Position(at)).await;
        match page.ceiling_by_position(at) {
            Some(entry) => Some(entry.at),
            None => self.cell.log().position_bound(segment, file, at),
        }
    }

    /// The end of the bytes from `at` on that the file has and the write cache lacks.
    fn uncached_end(&self, segment: Offset, file: FileId, at: Position) -> Position {
        let log = self.cell.log();
        let stored_end = log.stored_around(segment, at).end.at;
        if stored_end <= at {
            return at;
        }
        log.cached(file, at..stored_end).start()
    }
}
