//! Makes the splices of a transfer by system call, on the ring's own thread. The socket is
//! non-blocking, so that thread waits only for pages of the file that are not in memory.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Instant;

use rustix::pipe::{SpliceFlags, splice};

use super::{Action, Filler, SendError, SpliceFile, Transfer};
use crate::disk::page_cache::{self, PRESENT_FOR, Presence};
use crate::ring::disk::RingDisk;
use crate::units::usize_of;

impl RingDisk {
    /// The number of splices that were system calls. `RingCounters::splices` counts the others.
    #[doc(hidden)]
    pub fn inline_splices(&self) -> u64 {
        self.transfers.inline_splices
    }

    /// Drains the transfer's pipe unless its fill has failed, and takes the action that follows.
    pub(super) fn drain_by_syscall(&mut self, index: usize) {
        let transfer = self.transfers.get(index);
        let mut action = transfer.apply_results();
        if action == Action::Drain {
            transfer.drain();
            action = transfer.apply_results();
            self.transfers.inline_splices += 1;
        }
        self.continue_transfer(index, action);
    }

    /// Fills the transfer's pipe, unless a kernel worker should. Returns whether it has.
    pub(super) fn try_fill_by_syscall(&mut self, index: usize) -> Result<bool, SendError> {
        let has_workers = !self.transfers.is_workerless();
        let descriptor = match self.transfers.get(index).file.clone() {
            SpliceFile::Lent(descriptor) => descriptor,
            SpliceFile::Own(file) => match self.share_descriptor(file) {
                Ok(descriptor) => descriptor,
                Err(_) if has_workers => return Ok(false),
                Err(error) => return Err(SendError::File(error)),
            },
        };
        let transfer = self.transfers.get(index);
        if has_workers && transfer.needs_worker(&descriptor) {
            return Ok(false);
        }
        transfer.fill(&descriptor);
        self.transfers.inline_splices += 1;
        Ok(true)
    }
}

impl Transfer {
    /// Decides for all bytes that are still in the file. Only a transfer that takes long, as to a
    /// slow reader, decides again.
    fn needs_worker(&mut self, file: &OwnedFd) -> bool {
        let now = Instant::now();
        match self.filler {
            Filler::Worker => return true,
            Filler::OwnThread { until } if now < until => return false,
            Filler::OwnThread { .. } | Filler::Undecided => {}
        }
        let presence = page_cache::presence(file.as_fd(), self.at..self.at + self.bytes_in_file);
        self.filler = match presence {
            Presence::Whole => Filler::OwnThread { until: now + PRESENT_FOR },
            Presence::Partial | Presence::Unknown => Filler::Worker,
        };
        presence != Presence::Whole
    }

    fn fill(&mut self, file: &OwnedFd) {
        let pipe = self.pipe();
        let length = usize_of(self.hop_bytes());
        let mut at = self.at;
        let outcome = splice(file, Some(&mut at), &pipe.write, None, length, SpliceFlags::empty());
        self.fill_result = Some(as_completion(outcome));
    }

    fn drain(&mut self) {
        // SAFETY: the caller of `send_slice` keeps the socket open until the transfer is over.
        let socket = unsafe { BorrowedFd::borrow_raw(self.socket) };
        let length = usize_of(self.bytes_in_pipe);
        let flags = if 0 < self.bytes_in_file { SpliceFlags::MORE } else { SpliceFlags::empty() };
        let outcome = splice(&self.pipe().read, None, socket, None, length, flags);
        self.drain_result = Some(as_completion(outcome));
    }
}

/// Returns a count of bytes or a negated errno, as the ring reports them.
fn as_completion(outcome: rustix::io::Result<usize>) -> i32 {
    match outcome {
        Ok(bytes) => i32::try_from(bytes).expect("a pipe holds at most 1 MiB"),
        Err(errno) => -errno.raw_os_error(),
    }
}
