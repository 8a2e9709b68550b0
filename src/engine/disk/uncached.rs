//! Reads one file from the device, bypassing the page cache.
//!
//! The page cache would show the bytes that were written, not those that the device has stored. It
//! would also evict pages that consumers need, to make room for this file.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl, fstat};
use rustix::io::{Errno, pread};

use crate::disk::aligned::{Aligned, BLOCK_BYTES, whole_blocks};
use crate::disk::scheduler::{Class, Scheduler};
use crate::disk::{Disk, DiskError, Finished, Listed, Plan, Step, errors, fs, plain};
use crate::units::{ByteCount, Position, byte_count, u64_of, usize_of};

/// A disk for one file. Each plan must be a single read, whose file handle is ignored.
pub struct Uncached<'a> {
    file: Arc<OwnedFd>,
    is_direct: bool,
    buffer: Aligned,
    /// This function gets the length of each read beforehand. It may block to throttle the reads,
    /// and cancels the read by returning `false`.
    admit: &'a dyn Fn(ByteCount) -> bool,
    finished: Option<Finished>,
    scheduler: Option<Arc<Scheduler>>,
}

impl<'a> Uncached<'a> {
    /// Opens a file, and returns the disk with the file's length.
    ///
    /// # Errors
    /// Those of `open` and `fstat`.
    pub fn open(
        path: &Path,
        admit: &'a dyn Fn(ByteCount) -> bool,
    ) -> Result<(Uncached<'a>, ByteCount), DiskError> {
        let file = fs::open(path).map_err(classify)?;
        let (mut disk, length) = Uncached::new(Arc::new(file.into()), admit)?;
        disk.is_direct = fcntl_setfl(&disk.file, OFlags::DIRECT).is_ok();
        // This hint serves file systems without direct reads. `DontNeed` would also drop the pages
        // that others use.
        let _ = fadvise(&disk.file, 0, None, Advice::NoReuse);
        Ok((disk, length))
    }

    /// Reads an open file through the page cache instead, for bytes that a consumer will get.
    /// Returns the disk with the file's length.
    pub(crate) fn through_page_cache(
        file: Arc<OwnedFd>,
    ) -> Result<(Uncached<'a>, ByteCount), DiskError> {
        Uncached::new(file, &|_| true)
    }

    fn new(
        file: Arc<OwnedFd>,
        admit: &'a dyn Fn(ByteCount) -> bool,
    ) -> Result<(Uncached<'a>, ByteCount), DiskError> {
        let length = ByteCount(fstat(&file).map_err(errors::of_errno)?.st_size.unsigned_abs());
        let buffer = Aligned::new(0);
        let disk =
            Uncached { file, is_direct: false, buffer, admit, finished: None, scheduler: None };
        Ok((disk, length))
    }

    /// Makes the reads background work of this scheduler.
    #[doc(hidden)]
    pub fn schedule(&mut self, scheduler: &Arc<Scheduler>) {
        self.scheduler = Some(scheduler.clone());
    }

    /// Drops the file from the page cache, as far as the kernel will.
    pub fn forget(&self) {
        let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
    }

    fn read(&mut self, at: Position, bytes: &mut [u8]) -> Result<(), DiskError> {
        let is_admitted = (self.admit)(byte_count(bytes.len()));
        if !is_admitted {
            return Err(DiskError::Transient(Errno::CANCELED.raw_os_error()));
        }
        let Some(scheduler) = self.scheduler.clone() else { return self.read_now(at, bytes) };
        scheduler.in_pieces(Class::Ordinary, 0..u64_of(bytes.len()), |piece, permit| {
            let part = &mut bytes[usize_of(piece.start)..usize_of(piece.end)];
            self.read_now(at + ByteCount(piece.start), part)?;
            if self.is_direct {
                permit.complete();
            }
            Ok(())
        })
    }

    fn read_now(&mut self, at: Position, bytes: &mut [u8]) -> Result<(), DiskError> {
        if self.is_direct {
            return self.read_direct(at, bytes);
        }
        plain::read_at(&self.file, at, bytes).map_err(|failure| failure.error)
    }

    /// Reads the whole blocks around the range into the aligned buffer, and copies the range out.
    fn read_direct(&mut self, at: Position, bytes: &mut [u8]) -> Result<(), DiskError> {
        let first_block_at = whole_blocks(at.0);
        let start = usize_of(at.0 - first_block_at);
        let end = start + bytes.len();
        if self.buffer.capacity() < end {
            self.buffer = Aligned::new(end);
        }

        let blocks = &mut self.buffer.memory_mut()[..end.next_multiple_of(BLOCK_BYTES)];
        let mut done = 0;
        while done < end {
            match pread(&self.file, &mut blocks[done..], first_block_at + u64_of(done)) {
                Ok(0) => return Err(DiskError::UnexpectedEnd),
                Ok(count) => done += count,
                // The device has larger blocks, so the reads go through the page cache from now on.
                Err(Errno::INVAL) if self.is_direct => {
                    self.is_direct = false;
                    fcntl_setfl(&self.file, OFlags::empty()).map_err(errors::of_errno)?;
                }
                Err(errno) => return Err(errors::of_errno(errno)),
            }
        }
        bytes.copy_from_slice(&blocks[start..end]);
        Ok(())
    }
}

impl Disk for Uncached<'_> {
    fn submit(&mut self, mut plan: Plan) {
        let read = match &mut plan.steps[..] {
            [Step::Read { at, bytes, .. }] => self.read(*at, bytes),
            _ => Err(errors::not_open()),
        };
        let result = read.map_err(|error| errors::failure(0, &plan.steps[0], 0, error));
        self.finished = Some(Finished { plan, result });
    }

    fn enter(&mut self) {}

    fn reap(&mut self, _wait: bool) -> Option<Finished> {
        self.finished.take()
    }

    fn list(&mut self, _directory: &Path) -> Result<Vec<Listed>, DiskError> {
        Err(DiskError::NotFound)
    }
}

/// Converts the error of a call through the standard library.
pub(crate) fn classify(error: io::Error) -> DiskError {
    error.raw_os_error().map_or_else(errors::input_output, errors::classify)
}
