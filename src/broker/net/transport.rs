//! Sends and receives a connection's bytes, in plain text or through TLS after the handshake.

use std::cell::{Cell, RefCell, RefMut};
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::net::SendFlags;

use crate::net::memory::ResponseAccount;
use crate::net::tls_memory::TlsMemory;
use crate::net::tls_session::{Decrypted, SMALL_RECORD_BYTES_MAX, TlsSession};
use crate::net::wakeup_coalescing::WakeupCoalescing;
use crate::shard::runtime::Socket;

/// The bytes that are encrypted at a time. The limit keeps a large response from being in memory
/// twice, and from blocking the shard.
const SEND_BYTES_MAX: usize = 256 << 10;

/// A connection makes so many non-blocking receives in a row before others get their turn. The
/// ring's receives complete only once a turn. With those alone each plan would get one batch,
/// however many the client has in flight, at 28 us of CPU a batch instead of 12.
const RECEIVES_NOW_MAX: u32 = 64;

/// A connection's socket and TLS session, which its receiving and its sending half share.
pub struct Transport {
    pub socket: Socket,
    pub coalescing: WakeupCoalescing,
    pub(super) memory: ResponseAccount,
    is_encrypted: bool,
    /// The session. It is `None` in plain text, and after the connection has moved on.
    tls: RefCell<Option<Box<TlsSession>>>,
    /// The shard's permits for TLS records, or `None` without a memory budget.
    tls_memory: Option<Rc<TlsMemory>>,
    /// The start of the current receive, if the session holds a permit for records.
    receiving_since: Cell<Option<Instant>>,
    /// The number of non-blocking receives that are left. See [`RECEIVES_NOW_MAX`].
    receives_now: Cell<u32>,
    /// Whether the last receive has emptied the socket, so that another would find nothing.
    is_drained: Cell<bool>,
    /// The bytes of the last receive. A coalesced wait resets it to 0.
    received: Cell<usize>,
}

impl Transport {
    pub(super) fn new(
        socket: Socket,
        tls: Option<Box<TlsSession>>,
        memory: ResponseAccount,
        tls_memory: Option<Rc<TlsMemory>>,
    ) -> Transport {
        let coalescing = WakeupCoalescing::default();
        let is_encrypted = tls.is_some();
        Transport {
            socket,
            coalescing,
            memory,
            is_encrypted,
            tls: tls.into(),
            tls_memory,
            receiving_since: None.into(),
            receives_now: 0.into(),
            is_drained: false.into(),
            received: 0.into(),
        }
    }

    /// Whether the connection has TLS, so that nothing may be spliced into its socket.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Takes the TLS session out for another shard, with the bytes that were received and not read.
    pub fn depart(&self) -> Option<Box<TlsSession>> {
        self.tls.take()
    }

    /// As [`Socket::receive`].
    pub async fn receive(&self, mut buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        if self.is_encrypted {
            return (self.receive_encrypted(&mut buffer).await, buffer);
        }
        self.receive_raw(buffer).await
    }

    /// Waits for the TLS record permit, if a frame of this length needs it. A frame must get the
    /// permit before its share of the budget, or frames that have one of the two would wait for
    /// each other.
    pub async fn begin_frame(&self, length: usize) {
        if self.is_encrypted && SMALL_RECORD_BYTES_MAX < length {
            self.permit_records().await;
        }
    }

    /// Returns the TLS record permit, unless part of a record is still held.
    pub fn end_frame(&self) {
        if self.is_encrypted {
            self.tls().release_records();
        }
    }

    /// Frees TLS's memory, since nothing more is decrypted.
    pub fn end_receiving(&self) {
        self.receiving_since.set(None);
        if let Some(tls) = self.tls.borrow_mut().as_mut() {
            tls.end_receiving();
        }
    }

    /// Whether the connection has a permit for TLS records while others wait for one.
    pub fn holds_scarce_record(&self) -> bool {
        self.tls_memory.as_ref().is_some_and(|memory| 0 < memory.waiting())
            && self.tls.borrow().as_ref().is_some_and(|tls| tls.has_record_permit())
    }

    /// How long the current receive has waited for the client. Returns `None` unless the connection
    /// [holds](Transport::holds_scarce_record) a permit that others wait for.
    pub fn silence_in_scarce_record(&self) -> Option<Duration> {
        let since = self.receiving_since.get()?;
        self.holds_scarce_record().then(|| since.elapsed())
    }

    /// Waits until bytes may have come, if the last receive has emptied the socket.
    pub async fn readable(&self) -> io::Result<()> {
        if self.is_drained.take() {
            // If the last coalesced wait has brought nothing, any byte ends this wait.
            if self.coalescing.is_due() && 0 < self.received.take() {
                self.coalescing.take(&self.socket).await?;
            } else {
                self.socket.readable().await?;
                self.coalescing.woken();
            }
            self.receives_now.set(RECEIVES_NOW_MAX);
        }
        Ok(())
    }

    /// Whether the connection has made all non-blocking receives that it may make in a row.
    pub fn has_had_its_turn(&self) -> bool {
        !self.is_drained.get() && self.receives_now.get() == 0
    }

    /// Whether the next wait for bytes is coalesced, which only [`Transport::readable`] can do.
    pub fn is_coalescing(&self) -> bool {
        self.is_drained.get() && self.coalescing.is_due() && 0 < self.received.get()
    }

    /// Like [`Transport::readable`], without coalescing.
    pub fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_drained.get() {
            ready!(self.socket.poll_readable(context))?;
            self.is_drained.set(false);
            self.coalescing.woken();
            self.receives_now.set(RECEIVES_NOW_MAX);
        }
        Poll::Ready(Ok(()))
    }

    /// As [`Socket::receive_into`]. The bytes are not decrypted.
    pub fn receive_into(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let received = self.socket.receive_into(buffer)?;
        self.note_receive(received, buffer.len());
        Ok(received)
    }

    fn receive_now(&self, buffer: &mut Vec<u8>) -> io::Result<Option<usize>> {
        let room = buffer.capacity() - buffer.len();
        let received = self.socket.receive_now(buffer)?;
        self.note_receive(received, room);
        Ok(received)
    }

    fn note_receive(&self, received: Option<usize>, room: usize) {
        self.receives_now.update(|left| left - 1);
        self.is_drained.set(received.is_none_or(|bytes| 0 < bytes && bytes < room));
        if let Some(bytes) = received {
            self.received.set(bytes);
        }
    }

    /// As [`Socket::send`].
    pub async fn send(&self, mut bytes: Bytes) -> io::Result<()> {
        if !self.is_encrypted {
            return self.socket.send(bytes).await;
        }
        while !bytes.is_empty() {
            // The last piece is freed before the wait for a slow reader.
            let records = self.tls().encrypt(&bytes.split_to(bytes.len().min(SEND_BYTES_MAX)))?;
            self.socket.send(records.into()).await?;
            self.tls().is_sending = false;
        }
        Ok(())
    }

    /// Ends the sending half, after TLS's `close_notify`. The peer still gets all that was sent.
    pub async fn end_sending(&self) {
        let close_notify = self.tls.borrow_mut().as_mut().and_then(|tls| tls.close_notify().ok());
        // Either fails only if the peer is gone, which the receiving half sees as well.
        if let Some(records) = close_notify {
            let _ = self.socket.send(records.into()).await;
        }
        let _ = rustix::net::shutdown(&self.socket, rustix::net::Shutdown::Write);
    }

    /// Ends the connection, with TLS's `close_notify` if that can leave at once.
    pub fn shut_down(&self) {
        if let Some(tls) = self.tls.borrow_mut().as_mut()
            && !tls.is_sending
        {
            let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
            // A peer that misses it sees the end of the stream all the same.
            let _ = rustix::net::send(&self.socket, &tls.close_notify().unwrap_or_default(), flags);
        }
        self.socket.shut_down();
    }

    fn tls(&self) -> RefMut<'_, Box<TlsSession>> {
        RefMut::map(self.tls.borrow_mut(), |tls| tls.as_mut().expect("it moves only when idle"))
    }

    async fn permit_records(&self) {
        if let Some(memory) = &self.tls_memory
            && !self.tls().has_record_permit()
        {
            let permit = match memory.free_record() {
                Some(permit) => permit,
                // The future is large, and would otherwise be part of every connection's task.
                None => Box::pin(memory.record()).await,
            };
            self.tls().permit_records(permit);
        }
    }

    async fn receive_encrypted(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        loop {
            let decrypted = self.tls().decrypt(buffer, self.tls_memory.is_some())?;
            match decrypted {
                Decrypted::Text(count) => return Ok(count),
                Decrypted::NeedsPermit => self.permit_records().await,
                Decrypted::NeedsBytes => {
                    let wanted = buffer.capacity() - buffer.len();
                    let room = self.tls().room(wanted, self.tls_memory.as_deref());
                    self.receiving_since.set(self.tls().has_record_permit().then(Instant::now));
                    let (count, records) = self.receive_raw(room).await;
                    self.receiving_since.set(None);
                    self.tls().receive(records);
                    if count? == 0 {
                        return Ok(0);
                    }
                }
            }
        }
    }

    /// Receives without blocking while the connection has such receives left, and through the
    /// runtime otherwise.
    async fn receive_raw(&self, mut buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        while !self.has_had_its_turn() {
            let received = self.readable().await.and_then(|()| self.receive_now(&mut buffer));
            if let Some(received) = received.transpose() {
                return (received, buffer);
            }
        }
        self.receives_now.set(RECEIVES_NOW_MAX);
        self.socket.receive(buffer).await
    }
}
