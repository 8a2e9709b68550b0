//! Frames on their way in. One that has come whole with a first read is copied out of it. Any other
//! is received into a buffer of its full size.
//!
//! That buffer is not touched before bytes arrive, so a frame that is only announced costs address
//! space, not memory; and a large batch is never copied on its way from the socket, except for what
//! was [read ahead](super::read_ahead).

use std::io;

use bytes::{Bytes, BytesMut};

use crate::net::budget::{Budget, Charge, Claim};
use crate::net::read_ahead::FIRST_READ_BYTES;
use crate::net::transport::Destination;
use crate::security::tls::{HANDSHAKE_RECORD, PROXY_FAULT, PROXY_STARTS};
use crate::units::{ByteCount, u64_of};

/// Copying a frame up to this size costs less than a system call of its own.
pub const SMALL_BYTES_MAX: usize = 20 << 10;

pub const LENGTH_BYTES: usize = size_of::<i32>();

/// The memory of a copied frame is a multiple of this size, so that similar frames can reuse it.
const FRAME_STEP_BYTES: usize = 512;

/// The first bytes of each HTTP method, and of the preface of HTTP/2.
const HTTP_STARTS: [&[u8; LENGTH_BYTES]; 10] =
    [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI", b"PATC", b"CONN", b"TRAC", b"PRI "];

/// The reason why a connection yields no further frame.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The announced length is negative or over the limit.
    #[error("frame length {length} is outside 0..={limit} (socket.request.max.bytes)")]
    Length {
        /// The length that the frame announces.
        length: i32,
        /// The largest length that is allowed.
        limit: u64,
    },
    /// The frame is too large for a client that has not logged in.
    #[error(
        "a frame of {length} bytes came before the login; sasl.server.max.receive.size is {limit}"
    )]
    BeforeLogin {
        /// The length that the frame announces.
        length: usize,
        /// The largest length that is allowed.
        limit: u64,
    },
    /// The client has begun a TLS handshake.
    #[error("the client speaks TLS on a plaintext port; see its security.protocol")]
    Tls,
    /// The client has sent an HTTP request.
    #[error("HTTP on the Kafka port; use the port of --rest for records or of --http for status")]
    Http,
    /// A proxy has sent its header in front of the first frame.
    #[error("{PROXY_FAULT}")]
    ProxyProtocol,
    /// The peer left in the middle of a frame.
    #[error("the peer closed the connection {missing} bytes before a frame's end")]
    Cut {
        /// The number of bytes that never came.
        missing: usize,
    },
    /// A buffer of this size cannot be allocated.
    #[error("no memory for a frame of {0} bytes")]
    NoMemory(u64),
    /// The file for the frames of slow senders has failed.
    #[error("its request arrives slowly, and a temporary file in the data directory failed: {0}")]
    Spill(io::Error),
    /// The socket failed.
    #[error("receiving failed: {0}")]
    Socket(#[from] io::Error),
}

/// A frame whose length is known, and whose bytes count against a budget as they come.
pub(super) struct PartialFrame {
    length: usize,
    /// The bytes so far. The memory is allocated only for a frame that does not come whole.
    buffer: Vec<u8>,
    charge: Charge,
    is_pipelined: bool,
    /// The bytes of the next frame that the last receive may bring along.
    extra_bytes: usize,
}

/// A frame without its length, and its bytes in the budget.
pub(super) struct WholeFrame {
    pub bytes: BytesMut,
    pub claim: Claim,
}

/// The memory of the last pipelined frame. The write cache copies a batch when it is appended, so
/// this memory is usually free again for the next frame.
#[derive(Default)]
pub(crate) struct FrameMemory {
    spare: BytesMut,
    capacity: usize,
}

/// Returns the length of the frame at the start of `bytes`, or `None` if it has yet to come.
///
/// # Errors
/// The length is beyond `limit`, or the bytes belong to another protocol.
pub fn announced_length(bytes: &[u8], limit: ByteCount) -> Result<Option<usize>, FrameError> {
    let Some(prefix) = bytes.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = i32::from_be_bytes(*prefix);
    match usize::try_from(length) {
        // A TLS record's header reads as a length near 352 MiB. It is refused under any limit.
        _ if matches!(prefix, [HANDSHAKE_RECORD, 3, 0..=3, _]) => Err(FrameError::Tls),
        Ok(bytes) if u64_of(bytes) <= limit.0 => Ok(Some(bytes)),
        _ if HTTP_STARTS.contains(&prefix) => Err(FrameError::Http),
        _ if PROXY_STARTS.contains(&prefix) => Err(FrameError::ProxyProtocol),
        _ => Err(FrameError::Length { length, limit: limit.0 }),
    }
}

/// The number of bytes that the frame with this beginning, or else its length, lacks.
pub fn missing_after(head: &[u8]) -> usize {
    let length = announced_length(head, ByteCount(u64::MAX)).ok().flatten();
    LENGTH_BYTES + length.unwrap_or(0) - head.len()
}

impl PartialFrame {
    pub fn new(
        length: usize,
        budget: &Budget,
        is_pipelined: bool,
        is_encrypted: bool,
    ) -> PartialFrame {
        // A large frame's last read brings the next one's length along, which saves a read each.
        // With TLS that would cost the decryption of a whole record. After a small pipelined frame,
        // a pass receives many at once.
        let expects_many = is_pipelined && length <= SMALL_BYTES_MAX;
        let reads_on = FIRST_READ_BYTES < length && !expects_many && !is_encrypted;
        let extra_bytes = if reads_on { LENGTH_BYTES } else { 0 };
        PartialFrame {
            length,
            buffer: Vec::new(),
            charge: budget.open(length),
            is_pipelined,
            extra_bytes,
        }
    }

    /// Lets the frame take its first bytes, unless it has to [wait](PartialFrame::wait_for_budget).
    pub fn try_admit(&mut self) -> bool {
        // A connection has many pipelined requests in memory, but only one of the others.
        let counts =
            FIRST_READ_BYTES < self.length || (self.is_pipelined && self.charge.reserves());
        if counts && self.must_wait() {
            return false;
        }
        self.charge.reserve(self.length);
        true
    }

    pub fn must_wait(&self) -> bool {
        self.charge.must_wait()
    }

    /// Waits until the frame may take more bytes. A new frame reserves at once, before the other
    /// frames that were woken with it look at the budget.
    pub async fn wait_for_budget(&mut self) {
        self.charge.wait(self.is_pipelined).await;
        if self.buffer.is_empty() {
            self.charge.reserve(self.length);
        }
    }

    pub fn budget(&self) -> &Budget {
        self.charge.budget()
    }

    pub fn length(&self) -> usize {
        self.length
    }

    pub fn missing_bytes(&self) -> usize {
        self.length - self.buffer.len()
    }

    pub fn is_whole(&self) -> bool {
        self.missing_bytes() == 0
    }

    /// Takes what the frame lacks from the start of `bytes`. Returns the frame if it is whole.
    pub fn fill(
        &mut self,
        bytes: &mut &[u8],
        memory: &mut FrameMemory,
    ) -> Result<Option<BytesMut>, FrameError> {
        let (taken, rest) = bytes.split_at(bytes.len().min(self.missing_bytes()));
        *bytes = rest;
        self.charge.add(taken.len());
        if self.buffer.is_empty() {
            if taken.len() == self.length {
                return Ok(Some(if self.is_pipelined { memory.copy(taken) } else { taken.into() }));
            }
            self.buffer = self.allocate()?;
        }
        self.buffer.extend_from_slice(taken);
        if !self.is_whole() {
            return Ok(None);
        }

        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.resize(self.length + self.extra_bytes, 0);
        // Neither conversion copies: length and capacity are equal, and nobody else has the bytes.
        let mut frame = BytesMut::from(Bytes::from(buffer));
        frame.truncate(self.length);
        Ok(Some(frame))
    }

    /// Makes an empty buffer for the whole frame.
    pub fn allocate(&self) -> Result<Vec<u8>, FrameError> {
        let mut buffer = Vec::new();
        let reserved = buffer.try_reserve_exact(self.length + self.extra_bytes);
        reserved.map_err(|_| FrameError::NoMemory(u64_of(self.length)))?;
        Ok(buffer)
    }

    /// Takes the bytes so far out to be spilled. They count until [`PartialFrame::release`].
    pub fn take_bytes(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.buffer)
    }

    /// Returns a spilled frame's bytes and permit to the budget.
    pub fn release(&mut self) {
        self.charge = self.budget().open(self.length);
    }

    /// Waits until a spilled frame, of which so many bytes have come, may return to memory.
    pub async fn readmit(&mut self, bytes: usize) {
        let mut charge = self.budget().reopen(self.length);
        charge.wait(self.is_pipelined).await;
        charge.reserve(self.length);
        charge.add(bytes);
        self.charge = charge;
    }

    /// Takes the bytes of a readmitted frame back, in a buffer from [`PartialFrame::allocate`].
    pub fn restore(&mut self, bytes: Vec<u8>) {
        self.buffer = bytes;
    }

    /// The place for the frame's next receive.
    pub fn destination(&mut self) -> Destination<'_> {
        assert!(self.length <= self.buffer.capacity(), "the first bytes have made the buffer");
        Destination::Spare(&mut self.buffer)
    }

    /// Charges a receive into [`PartialFrame::destination`], and returns the next frame's bytes.
    pub fn note_received(&mut self, count: usize) -> Vec<u8> {
        let next = self.buffer.split_off(self.length.min(self.buffer.len()));
        self.charge.add(count - next.len());
        next
    }

    /// Ends the charge of the frame that [`PartialFrame::fill`] has returned.
    pub fn finish(self, bytes: BytesMut) -> WholeFrame {
        let mut claim = self.charge.finish();
        if self.is_pipelined {
            claim.join_backlog();
        }
        WholeFrame { bytes, claim }
    }
}

impl FrameMemory {
    /// Copies the bytes, to the memory of the last copy if nobody has kept that.
    pub(crate) fn copy(&mut self, frame: &[u8]) -> BytesMut {
        // A short frame in a long buffer would hold memory that the budget does not count.
        let capacity = frame.len().next_multiple_of(FRAME_STEP_BYTES);
        if capacity != self.capacity || !self.spare.try_reclaim(capacity) {
            *self = FrameMemory { spare: BytesMut::with_capacity(capacity), capacity };
        }
        self.spare.extend_from_slice(frame);
        self.spare.split()
    }
}
