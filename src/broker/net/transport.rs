//! Sends and receives a connection's bytes, in plain text or through TLS after the handshake.

use std::cell::{Cell, RefCell, RefMut};
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::BufMut;
use rustix::net::SendFlags;

use crate::net::memory::ResponseAccount;
use crate::net::tls_memory::{STREAMING_BYTES, TlsMemory};
use crate::net::tls_session::{SMALL_RECORD_BYTES_MAX, TlsSession};
use crate::net::wakeup_coalescing::WakeupCoalescing;
use crate::shard::runtime::Socket;
use crate::units::usize_of;

/// A connection's socket and TLS session, which its receiving and its sending half share.
pub struct Transport {
    pub socket: Socket,
    pub coalescing: WakeupCoalescing,
    pub(super) memory: ResponseAccount,
    /// The time at which bytes last moved in either direction.
    pub last_progress: Cell<Instant>,
    is_encrypted: bool,
    /// The session. It is `None` in plain text, and after the connection has moved on.
    tls: RefCell<Option<Box<TlsSession>>>,
    /// The shard's permits for TLS records, or `None` without a memory budget.
    tls_memory: Option<Rc<TlsMemory>>,
    /// The start of the wait for the client, if the session holds a permit for records.
    receiving_since: Cell<Option<Instant>>,
    /// Whether the last receive has emptied the socket, so that another would find nothing.
    is_drained: Cell<bool>,
    /// The bytes that the next TLS record lacks, while the socket wakes the shard only for those.
    awaited_bytes: Cell<Option<u16>>,
    /// The bytes of the last receive. A coalesced wait resets it to 0.
    received: Cell<usize>,
}

/// The place for received bytes.
pub(super) enum Destination<'a> {
    Slice(&'a mut [u8]),
    /// The spare capacity of a buffer, which need not be initialized.
    Spare(&'a mut Vec<u8>),
}

/// The outcome of a receive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Received {
    /// So many bytes have come, which is at least one.
    Bytes(usize),
    Nothing,
    /// The next TLS record is large, and needs [`Transport::permit_records`].
    NeedsPermit,
    /// The next TLS record is large, and lacks so many bytes. [`Transport::poll_readable`] waits
    /// for all of them.
    Incomplete(u16),
    /// The client has closed its half.
    End,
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
            last_progress: Instant::now().into(),
            is_encrypted,
            tls: tls.into(),
            tls_memory,
            receiving_since: None.into(),
            is_drained: false.into(),
            awaited_bytes: None.into(),
            received: 0.into(),
        }
    }

    /// Whether the connection has TLS, so that nothing may be spliced into its socket.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Takes the TLS session out for another shard, with the bytes that were received and not read.
    pub fn depart(&self) -> Option<Box<TlsSession>> {
        self.end_record_wait();
        self.tls.take()
    }

    pub fn note_progress(&self) {
        self.last_progress.set(Instant::now());
    }

    /// Takes plaintext, with at most one system call and without waiting. TLS records pass through
    /// `scratch`.
    pub(super) fn receive(
        &self,
        destination: Destination<'_>,
        scratch: &mut Vec<u8>,
    ) -> io::Result<Received> {
        let received = match destination {
            _ if !self.is_encrypted => return self.receive_raw(destination),
            Destination::Slice(mut text) => self.receive_encrypted(&mut text, scratch)?,
            Destination::Spare(buffer) => {
                let room = buffer.capacity() - buffer.len();
                self.receive_encrypted(&mut buffer.limit(room), scratch)?
            }
        };
        if let Received::Incomplete(lacking) = received {
            self.await_record(lacking);
        }
        Ok(received)
    }

    /// The number of bytes that the socket has received, and that were not taken yet.
    pub fn queued_bytes(&self) -> usize {
        rustix::io::ioctl_fionread(&self.socket).map_or(0, usize_of)
    }

    /// Takes bytes from the socket without decrypting them.
    pub(super) fn discard(&self, scratch: &mut Vec<u8>) -> io::Result<Received> {
        scratch.resize(STREAMING_BYTES, 0);
        self.receive_raw(Destination::Slice(scratch))
    }

    /// Takes the permit for TLS records, if the rest of a frame of this length needs it. Returns
    /// `false` if the connection has to wait for the permit.
    pub fn try_permit_frame(&self, length: usize) -> bool {
        !self.is_encrypted || length <= SMALL_RECORD_BYTES_MAX || self.try_permit_records()
    }

    /// Waits for the permit to hold large TLS records.
    pub async fn permit_records(self: Rc<Self>) -> io::Result<()> {
        let memory = self.tls_memory.as_ref().expect("without a budget no permit is needed");
        let permit = memory.record().await;
        self.tls().permit_records(permit);
        Ok(())
    }

    /// Returns the TLS record permit, unless part of a record is still held.
    pub fn end_frame(&self) {
        if let Some(tls) = self.tls.borrow_mut().as_mut() {
            tls.release_records();
        }
    }

    /// Frees TLS's memory, since nothing more is decrypted.
    pub fn end_receiving(&self) {
        self.end_record_wait();
        self.receiving_since.set(None);
        if let Some(tls) = self.tls.borrow_mut().as_mut() {
            tls.end_receiving();
        }
    }

    /// Whether the connection has a permit for TLS records while others wait for one.
    pub fn has_scarce_record(&self) -> bool {
        self.tls_memory.as_ref().is_some_and(|memory| 0 < memory.waiting())
            && self.tls.borrow().as_ref().is_some_and(|tls| tls.has_record_permit())
    }

    /// Whether the connection is in a TLS record with one of the permits for slow senders.
    pub fn may_pause_in_record(&self) -> bool {
        self.tls.borrow().as_ref().is_some_and(|tls| tls.has_incomplete_permit())
    }

    /// How long the connection has waited for the client. Returns `None` unless the connection
    /// [holds](Transport::has_scarce_record) a permit that others wait for.
    pub fn silence_in_scarce_record(&self) -> Option<Duration> {
        let since = self.receiving_since.get()?;
        self.has_scarce_record().then(|| since.elapsed())
    }

    /// Whether the next wait for bytes is [coalesced](Transport::coalesce).
    pub fn is_coalescing(&self) -> bool {
        // If the last coalesced wait has brought nothing, any byte ends the next wait.
        self.coalescing.is_due() && 0 < self.received.get() && self.needs_event()
    }

    /// Waits for many bytes, a response or a short time.
    pub async fn coalesce(self: Rc<Self>) -> io::Result<()> {
        self.is_drained.set(false);
        self.received.set(0);
        self.coalescing.take(&self.socket).await
    }

    /// Polls until a receive may bring bytes.
    pub fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.awaited_bytes.get().is_some() || self.needs_event() {
            let has_permit = self.tls.borrow().as_ref().is_some_and(|tls| tls.has_record_permit());
            if has_permit && self.receiving_since.get().is_none() {
                self.receiving_since.set(Some(Instant::now()));
            }
            ready!(self.socket.poll_readable(context))?;
            self.is_drained.set(false);
            self.coalescing.woken();
            if let Some(lacking) = self.awaited_bytes.get() {
                self.end_record_wait();
                self.check_record(lacking);
            }
        }
        Poll::Ready(Ok(()))
    }

    /// With TLS, replaces the plaintext from `start` on by its records.
    pub fn encrypt_end(&self, buffer: &mut Vec<u8>, start: usize) -> io::Result<()> {
        if !self.is_encrypted {
            return Ok(());
        }
        let mut tls = self.tls();
        tls.encrypt(&[IoSlice::new(&buffer[start..])])?;
        buffer.truncate(start);
        tls.take_records(buffer)
    }

    /// Appends the TLS records for all of `text` to `records`, and returns the length of `text`.
    pub fn encrypt(&self, text: &[IoSlice<'_>], records: &mut Vec<u8>) -> io::Result<usize> {
        let mut tls = self.tls();
        let length = tls.encrypt(text)?;
        records.reserve(TlsSession::records_bytes(length));
        tls.take_records(records)?;
        Ok(length)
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

    /// Sends TLS's `close_notify`, if it can leave at once.
    pub fn notify_close(&self) {
        if let Some(tls) = self.tls.borrow_mut().as_mut() {
            let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
            // A peer that misses it sees the end of the stream all the same.
            let _ = rustix::net::send(&self.socket, &tls.close_notify().unwrap_or_default(), flags);
        }
    }

    fn tls(&self) -> RefMut<'_, Box<TlsSession>> {
        RefMut::map(self.tls.borrow_mut(), |tls| tls.as_mut().expect("it moves only when idle"))
    }

    fn await_record(&self, lacking: u16) {
        self.is_drained.set(false);
        if self.socket.expect_bytes(lacking) {
            self.check_record(lacking);
        } else {
            self.awaited_bytes.set(Some(lacking));
        }
    }

    /// Looks for the rest of a record in a readable socket. A socket with a narrow window is
    /// readable earlier, and takes no more until it is read. Its bytes then move to the session,
    /// where they take less memory than they did in the kernel.
    fn check_record(&self, lacking: u16) {
        let lacking = usize::from(lacking);
        if lacking <= self.queued_bytes() {
            return self.tls().note_record_queued();
        }
        let mut bytes = Vec::with_capacity(lacking);
        match self.socket.receive_now(&mut bytes) {
            // The next receive meets the end of the stream again, and reports it.
            Ok(Some(0)) | Err(_) => self.tls().note_record_queued(),
            Ok(_) => self.tls().keep(&bytes),
        }
    }

    fn end_record_wait(&self) {
        if self.awaited_bytes.take().is_some() {
            self.socket.expect_any_byte();
        }
    }

    /// Whether neither the socket nor the TLS session has anything left.
    pub fn needs_event(&self) -> bool {
        self.is_drained.get() && self.tls.borrow().as_ref().is_none_or(|tls| tls.needs_records())
    }

    fn try_permit_records(&self) -> bool {
        let Some(memory) = &self.tls_memory else { return true };
        let mut tls = self.tls();
        if !tls.has_record_permit()
            && let Some(permit) = memory.free_record()
        {
            tls.permit_records(permit);
        }
        tls.has_record_permit()
    }

    fn receive_encrypted(
        &self,
        text: &mut impl BufMut,
        scratch: &mut Vec<u8>,
    ) -> io::Result<Received> {
        let memory = self.tls_memory.as_deref();
        let mut tls = self.tls();
        if !tls.needs_records() {
            let received = tls.decrypt(&[], text, memory)?;
            if received != Received::Nothing || self.is_drained.get() {
                return Ok(received);
            }
        }

        scratch.resize(STREAMING_BYTES, 0);
        let room = &mut scratch[..tls.room(text.remaining_mut(), memory)];
        let kept = tls.copy_kept(room);
        let received = self.receive_raw(Destination::Slice(&mut room[kept..]))?;
        let count = if let Received::Bytes(count) = received { count } else { 0 };
        let decrypted = tls.decrypt(&room[..kept + count], text, memory)?;
        Ok(if received == Received::End { received } else { decrypted })
    }

    fn receive_raw(&self, destination: Destination<'_>) -> io::Result<Received> {
        let (room, received) = match destination {
            Destination::Slice(slice) => (slice.len(), self.socket.receive_into(slice)?),
            Destination::Spare(buffer) => {
                (buffer.capacity() - buffer.len(), self.socket.receive_now(buffer)?)
            }
        };
        self.is_drained.set(received.is_none_or(|bytes| 0 < bytes && bytes < room));
        let Some(bytes) = received else { return Ok(Received::Nothing) };
        self.received.set(bytes);
        self.receiving_since.set(None);
        Ok(if bytes == 0 { Received::End } else { Received::Bytes(bytes) })
    }
}
