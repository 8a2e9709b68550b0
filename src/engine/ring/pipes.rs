//! A bounded pool of large pipes, through which the pages of files are spliced to sockets.
//!
//! A *transfer* sends one range of a file. It moves the range in *hops* of at most one pipeful.

use std::os::fd::OwnedFd;

use rustix::pipe::{PipeFlags, fcntl_getpipe_size, fcntl_setpipe_size, pipe_with};

use crate::ring::limits::page_bytes;
use crate::units::u64_of;

/// The capacity that is requested for a pipe. It is the most that an unprivileged user may have.
const PIPE_BYTES: usize = 1 << 20;

/// The least capacity of a *large* pipe. Through a smaller pipe a transfer takes so many hops that
/// a copy is cheaper.
const LARGE_BYTES_MIN: usize = 256 << 10;

/// Both ends of a pipe. The pipe is empty unless a transfer has it.
#[derive(Debug)]
pub(crate) struct Pipe {
    pub(crate) read: OwnedFd,
    pub(crate) write: OwnedFd,
    /// The number of the pipe's buffers. Each holds a page, or a part of one.
    slots: u64,
}

impl Pipe {
    fn new() -> rustix::io::Result<Pipe> {
        let (read, write) = pipe_with(PipeFlags::CLOEXEC)?;
        // The kernel refuses a size above `fs.pipe-max-size`, and refuses to grow a pipe when the
        // user's pipes hold too many pages already.
        let capacity = fcntl_setpipe_size(&write, PIPE_BYTES)
            .or_else(|_| fcntl_setpipe_size(&write, LARGE_BYTES_MIN))
            .or_else(|_| fcntl_getpipe_size(&write))?;
        let slots = u64_of(capacity) / page_bytes();
        Ok(Pipe { read, write, slots })
    }

    fn is_large(&self) -> bool {
        u64_of(LARGE_BYTES_MIN) <= self.slots * page_bytes()
    }

    /// Returns the most bytes that one hop may carry from position `at` of a file. Each page of the
    /// file that the hop touches takes a slot, and one slot stays free.
    pub(crate) fn hop_bytes_max(&self, at: u64) -> u64 {
        hop_bytes_max(self.slots, at)
    }
}

fn hop_bytes_max(slots: u64, at: u64) -> u64 {
    let pages = slots.saturating_sub(1).max(1);
    let skipped_in_first_page = at % page_bytes();
    pages * page_bytes() - skipped_in_first_page
}

/// The pool. It has at most `pipes_max` pipes, including those that transfers are using.
#[derive(Debug)]
pub(crate) struct Pipes {
    /// The pipes that no transfer is using. All of them are large.
    idle: Vec<Pipe>,
    /// The number of all pipes, idle or in use.
    open_count: usize,
    /// The number of open pipes that are not large.
    small_count: usize,
    pipes_max: usize,
}

impl Pipes {
    pub(crate) fn new(pipes_max: usize) -> Pipes {
        assert!(0 < pipes_max, "without a pipe nothing can be spliced");
        Pipes { idle: Vec::new(), open_count: 0, small_count: 0, pipes_max }
    }

    /// Whether a large pipe is open. If the pool has no pipe at all, it first tries to create one.
    pub(crate) fn has_large(&mut self) -> bool {
        if self.open_count == 0
            && let Ok(Some(pipe)) = self.take()
        {
            self.put_back(pipe);
        }
        self.small_count < self.open_count
    }

    /// Returns an empty pipe, or `None` if the caller has to wait for a pipe that is in use.
    ///
    /// The pipe is small only if no other is open, so that a transfer that has begun can finish.
    pub(crate) fn take(&mut self) -> rustix::io::Result<Option<Pipe>> {
        if let Some(pipe) = self.idle.pop() {
            return Ok(Some(pipe));
        }
        if self.pipes_max <= self.open_count {
            return Ok(None);
        }

        let new_pipe = Pipe::new();
        let is_large = new_pipe.as_ref().is_ok_and(Pipe::is_large);
        if !is_large && 0 < self.open_count {
            return Ok(None);
        }
        let pipe = new_pipe?;
        self.open_count += 1;
        if !is_large {
            self.small_count += 1;
        }
        Ok(Some(pipe))
    }

    /// Returns an empty pipe to the pool. A small pipe is closed instead.
    pub(crate) fn put_back(&mut self, pipe: Pipe) {
        if pipe.is_large() { self.idle.push(pipe) } else { self.discard(pipe) }
    }

    /// Closes a pipe. Any bytes that it still holds are pages of the file, so nothing is lost.
    pub(crate) fn discard(&mut self, pipe: Pipe) {
        if !pipe.is_large() {
            self.small_count -= 1;
        }
        drop(pipe);
        self.open_count -= 1;
    }

    pub(crate) fn open_count(&self) -> usize {
        self.open_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hop_never_needs_more_slots_than_there_are() {
        for (slots, at) in [(256, 0), (256, 1), (256, 4095), (256, 4096), (16, 100), (2, 5)] {
            let bytes = hop_bytes_max(slots, at);
            let pages = (at + bytes).div_ceil(page_bytes()) - at / page_bytes();
            assert!(0 < bytes);
            assert_eq!(pages, slots - 1);
        }
        assert_eq!(hop_bytes_max(1, page_bytes() - 1), 1);
    }

    #[test]
    fn the_pool_is_bounded_and_empty_pipes_come_back() {
        let mut pipes = Pipes::new(1);
        let pipe = pipes.take().expect("a pipe").expect("one is allowed");
        assert!(pipes.take().expect("no failure").is_none());
        pipes.put_back(pipe);
        let pipe = pipes.take().expect("a pipe").expect("it came back");
        pipes.discard(pipe);
        assert_eq!(pipes.open_count(), 0);
        assert!(pipes.take().expect("a pipe").is_some());
    }
}
