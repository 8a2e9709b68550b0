//! Splices slices from the page cache to sockets, without a copy: file -> pipe -> socket.
//!
//! The shard makes both calls itself. Neither waits, since the bytes were found in memory and the
//! socket is non-blocking. A pipe holds only references to pages, so closing it loses nothing.

use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;

use rustix::io::Errno;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};

use super::{ReadSlice, Reading};
use crate::units::{ByteCount, byte_count, u64_of, usize_of};

/// The capacity that is requested for a pipe. It is the most that an unprivileged user may have.
const PIPE_BYTES: usize = 1 << 20;

/// The least capacity of a pipe. Through a smaller one, a copy would be cheaper.
const PIPE_BYTES_MIN: usize = 256 << 10;

/// A shard's pipes.
pub(super) struct Pipes {
    /// The empty pipes that no response is using.
    idle: Vec<Ends>,
    /// The number of further pipes that may be opened.
    unopened: usize,
}

/// A pipe for one response. It returns to its shard when it is dropped.
pub struct Pipe {
    /// This is `None` only during the drop.
    ends: Option<Ends>,
    /// The number of bytes in the pipe. They are the next ones of the slice that has filled it.
    bytes: usize,
    reading: Rc<Reading>,
}

struct Ends {
    read: OwnedFd,
    write: OwnedFd,
}

impl Pipes {
    pub fn new(pipes_max: usize) -> Pipes {
        Pipes { idle: Vec::new(), unopened: pipes_max }
    }

    fn take(&mut self) -> Option<Ends> {
        if !self.idle.is_empty() || self.unopened == 0 {
            return self.idle.pop();
        }
        let (read, write) = pipe_with(PipeFlags::CLOEXEC).ok()?;
        // The kernel refuses a size above `fs.pipe-max-size`, and refuses to grow a pipe when the
        // user's pipes hold too many pages already.
        let resized = fcntl_setpipe_size(&write, PIPE_BYTES);
        resized.or_else(|_| fcntl_setpipe_size(&write, PIPE_BYTES_MIN)).ok()?;
        self.unopened -= 1;
        Some(Ends { read, write })
    }
}

impl ReadSlice {
    /// Returns an empty pipe of this shard, or `None` if the kernel gives no large one.
    pub fn pipe(&self) -> Option<Pipe> {
        let ends = self.reading.pipes.borrow_mut().take()?;
        Some(Pipe { ends: Some(ends), bytes: 0, reading: self.reading.clone() })
    }
}

impl Pipe {
    /// Whether the pipe has none of a slice's bytes.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Whether the response may keep the pipe while it waits. The shard's last pipe is for
    /// responses that go on, so stalled clients keep none of them from a splice.
    pub fn may_wait(&self) -> bool {
        let pipes = self.reading.pipes.borrow();
        0 < pipes.idle.len() + pipes.unopened
    }

    /// Fills the empty pipe with at most `bytes_max` of the next bytes of a slice. Returns `false`
    /// if those have to be copied, which then meets any error of the file too.
    pub fn fill(&mut self, slice: &mut ReadSlice, bytes_max: ByteCount) -> bool {
        assert!(self.is_empty());
        let Some((file, length)) = slice.present_in_page_cache(bytes_max) else { return false };
        let mut at = slice.at.0;
        let length = usize_of(length.0);
        let flags = SpliceFlags::NONBLOCK;
        self.bytes =
            splice(file, Some(&mut at), &self.ends().write, None, length, flags).unwrap_or(0);
        self.reading.stats.ring_inline_sends.add(1);
        if !self.is_empty() {
            slice.note_splice();
        }
        !self.is_empty()
    }

    /// Moves as many bytes to a socket as that has room for, and advances the slice past them.
    /// `more_follows` says whether the response has further parts.
    ///
    /// # Errors
    /// Those of splice(2), among them `EAGAIN`.
    pub fn drain(
        &mut self,
        slice: &mut ReadSlice,
        socket: impl AsFd,
        more_follows: bool,
    ) -> Result<usize, Errno> {
        let has_more = more_follows || byte_count(self.bytes) < slice.length;
        let flags = if has_more { SpliceFlags::MORE } else { SpliceFlags::empty() };
        self.reading.stats.ring_inline_sends.add(1);
        let count = splice(&self.ends().read, None, socket, None, self.bytes, flags)?;
        self.bytes -= count;
        self.reading.stats.spliced_bytes_out.add(u64_of(count));
        slice.advance(byte_count(count));
        slice.count_sent(byte_count(count));
        Ok(count)
    }

    fn ends(&self) -> &Ends {
        self.ends.as_ref().expect("it is not being dropped")
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        let mut pipes = self.reading.pipes.borrow_mut();
        if self.bytes == 0 {
            pipes.idle.extend(self.ends.take());
        } else {
            pipes.unopened += 1;
        }
    }
}
