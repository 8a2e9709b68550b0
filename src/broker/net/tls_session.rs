//! A TLS session after its handshake, without the socket.
//!
//! The session holds received TLS records back from rustls until the caller asks for their
//! plaintext. A large record also has to wait for a [permit](super::tls_memory). To tell the
//! records apart, the session reads their headers. The handshake consumes only whole records, so
//! the first byte that the session receives is the start of a header.

use std::io::{self, BufRead, IoSlice, Read, Write};

use bytes::{BufMut, Bytes};
use rustls::ServerConnection;
use tokio::sync::OwnedSemaphorePermit;

use crate::net::tls_memory::{STREAMING_BYTES, TlsMemory};
use crate::net::transport::Received;

/// The size of a TLS record's header: type, version and length.
const HEADER_BYTES: usize = 5;

/// A record up to this size needs no permit.
pub(super) const SMALL_RECORD_BYTES_MAX: usize = 2 << 10;

/// A session may keep so many received bytes without a permit.
const RECEIVE_BYTES_MIN: usize = 1 << 10;

pub struct TlsSession {
    connection: ServerConnection,
    /// The received bytes that rustls has not got yet. Usually there are none.
    kept: Bytes,
    /// The number of further bytes that rustls may get. They reach to the end of a record, even if
    /// that end has not been received yet.
    admitted: usize,
    /// Whether all plaintext has been taken, and `kept` has at most a part of a header.
    needs_records: bool,
    /// The fault that has followed the last plaintext.
    failure: Option<io::Error>,
    record_permit: Option<OwnedSemaphorePermit>,
    /// The permit for the admitted record to lack bytes that the socket may not have either.
    incomplete_permit: Option<OwnedSemaphorePermit>,
    /// Whether the socket has the rest of the next record.
    is_record_queued: bool,
    /// The permit for `kept` to be long.
    stream_permit: Option<OwnedSemaphorePermit>,
}

/// A source that has nothing yet.
struct Pending;

impl TlsSession {
    pub fn new(mut connection: ServerConnection) -> Box<TlsSession> {
        connection.set_buffer_limit(None);
        let mut session = Box::new(TlsSession {
            connection,
            kept: Bytes::new(),
            admitted: 0,
            needs_records: false,
            failure: None,
            record_permit: None,
            incomplete_permit: None,
            is_record_queued: false,
            stream_permit: None,
        });
        session.shrink();
        session
    }

    /// The most bytes that the records for so much plaintext take, if they are long.
    pub(super) fn records_bytes(text_bytes: usize) -> usize {
        // A record of 16 KiB adds less than 32 bytes.
        text_bytes + text_bytes / 512 + 32
    }

    pub(super) fn needs_records(&self) -> bool {
        self.needs_records
    }

    /// Returns the number of bytes to receive for `wanted` bytes of plaintext. Under a budget, more
    /// than the rest of the current record needs a permit, because the session may have to keep it.
    pub(super) fn room(&mut self, wanted: usize, memory: Option<&TlsMemory>) -> usize {
        let least = (self.admitted + HEADER_BYTES).clamp(RECEIVE_BYTES_MIN, STREAMING_BYTES);
        let useful = TlsSession::records_bytes(wanted).clamp(least, STREAMING_BYTES);
        let Some(memory) = memory else { return useful };
        if least < useful {
            self.stream_permit = memory.stream();
        }
        if self.stream_permit.is_some() { useful } else { least }
    }

    /// Copies the kept bytes to the start of `room`, and returns their number.
    pub(super) fn copy_kept(&self, room: &mut [u8]) -> usize {
        assert!(self.needs_records);
        room[..self.kept.len()].copy_from_slice(&self.kept);
        self.kept.len()
    }

    /// Decrypts as much as `text` has room for, and keeps the other records. `fresh` begins with
    /// the [kept](TlsSession::copy_kept) bytes, or else is empty.
    pub(super) fn decrypt(
        &mut self,
        fresh: &[u8],
        text: &mut impl BufMut,
        memory: Option<&TlsMemory>,
    ) -> io::Result<Received> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        let kept = std::mem::take(&mut self.kept);
        let mut records = if fresh.is_empty() { &kept[..] } else { fresh };
        let room = text.remaining_mut();
        let obstacle = match self.fill(text, &mut records, memory) {
            Ok(obstacle) => obstacle,
            Err(failure) if text.remaining_mut() == room => return Err(failure),
            Err(failure) => {
                self.failure = Some(failure);
                None
            }
        };
        self.needs_records = obstacle == Some(Received::Nothing);

        let is_long = RECEIVE_BYTES_MIN < records.len();
        self.kept = if is_long && fresh.is_empty() {
            kept.slice_ref(records)
        } else {
            Bytes::copy_from_slice(records)
        };
        if !is_long {
            self.stream_permit = None;
        }
        // The caller gets the plaintext so far before it meets the obstacle.
        Ok(match room - text.remaining_mut() {
            0 => obstacle.expect("the text has room"),
            count => Received::Bytes(count),
        })
    }

    pub(super) fn has_record_permit(&self) -> bool {
        self.record_permit.is_some()
    }

    pub(super) fn has_incomplete_permit(&self) -> bool {
        self.incomplete_permit.is_some()
    }

    /// Notes that the socket has the bytes that [`Received::Incomplete`] has asked for.
    pub(super) fn note_record_queued(&mut self) {
        self.is_record_queued = true;
    }

    /// Keeps further bytes of a record that is [incomplete](Received::Incomplete).
    pub(super) fn keep(&mut self, bytes: &[u8]) {
        self.kept = [&self.kept, bytes].concat().into();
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
        self.record_permit = None;
    }

    /// Frees what was received. Nothing is decrypted afterwards.
    pub(super) fn end_receiving(&mut self) {
        self.kept = Bytes::new();
        self.needs_records = true;
        self.stream_permit = None;
        self.release_records();
    }

    /// Encrypts plaintext, whose records [`TlsSession::take_records`] returns.
    pub(super) fn encrypt(&mut self, text: &[IoSlice<'_>]) -> io::Result<usize> {
        self.connection.writer().write_vectored(text)
    }

    /// Appends the records that are to be sent.
    pub(super) fn take_records(&mut self, records: &mut Vec<u8>) -> io::Result<()> {
        while self.connection.wants_write() {
            self.connection.write_tls(records)?;
        }
        Ok(())
    }

    /// The record that ends the stream.
    pub(super) fn close_notify(&mut self) -> io::Result<Vec<u8>> {
        self.connection.send_close_notify();
        let mut records = Vec::new();
        self.take_records(&mut records)?;
        Ok(records)
    }

    /// Decrypts until `text` is full, or else returns what is in the way of more plaintext.
    fn fill(
        &mut self,
        text: &mut impl BufMut,
        records: &mut &[u8],
        memory: Option<&TlsMemory>,
    ) -> io::Result<Option<Received>> {
        while text.has_remaining_mut() {
            let mut reader = self.connection.reader();
            match reader.fill_buf() {
                Ok([]) => return Ok(Some(Received::End)),
                Ok(plain) => {
                    let count = plain.len().min(text.remaining_mut());
                    text.put_slice(&plain[..count]);
                    reader.consume(count);
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }

            if self.admitted == 0
                && let Err(obstacle) = self.admit_record(records, memory)
            {
                return Ok(Some(obstacle));
            }
            let mut admitted = &records[..self.admitted.min(records.len())];
            if admitted.is_empty() {
                return Ok(Some(Received::Nothing));
            }
            let count = self.connection.read_tls(&mut admitted)?;
            *records = &records[count..];
            self.admitted -= count;
            if self.admitted == 0 {
                self.incomplete_permit = None;
            }
            self.connection.process_new_packets().map_err(io::Error::other)?;
        }
        Ok(None)
    }

    /// Lets rustls have the next record, if its header has come. The error is what the record has
    /// to wait for.
    fn admit_record(&mut self, records: &[u8], memory: Option<&TlsMemory>) -> Result<(), Received> {
        let Some(&[.., high, low]) = records.first_chunk::<HEADER_BYTES>() else { return Ok(()) };
        let length = usize::from(u16::from_be_bytes([high, low]));
        if let Some(memory) = memory
            && SMALL_RECORD_BYTES_MAX < length
        {
            let lacking = (HEADER_BYTES + length).saturating_sub(records.len());
            let mut incomplete_permit = None;
            if 0 < lacking && !self.is_record_queued {
                let lacking = u16::try_from(lacking).expect("the header has come");
                let permit = memory.incomplete_record().ok_or(Received::Incomplete(lacking))?;
                incomplete_permit = Some(permit);
            }
            if self.record_permit.is_none() {
                self.record_permit = Some(memory.free_record().ok_or(Received::NeedsPermit)?);
            }
            self.incomplete_permit = incomplete_permit;
            self.is_record_queued = false;
        }
        self.admitted = HEADER_BYTES + length;
        Ok(())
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
