//! A bounded pool of large pipes, the way of file pages to sockets.

use std::os::fd::OwnedFd;

use rustix::pipe::{PipeFlags, fcntl_getpipe_size, fcntl_setpipe_size, pipe_with};

use crate::ring::limits::page_bytes;
use crate::units::u64_of;

/// Bytes that a pipe is asked to hold: the most that an unprivileged user may.
const PIPE_BYTES: usize = 1 << 20;

/// Through a smaller pipe a splice takes so many hops that a copy is cheaper.
const LARGE_BYTES_MIN: usize = 256 << 10;

/// An empty pipe, unless a transfer has it.
#[derive(Debug)]
pub(crate) struct Pipe {
    pub(crate) read: OwnedFd,
    pub(crate) write: OwnedFd,
    /// Each holds a page, or a part of one.
    slots: u64,
}

impl Pipe {
    fn new() -> rustix::io::Result<Pipe> {
        let (read, write) = pipe_with(PipeFlags::CLOEXEC)?;
        // Refused above `fs.pipe-max-size`, and when the user's pipes hold too many pages already.
        let granted = fcntl_setpipe_size(&write, PIPE_BYTES)
            .or_else(|_| fcntl_setpipe_size(&write, LARGE_BYTES_MIN))
            .or_else(|_| fcntl_getpipe_size(&write));
        let slots = u64_of(granted?) / page_bytes();
        Ok(Pipe { read, write, slots })
    }

    fn is_large(&self) -> bool {
        u64_of(LARGE_BYTES_MIN) <= self.slots * page_bytes()
    }

    /// How many bytes from position `at` of a file one hop may carry: each page of the file that
    /// they touch takes a slot, and one slot stays free.
    pub(crate) fn hop_bytes_max(&self, at: u64) -> u64 {
        hop_bytes_max(self.slots, at)
    }
}

fn hop_bytes_max(slots: u64, at: u64) -> u64 {
    let pages = slots.saturating_sub(1).max(1);
    pages * page_bytes() - at % page_bytes()
}

/// At most `pipes_max` pipes, those that transfers have included.
#[derive(Debug)]
pub(crate) struct Pipes {
    idle: Vec<Pipe>,
    open: usize,
    /// Those of them that are not large; never an idle one.
    small: usize,
    pipes_max: usize,
}

impl Pipes {
    pub(crate) fn new(pipes_max: usize) -> Pipes {
        assert!(0 < pipes_max, "without a pipe nothing can be spliced");
        Pipes { idle: Vec::new(), open: 0, small: 0, pipes_max }
    }

    /// Whether there is a large pipe, or one can be made.
    pub(crate) fn has_large(&mut self) -> bool {
        if self.open == 0
            && let Ok(Some(pipe)) = self.take()
        {
            self.give(pipe);
        }
        self.small < self.open
    }

    /// An empty pipe; `None` when one of those that transfers have is to be waited for. A small one
    /// only when there is no other, for a transfer that has begun.
    pub(crate) fn take(&mut self) -> rustix::io::Result<Option<Pipe>> {
        if let Some(pipe) = self.idle.pop() {
            return Ok(Some(pipe));
        }
        if self.pipes_max <= self.open {
            return Ok(None);
        }
        let made = Pipe::new();
        if 0 < self.open && !made.as_ref().is_ok_and(Pipe::is_large) {
            return Ok(None);
        }
        let pipe = made?;
        self.open += 1;
        self.small += usize::from(!pipe.is_large());
        Ok(Some(pipe))
    }

    /// Takes an empty pipe back.
    pub(crate) fn give(&mut self, pipe: Pipe) {
        if pipe.is_large() { self.idle.push(pipe) } else { self.discard(pipe) }
    }

    /// Closes a pipe that still holds bytes: they are the file's pages, so nothing is lost.
    pub(crate) fn discard(&mut self, pipe: Pipe) {
        self.small -= usize::from(!pipe.is_large());
        drop(pipe);
        self.open -= 1;
    }

    pub(crate) fn open(&self) -> usize {
        self.open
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
        pipes.give(pipe);
        let pipe = pipes.take().expect("a pipe").expect("it came back");
        pipes.discard(pipe);
        assert_eq!(pipes.open(), 0);
        assert!(pipes.take().expect("a pipe").is_some());
    }
}
