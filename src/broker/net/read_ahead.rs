//! The bytes that a connection has received ahead of their frames.
//!
//! A connection's own buffer is small, since most connections are idle. A producer of small
//! requests borrows one of the shard's large buffers, so that one system call brings all the
//! requests that it has sent. The buffer goes back as soon as the rest fits the small one.

use std::cell::RefCell;
use std::io;

use crate::net::transport::Transport;

/// The size of a frame's first read. It brings the length and the header, and a small request
/// whole.
pub const FIRST_READ_BYTES: usize = 512;

const LARGE_BYTES: usize = 64 << 10;
/// Few buffers suffice, because a connection keeps one only while it waits between two requests.
const LARGE_BUFFERS_MAX: usize = 4;

/// The large buffers of a shard that are not lent. Each gets its memory when it is first used.
pub struct LargeBuffers(RefCell<Vec<Vec<u8>>>);

/// The bytes that one connection has received, and no frame has taken.
pub(super) struct ReadAhead<'a> {
    own: Vec<u8>,
    /// A borrowed buffer and how many of its bytes were taken. `own` is empty meanwhile.
    large: Option<(Vec<u8>, usize)>,
    lender: &'a LargeBuffers,
}

impl Default for LargeBuffers {
    fn default() -> LargeBuffers {
        LargeBuffers(RefCell::new(vec![Vec::new(); LARGE_BUFFERS_MAX]))
    }
}

impl ReadAhead<'_> {
    /// Begins with the bytes that were received elsewhere.
    pub fn new(mut own: Vec<u8>, lender: &LargeBuffers) -> ReadAhead<'_> {
        own.reserve_exact(FIRST_READ_BYTES.saturating_sub(own.len()));
        ReadAhead { own, large: None, lender }
    }

    pub fn bytes(&self) -> &[u8] {
        self.large.as_ref().map_or(&self.own, |(buffer, taken)| &buffer[*taken..])
    }

    /// Returns the connection's own buffer. Call this only while there are fewer bytes than
    /// [`FIRST_READ_BYTES`].
    pub fn own(&mut self) -> &mut Vec<u8> {
        assert!(self.large.is_none(), "so few bytes fit the own buffer");
        &mut self.own
    }

    /// Drops the first bytes.
    pub fn consume(&mut self, count: usize) {
        let Some((buffer, taken)) = &mut self.large else {
            self.own.drain(..count);
            // A connection that has moved here may have brought a large buffer's bytes along.
            return self.own.shrink_to(FIRST_READ_BYTES);
        };
        *taken += count;
        if buffer.len() - *taken <= FIRST_READ_BYTES {
            self.own.extend_from_slice(&buffer[*taken..]);
            self.give_back();
        }
    }

    /// Receives all bytes that the socket has now, if a large buffer is free.
    pub fn receive_much(&mut self, transport: &Transport) -> io::Result<()> {
        let Some(mut buffer) = self.lender.0.borrow_mut().pop() else { return Ok(()) };
        buffer.clear();
        buffer.reserve_exact(LARGE_BYTES);
        buffer.append(self.own());
        let received = transport.receive_now(&mut buffer);
        self.large = Some((buffer, 0));
        // This returns the large buffer at once if only few bytes have come.
        self.consume(0);
        received.map(drop)
    }

    fn give_back(&mut self) {
        if let Some((buffer, _)) = self.large.take() {
            self.lender.0.borrow_mut().push(buffer);
        }
    }
}

impl Drop for ReadAhead<'_> {
    fn drop(&mut self) {
        self.give_back();
    }
}
