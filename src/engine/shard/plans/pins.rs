//! Keeps a segment's `.log` open for its readers, whatever becomes of the segment.
//!
//! A reader *pins* the file, and a plan's `Close` of that file is put off until the last pin is
//! gone. Only a shard that is short of files closes a deleted one earlier (`disk/reopening`).

use std::collections::HashMap;
use std::rc::Rc;

use crate::disk::{FileId, Plan, PlanTag, Step};
use crate::shard::core::Core;
use crate::shard::handles::Partition;
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::supervision;
use crate::units::Offset;

/// Keeps a segment's `.log` open.
pub(crate) struct FilePin {
    pub(crate) partition: Partition,
    pub segment: Offset,
    pub file: FileId,
}

/// The state of a file that has at least one pin.
pub(crate) struct Pinned {
    segment: Offset,
    pin_count: u32,
    /// Whether the list of open sealed segments has dropped the file. The last pin puts it back.
    is_eviction_deferred: bool,
    /// Whether the log regards the file as closed. The last pin then closes it.
    is_close_deferred: bool,
}

/// For each plan in flight, the files whose `Close` steps were removed because they are pinned.
pub(crate) type Spared = HashMap<PlanTag, SparedFiles>;

/// The pinned files of one partition that a plan was to close. The plan holds a pin on each.
pub(crate) struct SparedFiles {
    cell: Rc<PartitionCell>,
    files: Vec<FileId>,
}

impl Core {
    /// Removes the `Close` steps of pinned files from a plan that deletes or retires those files.
    pub(crate) fn spare_pinned(&self, plan: &mut Plan) {
        let closes = plan.steps.iter().filter(|step| matches!(step, Step::Close { .. })).count();
        // A plan of only `Close` steps is left alone. Nobody reads its files, and a plan must not
        // become empty.
        if closes == 0 || closes == plan.steps.len() {
            return;
        }
        let Some(cell) = self.cell(plan.tag.owner) else { return };

        let mut files = Vec::new();
        plan.steps.retain(|step| {
            let Step::Close { file } = step else { return true };
            let is_deferred = cell.defer_close(*file);
            if is_deferred {
                files.push(*file);
            }
            !is_deferred
        });
        if !files.is_empty() {
            self.spared.borrow_mut().insert(plan.tag, SparedFiles { cell, files });
        }
    }

    /// Releases a finished plan's pins on the files whose `Close` steps were removed from it.
    pub(super) fn release_spared(&self, tag: PlanTag) {
        if self.spared.borrow().is_empty() {
            return;
        }
        let Some(spared) = self.spared.borrow_mut().remove(&tag) else { return };
        for file in spared.files {
            self.unpin(&spared.cell, file);
        }
    }

    /// Closes a file that its log no longer has. If the file is pinned, the last pin closes it.
    pub(crate) fn close_after_readers(&self, cell: &PartitionCell, file: FileId) {
        let is_deferred = cell.defer_close(file);
        if is_deferred {
            // Release the pin that `defer_close` has added.
            self.unpin(cell, file);
        } else {
            self.submit(self.reader_plan(Step::Close { file }));
        }
    }

    fn unpin(&self, cell: &PartitionCell, file: FileId) {
        let mut pins = cell.pins.borrow_mut();
        let pinned = pins.get_mut(&file).expect("it was pinned before");
        pinned.pin_count -= 1;
        if pinned.pin_count != 0 {
            return;
        }

        let pinned = pins.remove(&file).expect("it was just found");
        if pinned.is_close_deferred {
            self.submit(self.reader_plan(Step::Close { file }));
        } else if pinned.is_eviction_deferred {
            self.sealed.borrow_mut().note(cell.number, pinned.segment);
        }
    }
}

impl PartitionCell {
    /// If a file is pinned, makes its last pin return it to the list of open sealed segments, and
    /// returns `true`.
    pub(super) fn defer_eviction(&self, file: FileId) -> bool {
        let mut pins = self.pins.borrow_mut();
        let Some(pinned) = pins.get_mut(&file) else { return false };
        pinned.is_eviction_deferred = true;
        true
    }

    /// If a file is pinned, makes its last pin close it and returns `true`.
    ///
    /// The caller then holds a pin too, and must release it. A plan needs that pin, because it may
    /// still sync the file when the last reader is gone.
    fn defer_close(&self, file: FileId) -> bool {
        let mut pins = self.pins.borrow_mut();
        let Some(pinned) = pins.get_mut(&file) else { return false };
        pinned.is_close_deferred = true;
        pinned.pin_count += 1;
        true
    }
}

impl FilePin {
    pub fn new(partition: &Partition, segment: Offset, file: FileId) -> FilePin {
        let mut pins = partition.cell.pins.borrow_mut();
        let pinned = pins.entry(file).or_insert(Pinned {
            segment,
            pin_count: 0,
            is_eviction_deferred: false,
            is_close_deferred: false,
        });
        pinned.pin_count += 1;
        FilePin { partition: partition.clone(), segment, file }
    }
}

impl Clone for FilePin {
    fn clone(&self) -> FilePin {
        FilePin::new(&self.partition, self.segment, self.file)
    }
}

impl Drop for FilePin {
    fn drop(&mut self) {
        // Unpinning may submit and complete plans.
        if supervision::is_ending() {
            return;
        }
        self.partition.core.unpin(&self.partition.cell, self.file);
    }
}
