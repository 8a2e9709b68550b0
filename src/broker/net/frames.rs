//! Receives frames: a small first read, and then reads into a buffer of the frame's full size.
//!
//! The large buffer is not touched before bytes arrive, so a frame that is only announced costs
//! address space, not memory; and a large batch is never copied on its way from the socket, except
//! for what was [read ahead](super::read_ahead).

use std::io;

use bytes::{Bytes, BytesMut};

use crate::net::budget::{Budget, Charge, Held};
use crate::net::read_ahead::{FIRST_READ_BYTES, ReadAhead};
use crate::net::transport::Transport;
use crate::security::tls::HANDSHAKE_RECORD;
use crate::units::{ByteCount, u64_of};

/// Copying a frame up to this size costs less than a system call of its own.
pub const SMALL_BYTES_MAX: usize = 20 << 10;

const LENGTH_BYTES: usize = size_of::<i32>();

/// The first so many bytes of a frame tell whether it is pipelined.
const KIND_BYTES: usize = 4;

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
    /// The peer left in the middle of a frame.
    #[error("the peer closed the connection {missing} bytes before a frame's end")]
    Cut {
        /// The number of bytes that never came.
        missing: u64,
    },
    /// A buffer of this size cannot be allocated.
    #[error("no memory for a frame of {0} bytes")]
    NoMemory(u64),
    /// The socket failed.
    #[error("receiving failed: {0}")]
    Socket(#[from] io::Error),
}

/// Splits the first frame off, without its length, if it is whole and has at most `limit` bytes.
pub fn split_whole(bytes: &[u8], limit: ByteCount) -> Option<(&[u8], &[u8])> {
    let (prefix, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
    let length = usize::try_from(i32::from_be_bytes(*prefix)).ok()?;
    if limit.0 < u64_of(length) {
        return None;
    }
    rest.split_at_checked(length)
}

/// Waits for one frame of a connection.
pub(super) struct FrameReader<'a> {
    pub transport: &'a Transport,
    /// The bytes of the next frames that came with an earlier read.
    pub head: ReadAhead,
    /// Longer frames are refused.
    pub limit: ByteCount,
}

impl FrameReader<'_> {
    /// Receives the frame whose length [`FrameReader::length`] has returned, and charges it to the
    /// budget. `progress` is called whenever bytes have come, and around a wait for the budget. Its
    /// argument says whether the server waits for the client to send the rest of a frame.
    ///
    /// # Errors
    /// Any [`FrameError`], after which the connection must be closed.
    pub async fn frame(
        &mut self,
        length: usize,
        budget: &Budget,
        is_pipelined: impl Fn(&[u8]) -> bool,
        progress: impl Fn(bool),
    ) -> Result<(BytesMut, Held), FrameError> {
        let mut charge = budget.open(length);
        self.admit(length, budget, &mut charge, &is_pipelined, &progress).await?;
        let mut frame = Vec::new();
        // A large frame's last read brings the next one's length along, which saves a read each.
        // With TLS that would cost the decryption of a whole record. After a small pipelined frame,
        // a pass receives many at once.
        let expects_many =
            length <= SMALL_BYTES_MAX && is_pipelined(&self.head.bytes()[LENGTH_BYTES..]);
        let reads_on = FIRST_READ_BYTES < length && !expects_many && !self.transport.is_encrypted();
        let room = if reads_on { length + LENGTH_BYTES } else { length };
        frame.try_reserve_exact(room).map_err(|_| FrameError::NoMemory(u64_of(length)))?;
        let present = length.min(self.head.bytes().len() - LENGTH_BYTES);
        frame.extend_from_slice(&self.head.bytes()[LENGTH_BYTES..LENGTH_BYTES + present]);
        self.head.consume(LENGTH_BYTES + present);
        charge.add(present);
        if present < length {
            progress(true);
        }
        while frame.len() < length {
            if charge.must_wait() {
                // The shard keeps the client waiting, so the frame does not count as stalled.
                progress(false);
                charge.wait(is_pipelined(&frame)).await;
                progress(true);
            }
            let (received, buffer) = self.transport.receive(frame).await;
            frame = buffer;
            let received = received?;
            if received == 0 {
                return Err(FrameError::Cut { missing: u64_of(length - frame.len()) });
            }
            progress(frame.len() < length);
            charge.add(received - frame.len().saturating_sub(length));
        }
        if length < frame.len() {
            self.head = ReadAhead::short(frame[length..].to_vec());
        }
        self.transport.end_frame();
        frame.resize(room, 0);
        // Neither conversion copies: length and capacity are equal, and nobody else has the bytes.
        let mut frame = BytesMut::from(Bytes::from(frame));
        frame.truncate(length);
        Ok((frame, charge.finish()))
    }

    /// Waits until the frame may take memory.
    async fn admit(
        &mut self,
        length: usize,
        budget: &Budget,
        charge: &mut Charge<'_>,
        is_pipelined: &impl Fn(&[u8]) -> bool,
        progress: &impl Fn(bool),
    ) -> Result<(), FrameError> {
        if budget.reserves() {
            // A frame that is only announced reserves nothing.
            self.fill_head(FIRST_READ_BYTES.min(LENGTH_BYTES + length), progress).await?;
            let is_pipelined =
                is_pipelined(&self.head.bytes()[LENGTH_BYTES..][..length.min(KIND_BYTES)]);
            if self.transport.is_encrypted() {
                progress(false);
                self.transport.begin_frame(length).await;
            }
            // A connection has many pipelined requests in memory, but only one of the others.
            if charge.must_wait() && (is_pipelined || FIRST_READ_BYTES < length) {
                progress(false);
                charge.wait(is_pipelined).await;
            }
            charge.reserve(length);
        } else if charge.must_wait() {
            self.fill_head(LENGTH_BYTES + length.min(KIND_BYTES), progress).await?;
            // A frame that was read ahead as a whole never reaches the wait in `frame`.
            if FIRST_READ_BYTES < length {
                progress(false);
                charge.wait(is_pipelined(&self.head.bytes()[LENGTH_BYTES..])).await;
            }
        }
        Ok(())
    }

    /// Receives until `head` has so many bytes. Returns `false` if the peer closes between two
    /// frames.
    async fn fill_head(
        &mut self,
        bytes: usize,
        progress: &impl Fn(bool),
    ) -> Result<bool, FrameError> {
        while self.head.bytes().len() < bytes {
            let (received, buffer) = self.transport.receive(self.head.take_for_read()).await;
            self.head = ReadAhead::short(buffer);
            if received? == 0 {
                if self.head.bytes().is_empty() {
                    return Ok(false);
                }
                return Err(FrameError::Cut { missing: u64_of(bytes - self.head.bytes().len()) });
            }
            progress(true);
        }
        Ok(true)
    }

    /// Receives the length of the next frame. Returns `None` if the peer has closed the connection.
    pub async fn length(&mut self, progress: &impl Fn(bool)) -> Result<Option<usize>, FrameError> {
        if !self.fill_head(LENGTH_BYTES, progress).await? {
            return Ok(None);
        }
        let prefix = self.head.bytes().first_chunk::<LENGTH_BYTES>().expect("four bytes are there");
        let length = i32::from_be_bytes(*prefix);
        match usize::try_from(length) {
            // A TLS record's header reads as a length near 352 MiB, which is refused whatever the
            // limit is.
            _ if matches!(prefix, [HANDSHAKE_RECORD, 3, 0..=3, _]) => Err(FrameError::Tls),
            Ok(bytes) if u64_of(bytes) <= self.limit.0 => Ok(Some(bytes)),
            _ if HTTP_STARTS.contains(&prefix) => Err(FrameError::Http),
            _ => Err(FrameError::Length { length, limit: self.limit.0 }),
        }
    }
}
