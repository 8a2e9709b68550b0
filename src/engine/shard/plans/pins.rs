//! Keeps a segment's `.log` open for its readers, whatever becomes of the segment.
//!
//! A reader *pins* the file, and a plan's `Close` of that file is put off until the last pin is
//! gone. Only a shard that is short of files closes a deleted one earlier (`disk/reopening`).

use std::cell::RefCell;
use std::rc::Rc;

use rustc_hash::FxHashMap;

use crate::disk::{FileId, Plan, PlanTag, Step};
use crate::shard::partitions::{PartitionCell, Partitions};

/// The files of one partition that readers still need.
#[derive(Default)]
pub(crate) struct Pins {
    files: RefCell<FxHashMap<FileId, Pinned>>,
}

/// The state of a file that has at least one pin.
#[derive(Default)]
struct Pinned {
    pin_count: u32,
    /// Whether the list of open sealed segments has dropped the file. The last pin puts it back.
    is_eviction_deferred: bool,
    /// Whether the log regards the file as closed. The last pin then closes it.
    is_close_deferred: bool,
}

/// The consequence of releasing a pin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unpinned {
    Stays,
    /// The pin was the last one of a file that its log regards as closed.
    Close,
    /// The pin was the last one of a file that the list of open sealed segments has dropped.
    Relist,
}

/// For each plan in flight, the files whose `Close` steps were removed because they are pinned.
#[derive(Default)]
pub(super) struct Spared {
    by_plan: FxHashMap<PlanTag, SparedFiles>,
}

/// The pinned files of one partition that a plan was to close. The plan holds a pin on each,
/// because it may still sync the file when the last reader is gone.
struct SparedFiles {
    cell: Rc<PartitionCell>,
    files: Vec<FileId>,
}

impl Spared {
    /// Removes the `Close` steps of pinned files from a plan that deletes or retires those files.
    pub fn spare_pinned(&mut self, plan: &mut Plan, partitions: &Partitions) {
        let closes = plan.steps.iter().filter(|step| matches!(step, Step::Close { .. })).count();
        // A plan of only `Close` steps is left alone. Nobody reads its files, and a plan must not
        // become empty.
        if closes == 0 || closes == plan.steps.len() {
            return;
        }
        let Some(cell) = partitions.cell(plan.tag.owner) else { return };

        let mut files = Vec::new();
        plan.steps.retain(|step| {
            let Step::Close { file } = step else { return true };
            let is_deferred = cell.pins.defer_close(*file);
            if is_deferred {
                cell.pins.pin(*file);
                files.push(*file);
            }
            !is_deferred
        });
        if !files.is_empty() {
            self.by_plan.insert(plan.tag, SparedFiles { cell, files });
        }
    }

    /// Releases the pins of a finished plan, and returns the files that are now to be closed.
    pub fn release(&mut self, tag: PlanTag) -> Vec<FileId> {
        if self.by_plan.is_empty() {
            return Vec::new();
        }
        let Some(SparedFiles { cell, mut files }) = self.by_plan.remove(&tag) else {
            return Vec::new();
        };
        files.retain(|file| cell.pins.unpin(*file) == Unpinned::Close);
        files
    }
}

impl Pins {
    pub(crate) fn pin(&self, file: FileId) {
        self.files.borrow_mut().entry(file).or_default().pin_count += 1;
    }

    pub(crate) fn unpin(&self, file: FileId) -> Unpinned {
        let mut pins = self.files.borrow_mut();
        let pinned = pins.get_mut(&file).expect("it was pinned before");
        pinned.pin_count -= 1;
        if pinned.pin_count != 0 {
            return Unpinned::Stays;
        }

        let pinned = pins.remove(&file).expect("it was just found");
        if pinned.is_close_deferred {
            Unpinned::Close
        } else if pinned.is_eviction_deferred {
            Unpinned::Relist
        } else {
            Unpinned::Stays
        }
    }

    pub(crate) fn contains(&self, file: FileId) -> bool {
        self.files.borrow().contains_key(&file)
    }

    /// Whether `predicate` is true of every pinned file.
    pub(crate) fn all(&self, predicate: impl FnMut(FileId) -> bool) -> bool {
        self.files.borrow().keys().copied().all(predicate)
    }

    /// If a file is pinned, makes its last pin close it and returns `true`.
    pub(crate) fn defer_close(&self, file: FileId) -> bool {
        let mut pins = self.files.borrow_mut();
        let Some(pinned) = pins.get_mut(&file) else { return false };
        pinned.is_close_deferred = true;
        true
    }

    /// If a file is pinned, makes its last pin return it to the list of open sealed segments, and
    /// returns `true`.
    pub(super) fn defer_eviction(&self, file: FileId) -> bool {
        let mut pins = self.files.borrow_mut();
        let Some(pinned) = pins.get_mut(&file) else { return false };
        pinned.is_eviction_deferred = true;
        true
    }
}
