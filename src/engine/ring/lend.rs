//! A file of the ring's table as an ordinary descriptor, which another thread can read.

use std::os::fd::{FromRawFd, OwnedFd};

use io_uring::{opcode, types};

use crate::disk::{DiskError, FileId, errors};
use crate::ring::disk::RingDisk;
use crate::ring::setup;
use crate::ring::slots::Ticket;

impl RingDisk {
    /// A descriptor of an open file; it stays good when the file is closed, renamed or removed.
    /// Outcomes of others may be come upon meanwhile: reap afterwards.
    ///
    /// # Errors
    /// The file isn't open, or no descriptor is left.
    pub fn lend(&mut self, file: FileId) -> Result<OwnedFd, DiskError> {
        if let Some(descriptor) = self.descriptors.get(&file) {
            return descriptor.try_clone().map_err(|it| errors::classify(setup::errno_of(&it)));
        }
        // Tables without descriptors beside them take Linux 6.9; this operation came with 6.8.
        let slot = self.files.slot_of(file).ok_or_else(errors::not_open)?;
        let install = opcode::FixedFdInstall::new(types::Fixed(slot), 0).build();
        self.push(&[install.user_data(Ticket::Lend.encode())]);
        // It waits for nothing, so the first round has it.
        let result = loop {
            self.submit_and_wait(1);
            self.harvest();
            if let Some(result) = self.lent.take() {
                break result;
            }
        };
        if result < 0 {
            return Err(errors::classify(-result));
        }
        // SAFETY: the kernel has just made this descriptor, and only its completion names it.
        Ok(unsafe { OwnedFd::from_raw_fd(result) })
    }
}
