//! Runs a step as a system call where the kernel cannot run it inside a chain.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use rustix::fs::OFlags;

use crate::disk::errors;
use crate::disk::file_lock::FileLock;
use crate::disk::plain::{open_place, path_of, set_modified};
use crate::disk::{DiskError, FileId, Place, Step};
use crate::ring::disk::RingDisk;
use crate::ring::files::FileSlot;
use crate::ring::setup::errno_of;

/// Registering this descriptor empties a slot of the file table.
const NO_DESCRIPTOR: RawFd = -1;

impl RingDisk {
    /// Runs the next step of a plan. No entry of that plan is in the kernel meanwhile.
    pub(super) fn run_by_syscall(&mut self, slot_index: usize) -> Result<(), DiskError> {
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
            Step::Allocate { file, length } | Step::Truncate { file, length } => {
                let descriptor = self.descriptors.get(&file).ok_or_else(errors::not_open)?;
                classify_errno(rustix::fs::ftruncate(descriptor, length.0))
            }
            Step::SetModified { ref place, modified_ms } => {
                classify_errno(set_modified(&path_of(place), modified_ms))
            }
            Step::Lock { file, is_exclusive } => {
                // The lock belongs to the open file description, which this descriptor shares with
                // the file in the table. So after a kill the lock lasts as long as the ring holds
                // the file.
                let descriptor = self.lend(file)?;
                self.locks.remove(&file);
                self.locks.insert(file, FileLock::acquire(descriptor.into(), is_exclusive)?);
                Ok(())
            }
            _ => unreachable!("all other steps run inside chains"),
        }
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
