//! Makes an ordinary descriptor for a file in the ring's table, so that another thread can read it.

use std::os::fd::{FromRawFd, OwnedFd};

use io_uring::{opcode, types};

use crate::disk::{DiskError, FileId, errors};
use crate::ring::disk::RingDisk;
use crate::ring::setup::errno_of;
use crate::ring::slots::Ticket;

impl RingDisk {
    /// Returns a new descriptor of an open file. The descriptor stays valid when the file is
    /// closed, renamed or removed.
    ///
    /// The call may collect the outcomes of plans, so reap after it.
    ///
    /// # Errors
    /// The file isn't open, or no descriptor is left.
    pub fn lend(&mut self, file: FileId) -> Result<OwnedFd, DiskError> {
        if let Some(descriptor) = self.descriptors.get(&file) {
            return descriptor.try_clone().map_err(|error| errors::classify(errno_of(&error)));
        }

        // The kernel has `FIXED_FD_INSTALL` here: the operation exists since Linux 6.8, and a file
        // in the table lacks a descriptor only on 6.9 and newer.
        let file_slot = self.files.slot_of(file).ok_or_else(errors::not_open)?;
        let install = opcode::FixedFdInstall::new(types::Fixed(file_slot), 0).build();
        self.push(&[install.user_data(Ticket::Lend.encode())]);

        // The operation never blocks, so its result normally arrives in the first iteration.
        let result = loop {
            self.submit_and_wait(1);
            self.handle_completions();
            if let Some(result) = self.lend_result.take() {
                break result;
            }
        };
        if result < 0 {
            return Err(errors::classify(-result));
        }
        // SAFETY: the kernel has just created this descriptor and has reported it only in this
        // completion, so nothing else owns it.
        Ok(unsafe { OwnedFd::from_raw_fd(result) })
    }
}
