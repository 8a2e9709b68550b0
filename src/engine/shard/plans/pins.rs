//! Keeps a segment's `.log` open for its readers, whatever becomes of the segment.
//!
//! A reader *pins* the file, and a plan's `Close` of that file is put off until the last pin is
//! gone. Only a shard that is short of files closes a deleted one earlier (`disk/reopening`).

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::PlanRunner;
use crate::disk::{FileId, Plan, PlanTag, Step};
use crate::shard::partitions::PartitionCell;
use crate::shard::runtime::supervision;
use crate::units::Offset;

/// Keeps a segment's `.log` open.
pub(crate) struct FilePin {
    runner: Rc<PlanRunner>,
    cell: Rc<PartitionCell>,
    pub segment: Offset,
    pub file: FileId,
}

/// The files of one partition that readers still need.
#[derive(Default)]
pub(crate) struct Pins {
    files: RefCell<FxHashMap<FileId, Pinned>>,
}

/// The state of a file that has at least one pin.
struct Pinned {
    segment: Offset,
    pin_count: u32,
    /// Whether the list of open sealed segments has dropped the file. The last pin puts it back.
    is_eviction_deferred: bool,
    /// Whether the log regards the file as closed. The last pin then closes it.
    is_close_deferred: bool,
}

/// For each plan in flight, the files whose `Close` steps were removed because they are pinned.
pub(super) type Spared = HashMap<PlanTag, SparedFiles>;

/// The pinned files of one partition that a plan was to close. The plan holds a pin on each.
pub(super) struct SparedFiles {
    cell: Rc<PartitionCell>,
    files: Vec<FileId>,
}

impl PlanRunner {
    /// Removes the `Close` steps of pinned files from a plan that deletes or retires those files.
    pub(super) fn spare_pinned(&self, plan: &mut Plan) {
        let closes = plan.steps.iter().filter(|step| matches!(step, Step::Close { .. })).count();
        // A plan of only `Close` steps is left alone. Nobody reads its files, and a plan must not
        // become empty.
        if closes == 0 || closes == plan.steps.len() {
            return;
        }
        let Some(cell) = self.partitions.cell(plan.tag.owner) else { return };

        let mut files = Vec::new();
        plan.steps.retain(|step| {
            let Step::Close { file } = step else { return true };
            let is_deferred = cell.pins.defer_close(*file);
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
        let is_deferred = cell.pins.defer_close(file);
        if is_deferred {
            // Release the pin that `defer_close` has added.
            self.unpin(cell, file);
        } else {
            self.submit(self.reader_plan(Step::Close { file }));
        }
    }

    /// Makes the shard's disk forget the names of the files that readers have pinned. The cut gives
    /// those names to other files without the disk's knowledge, so the disk must not reopen a
    /// pinned file by name. Returns `false` while one of the files is being reopened.
    pub(crate) fn detach_pinned(&self, cell: &PartitionCell) -> bool {
        let mut storage = self.storage.borrow_mut();
        cell.pins.files.borrow().keys().all(|file| storage.forget_name(*file))
    }

    /// Closes a pinned file after its readers, when a new log may give its name to another file.
    pub(crate) fn close_replaced(&self, cell: &PartitionCell, file: FileId) {
        self.storage.borrow_mut().forget_name(file);
        self.close_after_readers(cell, file);
    }

    fn unpin(&self, cell: &PartitionCell, file: FileId) {
        let mut pins = cell.pins.files.borrow_mut();
        let pinned = pins.get_mut(&file).expect("it was pinned before");
        pinned.pin_count -= 1;
        if pinned.pin_count != 0 {
            return;
        }

        let pinned = pins.remove(&file).expect("it was just found");
        if pinned.is_close_deferred {
            self.submit(self.reader_plan(Step::Close { file }));
        } else if pinned.is_eviction_deferred {
            self.sealed_files().note(cell.number, pinned.segment);
        }
    }
}

impl Pins {
    pub(crate) fn contains(&self, file: FileId) -> bool {
        self.files.borrow().contains_key(&file)
    }

    /// If a file is pinned, makes its last pin return it to the list of open sealed segments, and
    /// returns `true`.
    pub(super) fn defer_eviction(&self, file: FileId) -> bool {
        let mut pins = self.files.borrow_mut();
        let Some(pinned) = pins.get_mut(&file) else { return false };
        pinned.is_eviction_deferred = true;
        true
    }

    /// If a file is pinned, makes its last pin close it and returns `true`.
    ///
    /// The caller then holds a pin too, and must release it. A plan needs that pin, because it may
    /// still sync the file when the last reader is gone.
    fn defer_close(&self, file: FileId) -> bool {
        let mut pins = self.files.borrow_mut();
        let Some(pinned) = pins.get_mut(&file) else { return false };
        pinned.is_close_deferred = true;
        pinned.pin_count += 1;
        true
    }
}

impl FilePin {
    pub fn new(
        runner: &Rc<PlanRunner>,
        cell: &Rc<PartitionCell>,
        segment: Offset,
        file: FileId,
    ) -> FilePin {
        let mut pins = cell.pins.files.borrow_mut();
        let pinned = pins.entry(file).or_insert(Pinned {
            segment,
            pin_count: 0,
            is_eviction_deferred: false,
            is_close_deferred: false,
        });
        pinned.pin_count += 1;
        FilePin { runner: runner.clone(), cell: cell.clone(), segment, file }
    }

    pub fn cell(&self) -> &PartitionCell {
        &self.cell
    }
}

impl Clone for FilePin {
    fn clone(&self) -> FilePin {
        FilePin::new(&self.runner, &self.cell, self.segment, self.file)
    }
}

impl Drop for FilePin {
    fn drop(&mut self) {
        // Unpinning may submit and complete plans.
        if supervision::is_ending() {
            return;
        }
        self.runner.unpin(&self.cell, self.file);
    }
}
