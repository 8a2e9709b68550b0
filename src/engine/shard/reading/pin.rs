//! Keeps a segment's `.log` open for its readers, whatever becomes of the segment.

use std::rc::Rc;

use super::{Reader, Reading};
use crate::disk::FileId;
use crate::shard::partitions::PartitionCell;
use crate::shard::plans::Unpinned;
use crate::shard::runtime::supervision;
use crate::units::Offset;

/// A reader's pin on a segment's `.log`; see `plans/pins`.
pub(crate) struct FilePin {
    reading: Rc<Reading>,
    cell: Rc<PartitionCell>,
    pub segment: Offset,
    pub file: FileId,
}

impl Reader {
    pub(super) fn pin(&self, segment: Offset, file: FileId) -> FilePin {
        self.cell.pins.pin(file);
        FilePin { reading: self.reading.clone(), cell: self.cell.clone(), segment, file }
    }
}

impl Reading {
    /// Closes a file that its log no longer has. If the file is pinned, the last pin closes it.
    pub(crate) fn close_after_readers(&self, cell: &PartitionCell, file: FileId) {
        let is_deferred = cell.pins.defer_close(file);
        if !is_deferred {
            self.runner.close(file);
        }
    }

    /// Closes a pinned file after its readers, when a new log may give its name to another file.
    pub(crate) fn close_replaced(&self, cell: &PartitionCell, file: FileId) {
        self.runner.storage().forget_name(file);
        self.close_after_readers(cell, file);
    }

    /// Makes the shard's disk forget the names of the files that readers have pinned. The cut gives
    /// those names to other files without the disk's knowledge, so the disk must not reopen a
    /// pinned file by name. Returns `false` while one of the files is being reopened.
    pub(crate) fn detach_pinned(&self, cell: &PartitionCell) -> bool {
        let mut storage = self.runner.storage();
        cell.pins.all(|file| storage.forget_name(file))
    }
}

impl FilePin {
    pub fn cell(&self) -> &PartitionCell {
        &self.cell
    }
}

impl Clone for FilePin {
    fn clone(&self) -> FilePin {
        self.reading.reader(&self.cell).pin(self.segment, self.file)
    }
}

impl Drop for FilePin {
    fn drop(&mut self) {
        // Unpinning may submit and complete plans.
        if supervision::is_ending() {
            return;
        }
        let runner = &self.reading.runner;
        match self.cell.pins.unpin(self.file) {
            Unpinned::Stays => {}
            Unpinned::Close => runner.close(self.file),
            Unpinned::Relist => runner.sealed_files().note(self.cell.number, self.segment),
        }
    }
}
