//! A TLS session after its handshake, without the socket.
//!
//! The session holds received TLS records back from rustls until the caller asks for their
//! plaintext. A large record also has to wait for a [permit](super::tls_memory). To tell the
//! records apart, the session reads their headers. The handshake consumes only whole records, so
//! the first byte that the session receives is the start of a header.

use std::io::{self, BufRead, Read, Write};

use rustls::ServerConnection;
use tokio::sync::OwnedSemaphorePermit;

use crate::net::tls_memory::{STREAMING_BYTES, TlsMemory};

/// The size of a TLS record's header: type, version and length.
const HEADER_BYTES: usize = 5;

/// A record up to this size needs no permit.
pub(super) const SMALL_RECORD_BYTES_MAX: usize = 2 << 10;

/// The size of the receive buffer of a connection that may be idle.
const RECEIVE_BYTES_MIN: usize = 1 << 10;

pub struct TlsSession {
    connection: ServerConnection,
    /// Records as they came; those before `fed` have been given to rustls.
    received: Vec<u8>,
    fed: usize,
    /// The number of bytes after `fed` that rustls may get. They reach to the end of a record, even
    /// if that end has not been received yet.
    admitted: usize,
    record_permit: Option<OwnedSemaphorePermit>,
    /// The permit for `received` to be a large buffer.
    stream_permit: Option<OwnedSemaphorePermit>,
    /// Whether encrypted records are still being sent. The socket may then have taken only a part
    /// of a record, so no other record, such as `close_notify`, may be written.
    pub(super) is_sending: bool,
}

/// The outcome of [`TlsSession::decrypt`].
pub(super) enum Decrypted {
    /// The number of plaintext bytes that were added. It is 0 at the end of the stream.
    Text(usize),
    NeedsBytes,
    NeedsPermit,
}

/// The outcome of [`TlsSession::feed`].
enum Feed {
    /// rustls has taken more bytes.
    Progress,
    NeedsBytes,
    NeedsPermit,
}

/// A source that has nothing yet.
struct Pending;

impl TlsSession {
    pub fn new(mut connection: ServerConnection) -> Box<TlsSession> {
        connection.set_buffer_limit(None);
        let mut session = Box::new(TlsSession {
            connection,
            received: Vec::new(),
            fed: 0,
            admitted: 0,
            record_permit: None,
            stream_permit: None,
            is_sending: false,
        });
        session.shrink();
        session
    }

    /// Decrypts the received records into the spare capacity of `buffer`. Large records need a
    /// permit if `is_limited`.
    pub(super) fn decrypt(
        &mut self,
        buffer: &mut Vec<u8>,
        is_limited: bool,
    ) -> io::Result<Decrypted> {
        let before = buffer.len();
        while buffer.len() < buffer.capacity() {
            let wanted = buffer.capacity() - buffer.len();
            let mut reader = self.connection.reader();
            match reader.fill_buf() {
                Ok([]) => break,
                Ok(text) => {
                    let count = text.len().min(wanted);
                    buffer.extend_from_slice(&text[..count]);
                    reader.consume(count);
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) => match self.feed(wanted, is_limited)? {
                    Feed::Progress => {}
                    // The caller gets the plaintext so far before it has to wait for more.
                    Feed::NeedsBytes | Feed::NeedsPermit if before < buffer.len() => break,
                    Feed::NeedsBytes => return Ok(Decrypted::NeedsBytes),
                    Feed::NeedsPermit => return Ok(Decrypted::NeedsPermit),
                },
            }
        }
        Ok(Decrypted::Text(buffer.len() - before))
    }

    /// Returns the buffer into which the caller receives the next records. The buffer begins with
    /// the bytes that rustls has not got yet, which are at most a part of a header.
    ///
    /// The buffer is large if much data is expected and `memory` permits that. `wanted` is the
    /// number of plaintext bytes that the caller asks for.
    pub(super) fn room(&mut self, wanted: usize, memory: Option<&TlsMemory>) -> Vec<u8> {
        let mut previous = std::mem::take(&mut self.received);
        // If the last receive has filled its buffer, the socket probably has more.
        let was_filled = !previous.is_empty() && previous.len() == previous.capacity();
        let wants_stream = RECEIVE_BYTES_MIN < wanted || was_filled;
        if !wants_stream {
            self.stream_permit = None;
        } else if self.stream_permit.is_none() {
            self.stream_permit = memory.and_then(TlsMemory::stream);
        }

        let may_stream = memory.is_none() || self.stream_permit.is_some();
        let capacity = if wants_stream && may_stream {
            STREAMING_BYTES
        } else {
            (self.admitted + HEADER_BYTES).max(RECEIVE_BYTES_MIN)
        };

        previous.drain(..self.fed);
        self.fed = 0;
        if previous.capacity() == capacity {
            return previous;
        }
        let mut room = Vec::with_capacity(capacity);
        room.extend_from_slice(&previous);
        room
    }

    /// Takes the buffer of [`TlsSession::room`] back.
    pub(super) fn receive(&mut self, records: Vec<u8>) {
        self.received = records;
    }

    pub(super) fn has_record_permit(&self) -> bool {
        self.record_permit.is_some()
    }

    pub(super) fn permit_records(&mut self, permit: OwnedSemaphorePermit) {
        self.record_permit = Some(permit);
    }

    /// Gives the permit for records back, unless part of a record is still held.
    pub(super) fn release_records(&mut self) {
        if self.record_permit.is_none() || 0 < self.admitted {
            return;
        }
        if self.connection.reader().fill_buf().is_ok_and(|text| !text.is_empty()) {
            return;
        }
        self.shrink();
        if self.stream_permit.is_none() {
            self.received.drain(..std::mem::take(&mut self.fed));
            self.received.shrink_to(RECEIVE_BYTES_MIN);
        }
        self.record_permit = None;
    }

    /// Frees what was received. Nothing is decrypted afterwards.
    pub(super) fn end_receiving(&mut self) {
        self.received = Vec::new();
        self.fed = 0;
        self.stream_permit = None;
        self.release_records();
    }

    /// Encrypts plaintext, and returns the TLS records to send.
    pub(super) fn encrypt(&mut self, text: &[u8]) -> io::Result<Vec<u8>> {
        self.is_sending = true;
        self.connection.writer().write_all(text)?;
        // A record of 16 KiB adds less than 32 bytes.
        let mut records = Vec::with_capacity(text.len() + text.len() / 512 + 32);
        while self.connection.wants_write() {
            self.connection.write_tls(&mut records)?;
        }
        Ok(records)
    }

    /// The record that ends the stream.
    pub(super) fn close_notify(&mut self) -> io::Result<Vec<u8>> {
        self.connection.send_close_notify();
        self.encrypt(&[])
    }

    /// Gives rustls more bytes, or says what is missing for that.
    fn feed(&mut self, wanted: usize, is_limited: bool) -> io::Result<Feed> {
        let unfed = &self.received[self.fed..];
        // Admit records until their size reaches `wanted`. A record is longer than its plaintext,
        // so the caller needs at least a part of every record that is admitted.
        while self.admitted < wanted {
            let header = unfed.get(self.admitted..).and_then(<[u8]>::first_chunk::<HEADER_BYTES>);
            let Some(&[.., high, low]) = header else { break };
            let length = usize::from(u16::from_be_bytes([high, low]));
            if is_limited && SMALL_RECORD_BYTES_MAX < length && self.record_permit.is_none() {
                if self.admitted == 0 {
                    return Ok(Feed::NeedsPermit);
                }
                break;
            }
            self.admitted += HEADER_BYTES + length;
        }
        let mut bytes = &unfed[..self.admitted.min(unfed.len())];
        if bytes.is_empty() {
            return Ok(Feed::NeedsBytes);
        }
        let count = self.connection.read_tls(&mut bytes)?;
        self.fed += count;
        self.admitted -= count;
        self.connection.process_new_packets().map_err(io::Error::other)?;
        Ok(Feed::Progress)
    }

    /// Makes rustls shrink its buffer, by a read that yields nothing. rustls shrinks its empty
    /// buffer only when it is about to read.
    fn shrink(&mut self) {
        let _ = self.connection.read_tls(&mut Pending);
    }
}

impl Read for Pending {
    fn read(&mut self, _buffer: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }
}
