//! One file, read from the device: the page cache would show what was written, not what is stored,
//! and would give up consumers' pages for these.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};
use rustix::io::Errno;

use crate::disk::aligned::{Aligned, BLOCK_BYTES, whole_blocks};
use crate::disk::fs::{self, File};
use crate::disk::{Disk, DiskError, Finished, Listed, Plan, Step, errors};
use crate::units::{ByteCount, Position, byte_count, u64_of, usize_of};

/// A disk whose plans are single reads, all of this file.
pub struct Uncached<'a> {
    file: File,
    is_direct: bool,
    buffer: Aligned,
    /// Asked before each read; may wait, and cancels the read with `false`.
    admit: &'a dyn Fn(ByteCount) -> bool,
    finished: Option<Finished>,
}

impl<'a> Uncached<'a> {
    /// The file and its length.
    ///
    /// # Errors
    /// As the file system says.
    pub fn open(
        path: &Path,
        admit: &'a dyn Fn(ByteCount) -> bool,
    ) -> Result<(Uncached<'a>, ByteCount), DiskError> {
        let file = fs::open(path).map_err(classify)?;
        let length = ByteCount(file.metadata().map_err(classify)?.len());
        let is_direct = fcntl_setfl(&file, OFlags::DIRECT).is_ok();
        // For file systems without direct reads. Dropping pages would hit those in use, too.
        let _ = fadvise(&file, 0, None, Advice::NoReuse);
        Ok((Uncached { file, is_direct, buffer: Aligned::new(0), admit, finished: None }, length))
    }

    /// Reads through the page cache after all, for bytes that a consumer is about to get.
    pub fn use_page_cache(&mut self) {
        self.is_direct &= fcntl_setfl(&self.file, OFlags::empty()).is_err();
        let _ = fadvise(&self.file, 0, None, Advice::Normal);
    }

    /// Drops the file from the page cache, as far as the kernel will.
    pub fn forget(&self) {
        let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
    }

    fn read(&mut self, at: Position, bytes: &mut [u8]) -> Result<(), DiskError> {
        if !(self.admit)(byte_count(bytes.len())) {
            return Err(DiskError::Transient(Errno::CANCELED.raw_os_error()));
        }
        if !self.is_direct {
            return self.file.read_exact_at(bytes, at.0).map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => DiskError::UnexpectedEnd,
                _ => classify(error),
            });
        }
        let first = whole_blocks(at.0);
        let skipped = usize_of(at.0 - first);
        let wanted = skipped + bytes.len();
        let mut done = 0;
        if self.buffer.capacity() < wanted {
            self.buffer = Aligned::new(wanted);
        }
        let blocks = &mut self.buffer.memory_mut()[..wanted.next_multiple_of(BLOCK_BYTES)];
        while done < wanted {
            match self.file.read_at(&mut blocks[done..], first + u64_of(done)) {
                Ok(0) => return Err(DiskError::UnexpectedEnd),
                Ok(more) => done += more,
                // The device has larger blocks.
                Err(error) if self.is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                    self.is_direct = false;
                    fcntl_setfl(&self.file, OFlags::empty()).map_err(|it| classify(it.into()))?;
                }
                Err(error) => return Err(classify(error)),
            }
        }
        bytes.copy_from_slice(&blocks[skipped..wanted]);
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

fn classify(error: io::Error) -> DiskError {
    error.raw_os_error().map_or_else(errors::input_output, errors::classify)
}
