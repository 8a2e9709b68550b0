//! Tracks which file is in which slot of the ring's registered file table.
//!
//! An entry in the kernel names a slot, not a file, and the kernel looks the slot up only when the
//! entry runs. So each entry in flight *pins* the slot that it names, and a slot is given to
//! another file only when it has no pins.

use rustc_hash::FxHashMap;

use crate::disk::FileId;
use crate::disk::dirfd::Inode;
use crate::units::usize_of;

/// The index of a file in the ring's registered table.
pub(crate) type FileSlot = u32;

/// The table begins with the slots for open files. After them come the *scratch slots*: each plan
/// in flight has one, for a file that a step opens and closes again.
#[derive(Debug)]
pub(crate) struct FileTable {
    slots: FxHashMap<FileId, FileSlot>,
    /// The state of each slot, except for the scratch slots.
    states: Vec<SlotState>,
    /// The slots that have neither a file nor a pin. The last one is assigned next.
    free: Vec<FileSlot>,
    first_scratch: FileSlot,
    scratch_count: u32,
}

#[derive(Clone, Copy, Debug, Default)]
struct SlotState {
    /// The number of entries in flight that name the slot.
    pins: u32,
    has_file: bool,
    /// The file's inode. It is looked up for the file's first direct write.
    inode: Option<Inode>,
}

impl FileTable {
    pub(crate) fn new(files_max: u32, scratch_count: u32) -> FileTable {
        FileTable {
            slots: FxHashMap::default(),
            states: vec![SlotState::default(); usize_of(u64::from(files_max))],
            free: (0..files_max).rev().collect(),
            first_scratch: files_max,
            scratch_count,
        }
    }

    /// Assigns a slot to a file. Returns `None` if all slots are taken.
    pub(crate) fn reserve(&mut self, file: FileId) -> Option<FileSlot> {
        assert!(!self.slots.contains_key(&file), "a file's number is given once");
        let slot = self.free.pop()?;
        let state = self.state_mut(slot);
        state.has_file = true;
        state.inode = None;
        self.slots.insert(file, slot);
        Some(slot)
    }

    /// Returns the scratch slot of a plan, given the plan's index among the plans in flight.
    pub(crate) fn scratch_of(&self, plan_index: usize) -> FileSlot {
        let plan_index = u32::try_from(plan_index).expect("fewer plans than entries of a queue");
        assert!(plan_index < self.scratch_count);
        self.first_scratch + plan_index
    }

    pub(crate) fn slot_of(&self, file: FileId) -> Option<FileSlot> {
        self.slots.get(&file).copied()
    }

    pub(crate) fn inode_of(&self, slot: FileSlot) -> Option<Inode> {
        self.state(slot).inode
    }

    pub(crate) fn note_inode(&mut self, slot: FileSlot, inode: Inode) {
        self.state_mut(slot).inode = Some(inode);
    }

    /// Forgets a file and returns its slot, which becomes free as soon as it has no pins.
    pub(crate) fn release(&mut self, file: FileId) -> Option<FileSlot> {
        let slot = self.slots.remove(&file)?;
        let state = self.state_mut(slot);
        assert!(state.has_file, "only a taken slot is released");
        state.has_file = false;
        self.free_if_unused(slot);
        Some(slot)
    }

    pub(crate) fn pin(&mut self, slot: FileSlot) {
        self.state_mut(slot).pins += 1;
    }

    pub(crate) fn unpin(&mut self, slot: FileSlot) {
        let state = self.state_mut(slot);
        assert!(0 < state.pins, "only a pinned slot is unpinned");
        state.pins -= 1;
        self.free_if_unused(slot);
    }

    /// The number of files that have a slot.
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    fn free_if_unused(&mut self, slot: FileSlot) {
        let state = self.state(slot);
        if state.pins == 0 && !state.has_file {
            self.free.push(slot);
        }
    }

    fn state(&self, slot: FileSlot) -> SlotState {
        self.states[usize_of(u64::from(slot))]
    }

    fn state_mut(&mut self, slot: FileSlot) -> &mut SlotState {
        &mut self.states[usize_of(u64::from(slot))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn file(number: u32) -> FileId {
        FileId { owner: 0, number }
    }

    #[test]
    fn a_pinned_slot_is_not_given_to_another_file() {
        let mut table = FileTable::new(1, 1);
        let slot = table.reserve(file(1)).expect("one is free");
        table.pin(slot);
        assert_eq!(table.release(file(1)), Some(slot));
        assert_eq!(table.reserve(file(2)), None, "an entry still names it");
        table.unpin(slot);
        assert_eq!(table.reserve(file(2)), Some(slot));
        assert_eq!(table.slot_of(file(1)), None);
    }
}
