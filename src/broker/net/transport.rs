//! A connection's bytes, as they are or through TLS. The handshake is over by now.

use std::cell::{Cell, RefCell, RefMut};
use std::io::{self, BufRead, Write};

use bytes::Bytes;
use rustix::net::SendFlags;
use rustls::ServerConnection;

use crate::net::memory::ResponseAccount;
use crate::net::wakeup_coalescing::WakeupCoalescing;
use crate::shard::runtime::Socket;

/// What is received at a time: little for a connection that may be idle, more for one that streams.
const RECEIVE_BYTES_MIN: usize = 1 << 10;
const RECEIVE_BYTES_MAX: usize = 64 << 10;

/// What is encrypted at a time, so that a large answer neither doubles nor holds the shard.
const SEND_BYTES_MAX: usize = 256 << 10;

/// How often in a row bytes are taken without waiting before other connections get their turn. The
/// ring's receives complete once a turn; taking frames by them alone gives a plan one batch,
/// whatever a client has in flight, and group commit dies (28 us of CPU a batch instead of 12).
const RECEIVES_NOW_MAX: u32 = 64;

/// One task receives by it, and one sends.
pub struct Transport {
    pub socket: Socket,
    pub coalescing: WakeupCoalescing,
    pub(super) memory: ResponseAccount,
    is_encrypted: bool,
    /// `None` in plain text, and after the connection has moved on.
    tls: RefCell<Option<Box<TlsSession>>>,
    /// How many more receives don't wait.
    receives_now: Cell<u32>,
    /// Whether the last receive has emptied the socket, so that another would find nothing.
    is_drained: Cell<bool>,
    /// The bytes of the last receive; 0 after a wait for many.
    received: Cell<usize>,
}

pub struct TlsSession {
    connection: ServerConnection,
    /// Records as they came; those before `fed` have been given to rustls.
    received: Vec<u8>,
    fed: usize,
    /// Part of a record may be on the wire, and nothing else can follow it.
    is_sending: bool,
}

impl Transport {
    pub(super) fn new(
        socket: Socket,
        tls: Option<Box<TlsSession>>,
        memory: ResponseAccount,
    ) -> Transport {
        let (coalescing, is_encrypted) = (WakeupCoalescing::default(), tls.is_some());
        Transport {
            socket,
            coalescing,
            memory,
            is_encrypted,
            tls: tls.into(),
            receives_now: 0.into(),
            is_drained: false.into(),
            received: 0.into(),
        }
    }

    /// If so, nothing may be spliced into the socket.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// For the next shard, with all that was received and not read.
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

    /// Waits until bytes may have come, if the last receive has emptied the socket.
    pub async fn readable(&self) -> io::Result<()> {
        if self.is_drained.take() {
            // After a wait in vain for many bytes, any byte ends the next one.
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

    /// As [`Socket::receive_now`], but also `None` once the connection has had its turn. The bytes
    /// are not decrypted.
    pub fn receive_now(&self, buffer: &mut Vec<u8>) -> io::Result<Option<usize>> {
        let Some(left) = self.receives_now.get().checked_sub(1) else { return Ok(None) };
        self.receives_now.set(left);
        let received = self.socket.receive_now(buffer)?;
        self.is_drained.set(received != Some(0) && buffer.len() < buffer.capacity());
        self.received.update(|it| received.unwrap_or(it));
        Ok(received)
    }

    /// As [`Socket::send`].
    pub async fn send(&self, bytes: Bytes) -> io::Result<()> {
        if !self.is_encrypted {
            return self.socket.send(bytes).await;
        }
        for piece in bytes.chunks(SEND_BYTES_MAX) {
            let records = self.tls().encrypt(piece)?;
            self.socket.send(records.into()).await?;
            self.tls().is_sending = false;
        }
        Ok(())
    }

    /// Ends the sending half, after TLS's closing word. The peer still gets all that was sent.
    pub async fn end_sending(&self) {
        let closing_word = self.tls.borrow_mut().as_mut().and_then(|tls| {
            tls.connection.send_close_notify();
            tls.encrypt(&[]).ok()
        });
        // Either fails only if the peer is gone, which the receiving half sees as well.
        if let Some(records) = closing_word {
            let _ = self.socket.send(records.into()).await;
        }
        let _ = rustix::net::shutdown(&self.socket, rustix::net::Shutdown::Write);
    }

    /// Ends the connection, with TLS's closing word if that can leave at once.
    pub fn shut_down(&self) {
        if let Some(tls) = self.tls.borrow_mut().as_mut().filter(|it| !it.is_sending) {
            tls.connection.send_close_notify();
            let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
            // A peer that misses it sees the end of the stream all the same.
            let _ = rustix::net::send(&self.socket, &tls.encrypt(&[]).unwrap_or_default(), flags);
        }
        self.socket.shut_down();
    }

    fn tls(&self) -> RefMut<'_, Box<TlsSession>> {
        RefMut::map(self.tls.borrow_mut(), |it| it.as_mut().expect("it moves only when idle"))
    }

    async fn receive_encrypted(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        loop {
            if let Some(count) = self.tls().decrypt(buffer)? {
                return Ok(count);
            }
            let room = self.tls().room(buffer.capacity() - buffer.len());
            let (count, records) = self.receive_raw(room).await;
            if count? == 0 {
                return Ok(0);
            }
            self.tls().received = records;
        }
    }

    /// Without waiting as long as there is something and it is this connection's turn, by the
    /// runtime otherwise.
    async fn receive_raw(&self, mut buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        while self.is_drained.get() || 0 < self.receives_now.get() {
            let received = self.readable().await.and_then(|()| self.receive_now(&mut buffer));
            if let Some(received) = received.transpose() {
                return (received, buffer);
            }
        }
        self.receives_now.set(RECEIVES_NOW_MAX);
        self.socket.receive(buffer).await
    }
}

impl TlsSession {
    pub fn new(mut connection: ServerConnection) -> Box<TlsSession> {
        connection.set_buffer_limit(None);
        Box::new(TlsSession { connection, received: Vec::new(), fed: 0, is_sending: false })
    }

    /// Fills the spare capacity as far as records have come; `None` when more are needed.
    fn decrypt(&mut self, buffer: &mut Vec<u8>) -> io::Result<Option<usize>> {
        let before = buffer.len();
        while buffer.len() < buffer.capacity() {
            let mut reader = self.connection.reader();
            match reader.fill_buf() {
                Ok([]) => break,
                Ok(text) => {
                    let count = text.len().min(buffer.capacity() - buffer.len());
                    buffer.extend_from_slice(&text[..count]);
                    reader.consume(count);
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.fed == self.received.len() => {
                    return Ok(Some(buffer.len() - before).filter(|count| *count != 0));
                }
                Err(_) => {
                    self.fed += self.connection.read_tls(&mut &self.received[self.fed..])?;
                    self.connection.process_new_packets().map_err(io::Error::other)?;
                }
            }
        }
        Ok(Some(buffer.len() - before))
    }

    /// An empty buffer for the next records. That the last one was filled says that more is there.
    fn room(&mut self, wanted: usize) -> Vec<u8> {
        let mut last = std::mem::take(&mut self.received);
        let is_streaming =
            RECEIVE_BYTES_MIN < wanted || (!last.is_empty() && last.len() == last.capacity());
        let bytes = if is_streaming { RECEIVE_BYTES_MAX } else { RECEIVE_BYTES_MIN };
        self.fed = 0;
        last.clear();
        if last.capacity() == bytes { last } else { Vec::with_capacity(bytes) }
    }

    fn encrypt(&mut self, text: &[u8]) -> io::Result<Vec<u8>> {
        self.is_sending = true;
        self.connection.writer().write_all(text)?;
        // A record of 16 KiB adds less than 32 bytes.
        let mut records = Vec::with_capacity(text.len() + text.len() / 512 + 32);
        while self.connection.wants_write() {
            self.connection.write_tls(&mut records)?;
        }
        Ok(records)
    }
}
