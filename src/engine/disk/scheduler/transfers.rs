//! Scheduled transfers for threads that may block.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Class, Permit, Request, Scheduler};
use crate::disk::page_cache::{self, Source};
use crate::disk::writeback::SyncRange;
use crate::sys::residency::absent_bytes;

/// A sequential reader loads at most this much ahead of itself, or four times that if outrun.
const AHEAD_BYTES_MAX: u64 = 4 << 20;
/// A writeback that ends sooner has found its pages clean.
const WRITEBACK_TIME_MIN: Duration = Duration::from_micros(50);

/// Loads a file into the page cache just before a thread reads it, in place of the kernel's
/// read-ahead.
pub struct SequentialReader {
    scheduler: Arc<Scheduler>,
    class: Class,
    /// The end of the bytes that will be read.
    end: u64,
    /// The range that was last loaded or found in memory.
    loaded_from: Cell<u64>,
    loaded_to: Cell<u64>,
}

impl SequentialReader {
    /// Prepares the reading of a file's first `end` bytes.
    pub fn new(scheduler: Arc<Scheduler>, class: Class, end: u64) -> SequentialReader {
        SequentialReader {
            scheduler,
            class,
            end,
            loaded_from: Cell::new(0),
            loaded_to: Cell::new(0),
        }
    }

    /// Waits until the page cache has a range. The read itself reports any error.
    pub fn load(&self, file: &File, range: Range<u64>) {
        if let Some(absent) = self.advance(file.as_fd(), range) {
            self.scheduler.load(file.as_fd(), self.class, absent);
        }
    }

    /// Notes the next read, and returns the range to load before it, unless that is in memory.
    pub(crate) fn advance(&self, file: BorrowedFd<'_>, range: Range<u64>) -> Option<Range<u64>> {
        let loaded = self.loaded_from.get()..=self.loaded_to.get();
        if !loaded.contains(&range.start) {
            self.loaded_from.set(range.start);
            self.loaded_to.set(range.start);
        }
        let start = self.loaded_to.get();
        if range.end.min(self.end) <= start {
            return None;
        }

        // The look-ahead grows with the bytes that were read in sequence.
        let ahead_max = match self.class {
            Class::Ordinary => AHEAD_BYTES_MAX,
            Class::Outrun => 4 * AHEAD_BYTES_MAX,
        };
        let ahead = (start - self.loaded_from.get()).min(ahead_max);
        let end = range.end.max(start + ahead).min(self.end);
        self.loaded_to.set(end);
        page_cache::stop_read_ahead(file);
        (absent_bytes(file, start..end) != Some(0)).then_some(start..end)
    }
}

impl Scheduler {
    /// Loads a range of a file into the page cache. This blocks, and ends at the first error.
    pub(crate) fn load(self: &Arc<Self>, file: BorrowedFd<'_>, class: Class, range: Range<u64>) {
        let _ = self.in_pieces(class, range, |piece, permit| {
            if page_cache::load(file, piece)? == Source::Device {
                permit.complete();
            }
            io::Result::Ok(())
        });
    }

    /// Calls `transfer` for each piece of a range, when that piece may start. This blocks.
    ///
    /// # Errors
    /// The first error of `transfer`.
    pub fn in_pieces<E>(
        self: &Arc<Self>,
        class: Class,
        mut range: Range<u64>,
        mut transfer: impl FnMut(Range<u64>, Permit) -> Result<(), E>,
    ) -> Result<(), E> {
        while !range.is_empty() {
            let request = Request { bytes: range.end - range.start, class };
            let permit = self.acquire_blocking(request);
            let piece = range.start..range.start + permit.bytes();
            range.start = piece.end;
            transfer(piece, permit)?;
        }
        Ok(())
    }
}

impl Permit {
    /// Uses the permit to write the dirty pages of a piece to the device. This blocks.
    ///
    /// # Errors
    /// Those of `sync_file_range`, which a later sync of the same open file does not repeat.
    pub fn write_back(
        self,
        file: &OwnedFd,
        piece: Range<u64>,
        sync_range: SyncRange,
    ) -> io::Result<()> {
        let began = Instant::now();
        let waits = true;
        sync_range(file, piece, waits)?;
        if WRITEBACK_TIME_MIN < began.elapsed() {
            self.complete();
        }
        Ok(())
    }
}
