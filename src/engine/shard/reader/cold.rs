//! Has the bytes of a read loaded beforehand if they are *cold*, that is, only on the device.

use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use super::WINDOW_BYTES;
use crate::disk::{FileId, Place, page_cache};
use crate::format::names::{FileKind, SegmentFile};
use crate::shard::partition::Partition;
use crate::shard::read_ahead::PlannedRead;
use crate::shard::scheduling;
use crate::units::{ByteCount, Offset, Position};

/// A read is extended by at most this much to take in the batch that it ends in.
const LAST_BATCH_BYTES_MAX: ByteCount = ByteCount(2 << 20);

impl Partition {
    /// Returns a handle whose reads are no background work, because acknowledgements wait for them.
    pub(in crate::shard) fn awaited(&self) -> Partition {
        Partition { are_reads_awaited: true, ..self.clone() }
    }

    /// Turns off the kernel's read-ahead before a file is read from `at` on. If the disk parks the
    /// file and opens it again, the next cold read turns it off.
    pub(super) fn prepare_file(&self, segment: Offset, file: FileId, at: Position) {
        if self.cell.prepared_file.get() != Some(file) && at < self.uncached_end(segment, file, at)
        {
            self.cell.prepared_file.set(Some(file));
            self.descriptor(segment, file);
        }
    }

    /// A descriptor without read-ahead. A file that the disk has parked is opened by its name.
    fn descriptor(&self, segment: Offset, file: FileId) -> Option<Arc<OwnedFd>> {
        let descriptor = self.core.descriptor(file).or_else(|| {
            let name = SegmentFile::new(segment, FileKind::Log).to_string().into();
            scheduling::open(&Place { directory: self.cell.directory.clone(), name })
        })?;
        page_cache::stop_read_ahead(descriptor.as_fd());
        Some(descriptor)
    }

    /// If `range` is cold, waits until the batches that begin before `until` are in memory.
    pub(super) async fn load(
        &self,
        segment: Offset,
        file: FileId,
        range: Range<Position>,
        until: Position,
    ) {
        let stored_end = self.uncached_end(segment, file, range.start);
        if stored_end <= range.start {
            return;
        }
        self.prepare_file(segment, file, range.start);
        let descriptor = self.core.descriptor(file).or_else(|| self.descriptor(segment, file));
        let Some(descriptor) = descriptor else { return };
        let next_batch = self.cell.log().position_bound(segment, file, until).unwrap_or(stored_end);
        let touched_end =
            next_batch.clamp(until, until + LAST_BATCH_BYTES_MAX) + ByteCount(WINDOW_BYTES);
        let read = PlannedRead {
            file,
            descriptor,
            range: range.start.0..range.end.min(stored_end).max(range.start).0,
            touched_end: touched_end.min(stored_end).0,
            stored_end: stored_end.0,
            inflow: self.cell.meter.bytes_in.get(),
            is_awaited: self.are_reads_awaited,
        };
        let partition = self.clone();
        let reopen = move || partition.descriptor(segment, file);
        if let Some(loaded) = self.core.begin_load(read, reopen) {
            loaded.await;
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
