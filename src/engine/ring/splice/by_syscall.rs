//! Makes the splices of a transfer by system call, on the ring's own thread. The socket is
//! non-blocking, so that thread waits only for pages of the file that are not in memory.

use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::pipe::{SpliceFlags, splice};

use super::{Action, PipeRequest, SendError, SpliceFile, Transfer};
use crate::ring::disk::RingDisk;
use crate::units::usize_of;

impl RingDisk {
    /// Makes one hop or drain, and takes the action that follows. The call may collect completions.
    pub(super) fn advance_by_syscall(&mut self, index: usize) {
        let next_action = self.transfers.get(index).next_action();
        if next_action == Action::Hop {
            match self.fill_by_syscall(index) {
                Ok(PipeRequest::Granted) => {}
                Ok(PipeRequest::Queued) => return,
                Err(error) => return self.end_transfer(index, Err(error)),
            }
        }

        let transfer = self.transfers.get(index);
        let mut action = transfer.apply_results();
        if action == Action::Drain {
            transfer.drain();
            action = transfer.apply_results();
            self.counters.splices += 1;
        }
        self.continue_transfer(index, action);
    }

    fn fill_by_syscall(&mut self, index: usize) -> Result<PipeRequest, SendError> {
        let descriptor = match self.transfers.get(index).file.clone() {
            SpliceFile::Own(file) => self.share_descriptor(file).map_err(SendError::File)?,
            SpliceFile::Lent(descriptor) => descriptor,
        };
        let request = self.transfers.request_pipe(index)?;
        if matches!(request, PipeRequest::Granted) {
            self.transfers.get(index).fill(&descriptor);
            self.counters.splices += 1;
        }
        Ok(request)
    }
}

impl Transfer {
    fn fill(&mut self, file: &OwnedFd) {
        let pipe = self.pipe();
        let length = usize_of(self.bytes_in_file.min(pipe.hop_bytes_max(self.at)));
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
