//! Runs a step as a system call where the kernel cannot run it inside a chain: the ring has no
//! operation for it, or the kernel can start no worker.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;

use rustix::fs::OFlags;

use crate::disk::errors;
use crate::disk::file_lock::FileLock;
use crate::disk::plain::{PlainDisk, open_place};
use crate::disk::{DiskError, FileId, Place, Step};
use crate::ring::disk::RingDisk;
use crate::ring::files::FileSlot;
use crate::ring::setup::errno_of;

/// Registering this descriptor empties a slot of the file table.
const NO_DESCRIPTOR: RawFd = -1;

impl RingDisk {
    /// Runs the next step of a plan. No entry of that plan is in the kernel meanwhile.
    pub(super) fn run_by_syscall(&mut self, slot_index: usize) -> Result<(), DiskError> {
        if self.slots.get(slot_index).lacks_worker {
            crate::threads::note_limit();
        }
        // The step borrows from `self`, so its place is cloned for the calls that need `&mut self`.
        match *self.slots.get(slot_index).next_step() {
            Step::Create { file, ref place } => {
                let place = place.clone();
                self.open_registered(file, &place, OFlags::CREATE)
            }
            Step::Open { file, ref place } => {
                let place = place.clone();
                self.open_registered(file, &place, OFlags::empty())
            }
            Step::OpenDirect { file, ref place } => {
                let place = place.clone();
                self.open_registered(file, &place, OFlags::DIRECT)
            }
            Step::Close { file } => self.close_registered(file),
            Step::Lock { file, is_exclusive } => {
                // The lock belongs to the open file description, which this descriptor shares with
                // the file in the table. So after a kill the lock lasts as long as the ring holds
                // the file.
                let descriptor = self.lend(file)?;
                self.locks.remove(&file);
                self.locks.insert(file, FileLock::acquire(descriptor.into(), is_exclusive)?);
                Ok(())
            }
            Step::Allocate { file, .. }
            | Step::Truncate { file, .. }
            | Step::Write { file, .. }
            | Step::WriteDirect { file, .. }
            | Step::WriteDurable { file, .. }
            | Step::Read { file, .. }
            | Step::Load { file, .. }
            | Step::Sync { file }
            | Step::Forget { file, .. } => {
                let descriptor = self.share_descriptor(file)?;
                self.run_as_plain_disk(slot_index, Some((file, descriptor)))
            }
            Step::SetModified { .. }
            | Step::CreateDirectory { .. }
            | Step::Rename { .. }
            | Step::Remove { .. }
            | Step::RemoveDirectory { .. }
            | Step::SyncDirectory { .. } => self.run_as_plain_disk(slot_index, None),
        }
    }

    /// Returns a descriptor of an open file. It is new unless the ring keeps one.
    pub(super) fn share_descriptor(&mut self, file: FileId) -> Result<Arc<OwnedFd>, DiskError> {
        match self.descriptor_of(file) {
            Some(descriptor) => Ok(descriptor.clone()),
            None => self.lend(file).map(Arc::new),
        }
    }

    /// Runs a step that leaves the file table alone. A read or write that a chain has begun starts
    /// again, with the same bytes.
    fn run_as_plain_disk(
        &mut self,
        slot_index: usize,
        file: Option<(FileId, Arc<OwnedFd>)>,
    ) -> Result<(), DiskError> {
        let slot = self.slots.get(slot_index);
        let step = &mut slot.plan.steps[slot.progress.step];
        let Err(failure) = PlainDisk::run_alone(step, file) else { return Ok(()) };
        slot.progress.bytes_done = slot.progress.bytes_done.max(failure.bytes_done);
        Err(failure.error)
    }

    /// Opens a file, puts it into the ring's table, and keeps its descriptor for later calls.
    fn open_registered(
        &mut self,
        file: FileId,
        place: &Place,
        extra_flags: OFlags,
    ) -> Result<(), DiskError> {
        let file_slot = self.files.reserve(file).ok_or_else(errors::table_full)?;
        match self.open_into_slot(file_slot, place, extra_flags) {
            Ok(descriptor) => {
                self.descriptors.insert(file, descriptor.into());
                Ok(())
            }
            Err(error) => {
                self.files.release(file);
                Err(error)
            }
        }
    }

    fn open_into_slot(
        &self,
        file_slot: FileSlot,
        place: &Place,
        extra_flags: OFlags,
    ) -> Result<OwnedFd, DiskError> {
        let descriptor = open_place(place, extra_flags)?;
        self.set_file_slot(file_slot, descriptor.as_raw_fd())?;
        Ok(descriptor)
    }

    fn close_registered(&mut self, file: FileId) -> Result<(), DiskError> {
        let file_slot = self.files.slot_of(file).ok_or_else(errors::not_open)?;
        self.set_file_slot(file_slot, NO_DESCRIPTOR)?;
        self.files.release(file);
        self.descriptors.remove(&file);
        self.locks.remove(&file);
        self.inline.forget(file);
        Ok(())
    }

    /// Updates one slot of the kernel's file table.
    fn set_file_slot(&self, file_slot: FileSlot, descriptor: RawFd) -> Result<(), DiskError> {
        match self.ring.submitter().register_files_update(file_slot, &[descriptor]) {
            Ok(_) => Ok(()),
            Err(error) => Err(errors::classify(errno_of(&error))),
        }
    }
}

/// Turns the errno of a failed system call into a [`DiskError`].
pub(super) fn classify_errno<T>(result: rustix::io::Result<T>) -> Result<T, DiskError> {
    result.map_err(|errno| errors::classify(errno.raw_os_error()))
}
