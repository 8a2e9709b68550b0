//! Runs a step as a system call where the kernel cannot run it inside a chain.

use std::os::fd::AsRawFd;

use rustix::fs::OFlags;

use crate::disk::errors;
use crate::disk::plain::{lock, open_place, path_of, set_modified};
use crate::disk::{DiskError, FileId, Place, Step};
use crate::ring::disk::RingDisk;
use crate::ring::setup;

impl RingDisk {
    pub(super) fn run_by_syscall(&mut self, index: usize) -> Result<(), DiskError> {
        let slot = self.slots.get(index);
        // The step leaves its plan for the time of the call: nothing of it is in the kernel.
        match &slot.plan.steps[slot.progress.step] {
            Step::Create { file, place } => {
                let file = *file;
                let place = place.clone();
                self.open_registered(file, &place, OFlags::CREATE)
            }
            Step::Open { file, place } => {
                let file = *file;
                let place = place.clone();
                self.open_registered(file, &place, OFlags::empty())
            }
            Step::OpenDirect { file, place } => {
                let file = *file;
                let place = place.clone();
                self.open_registered(file, &place, OFlags::DIRECT)
            }
            Step::Close { file } => {
                let file = *file;
                self.close_registered(file)
            }
            Step::Allocate { file, length } | Step::Truncate { file, length } => {
                let descriptor = self.descriptors.get(file).ok_or_else(errors::not_open)?;
                classified(rustix::fs::ftruncate(descriptor, length.0))
            }
            Step::SetModified { place, modified_ms } => {
                classified(set_modified(&path_of(place), *modified_ms))
            }
            // The lock belongs to the open file description, which the table's file shares with the
            // lent descriptor. So it lasts exactly as long as the ring holds the file.
            &Step::Lock { file, is_exclusive } => lock(&self.lend(file)?, is_exclusive),
            _ => unreachable!("all other steps run inside chains"),
        }
    }

    fn open_registered(
        &mut self,
        file: FileId,
        place: &Place,
        more: OFlags,
    ) -> Result<(), DiskError> {
        let slot = self.files.reserve(file).ok_or_else(errors::table_full)?;
        let registered = open_place(place, more).and_then(|descriptor| {
            let update =
                self.ring.submitter().register_files_update(slot, &[descriptor.as_raw_fd()]);
            update.map_err(|error| errors::classify(setup::errno_of(&error)))?;
            Ok(descriptor)
        });
        match registered {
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

    fn close_registered(&mut self, file: FileId) -> Result<(), DiskError> {
        let slot = self.files.slot_of(file).ok_or_else(errors::not_open)?;
        let update = self.ring.submitter().register_files_update(slot, &[-1]);
        update.map_err(|error| errors::classify(setup::errno_of(&error)))?;
        self.files.release(file);
        self.descriptors.remove(&file);
        self.inline.forget(file);
        Ok(())
    }
}

pub(super) fn classified<T>(result: rustix::io::Result<T>) -> Result<T, DiskError> {
    result.map_err(|errno| errors::classify(errno.raw_os_error()))
}
