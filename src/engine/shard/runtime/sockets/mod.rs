//! Sockets on either kind of runtime.
//!
//! Both kinds mostly use epoll to wait for data on an empty socket. The thread sleeps in epoll
//! anyway, so a receive through the network ring would be a detour. Two properties of tokio-uring
//! affect the callers:
//!
//! - A receive that is dropped may lose bytes, so a `select` may race it only against a stop.
//! - A connection is ended by `shutdown(2)`, which completes all operations that wait on it.

#[cfg(feature = "tokio-uring")]
mod accept_ring;
pub(crate) mod batch;

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::net::{RecvFlags, SendFlags};
use tokio::io::Interest;
#[cfg(feature = "tokio-uring")]
use tokio::io::unix::AsyncFd;
#[cfg(feature = "tokio-uring")]
use tokio_uring::buf::BoundedBuf;

#[cfg(feature = "tokio-uring")]
pub use self::accept_ring::AcceptRing;
#[cfg(feature = "tokio-uring")]
use super::{CURRENT_KIND, on_ring, watch};
use super::{RuntimeKind, is_ring_starved, yield_to_reactor};
use crate::disk::errors::without_restart_code;
use crate::ring::{SharedDescriptor, set_receive_low_water, undelivered_bytes};

/// Responses up to this size are sent by a direct system call, because a send through the ring
/// waits until the thread has nothing else to do. For the pieces of a long response that wait is
/// useful: it lets the other connections run.
const SEND_NOW_BYTES_MAX: usize = 160 << 10;

/// A listening socket.
pub enum Listener {
    /// A listener of tokio-uring.
    #[cfg(feature = "tokio-uring")]
    Uring(tokio_uring::net::TcpListener),
    /// A listener of plain tokio.
    Tokio(tokio::net::TcpListener),
}

impl Listener {
    /// Takes over a bound socket. The calling thread must be running a runtime of this `kind`.
    ///
    /// # Errors
    /// When the socket can't be registered.
    pub fn from_std(kind: RuntimeKind, socket: std::net::TcpListener) -> io::Result<Listener> {
        match kind {
            #[cfg(feature = "tokio-uring")]
            RuntimeKind::Uring if CURRENT_KIND.get() == kind => {
                socket.set_nonblocking(false)?;
                Ok(Listener::Uring(tokio_uring::net::TcpListener::from_std(socket)))
            }
            RuntimeKind::Uring | RuntimeKind::Tokio => {
                socket.set_nonblocking(true)?;
                Ok(Listener::Tokio(tokio::net::TcpListener::from_std(socket)?))
            }
        }
    }

    /// Waits for the next connection.
    ///
    /// # Errors
    /// As accept(2). Errors such as `EMFILE` are temporary: they end when descriptors become free.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        let (stream, peer) = match self {
            #[cfg(feature = "tokio-uring")]
            Listener::Uring(listener) => {
                let (stream, peer) = on_ring(listener.accept()).await?;
                (Stream::from_uring(stream)?, peer)
            }
            Listener::Tokio(listener) => {
                let (stream, peer) = listener.accept().await?;
                (Stream::Tokio(SharedDescriptor::new(stream)), peer)
            }
        };
        Ok((Socket::new(stream)?, peer))
    }
}

enum Stream {
    #[cfg(feature = "tokio-uring")]
    Uring(AsyncFd<SharedDescriptor<tokio_uring::net::TcpStream>>),
    Tokio(SharedDescriptor<tokio::net::TcpStream>),
}

impl Stream {
    #[cfg(feature = "tokio-uring")]
    fn from_uring(stream: tokio_uring::net::TcpStream) -> io::Result<Stream> {
        watch(SharedDescriptor::new(stream)).map(Stream::Uring)
    }

    /// The descriptor for the calls that bypass the runtime, such as splices.
    fn descriptor(&self) -> &Rc<OwnedFd> {
        match self {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => stream.get_ref().handle(),
            Stream::Tokio(stream) => stream.handle(),
        }
    }

    /// Clears the readiness that the runtime has cached for the socket. Call this right after a
    /// system call has found the socket empty or full. The cached readiness is older than that
    /// call, and epoll will still report any event that has come since.
    fn clear_readiness(&self, interest: Interest) {
        // tokio clears the readiness when the closure of `try_io` reports `WouldBlock`.
        let would_block = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
        let _ = match self {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => stream.try_io(interest, |_| would_block()),
            Stream::Tokio(stream) => stream.stream().try_io(interest, would_block),
        };
    }

    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => {
                stream.poll_read_ready(context).map_ok(|mut guard| guard.retain_ready())
            }
            Stream::Tokio(stream) => stream.stream().poll_read_ready(context),
        }
    }
}

/// A connection. Receiving and sending may be in flight together, each from one task.
#[derive(Clone)]
pub struct Socket {
    stream: Rc<Stream>,
}

impl Socket {
    /// Registers a connection with this thread's runtime. Another thread has accepted or served it
    /// so far.
    ///
    /// # Errors
    /// When the socket can't be registered.
    pub fn from_std(stream: std::net::TcpStream) -> io::Result<Socket> {
        stream.set_nonblocking(true)?;
        #[cfg(feature = "tokio-uring")]
        if CURRENT_KIND.get() == RuntimeKind::Uring {
            let stream = tokio_uring::net::TcpStream::from_std(stream);
            return Socket::new(Stream::from_uring(stream)?);
        }
        let stream = tokio::net::TcpStream::from_std(stream)?;
        Socket::new(Stream::Tokio(SharedDescriptor::new(stream)))
    }

    fn new(stream: Stream) -> io::Result<Socket> {
        let descriptor = stream.descriptor();
        // On a non-blocking socket that is full, a splice fails with EAGAIN instead of blocking
        // the shard. The network ring's receives and sends still wait, by polling the socket.
        let flags = fcntl_getfl(descriptor)?;
        fcntl_setfl(descriptor, flags | OFlags::NONBLOCK)?;
        match rustix::net::sockopt::set_tcp_nodelay(descriptor, true) {
            // A connection from inside the process is a socket pair, which delays nothing.
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOPROTOOPT) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Socket { stream: Rc::new(stream) })
    }

    /// The socket's descriptor, for splices.
    pub fn descriptor(&self) -> &Rc<OwnedFd> {
        self.stream.descriptor()
    }

    /// Receives into the spare capacity of `buffer`, which must have some. Returns the number of
    /// bytes received, and the buffer with those bytes appended. Zero means the end of the stream.
    pub async fn receive(&self, buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        assert!(buffer.len() < buffer.capacity());
        match &*self.stream {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => self.receive_by_ring(stream.get_ref().stream(), buffer).await,
            Stream::Tokio(stream) => receive_by_tokio(stream.stream(), buffer).await,
        }
    }

    /// Receives the bytes that have already arrived, without waiting. Returns `None` if there are
    /// none.
    ///
    /// # Errors
    /// As recv(2).
    pub fn receive_now(&self, buffer: &mut Vec<u8>) -> io::Result<Option<usize>> {
        self.try_receive(buffer.capacity() - buffer.len(), || {
            let spare = rustix::buffer::spare_capacity(buffer);
            rustix::net::recv(self, spare, RecvFlags::DONTWAIT)
        })
    }

    /// Like [`Socket::receive_now`], into the start of a slice.
    #[doc(hidden)]
    pub fn receive_into(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        self.try_receive(buffer.len(), || {
            rustix::net::recv(self, &mut *buffer, RecvFlags::DONTWAIT)
        })
    }

    fn try_receive(
        &self,
        room: usize,
        receive: impl FnMut() -> rustix::io::Result<(usize, usize)>,
    ) -> io::Result<Option<usize>> {
        let received = match rustix::io::retry_on_intr(receive) {
            Ok((received, _)) => Some(received),
            Err(rustix::io::Errno::AGAIN) => None,
            Err(error) => return Err(error.into()),
        };
        // A receive that leaves room in the buffer has emptied the socket.
        if received.unwrap_or(0) < room {
            self.stream.clear_readiness(Interest::READABLE);
        }
        Ok(received)
    }

    /// Receives like [`Socket::receive`], but waits by epoll first. Use this after
    /// [`Socket::receive_now`] has emptied the socket without filling its buffer.
    pub async fn receive_more(&self, mut buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        loop {
            if let Err(error) = self.readable().await {
                return (Err(error), buffer);
            }
            match self.receive_now(&mut buffer) {
                Ok(Some(count)) => return (Ok(count), buffer),
                Ok(None) => {}
                Err(error) => return (Err(error), buffer),
            }
        }
    }

    /// Waits by epoll until bytes may have come since [`Socket::receive_now`] emptied the socket.
    #[doc(hidden)]
    pub async fn readable(&self) -> io::Result<()> {
        if is_ring_starved() {
            yield_to_reactor().await;
        }
        poll_fn(|context| self.stream.poll_readable(context)).await
    }

    /// Polls for the event of [`Socket::readable`]. On [`RuntimeKind::Uring`], the caller must
    /// heed [`is_ring_starved`].
    #[doc(hidden)]
    pub fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.poll_readable(context)
    }

    /// Waits until `count` bytes have arrived, the stream has ended, or `otherwise` completes.
    /// Fewer bytes do not wake the thread, but the call may return early.
    ///
    /// Call this right after the socket was found empty.
    #[doc(hidden)]
    pub async fn await_bytes(&self, count: u16, otherwise: impl Future) -> io::Result<()> {
        if is_ring_starved() {
            yield_to_reactor().await;
            return Ok(());
        }
        if set_receive_low_water(self.descriptor(), count).is_err() {
            return Ok(());
        }

        let _reset = LowWaterReset(self.descriptor());
        tokio::select! {
            biased;
            readiness = poll_fn(|context| self.stream.poll_readable(context)) => readiness,
            _ = otherwise => Ok(()),
        }
    }

    /// Returns whether the socket has `count` bytes, has no room for so many, or has ended. If not,
    /// [`Socket::poll_readable`] waits for that until [`Socket::expect_any_byte`] is called.
    #[doc(hidden)]
    pub fn expect_bytes(&self, count: u16) -> bool {
        if set_receive_low_water(self.descriptor(), count).is_err() {
            return true;
        }
        self.stream.clear_readiness(Interest::READABLE);
        let is_ready = poll(&mut [PollFd::new(self, PollFlags::IN)], Some(&Timespec::default()));
        if is_ready == Ok(0) {
            return false;
        }
        self.expect_any_byte();
        true
    }

    /// Ends the effect of [`Socket::expect_bytes`].
    #[doc(hidden)]
    pub fn expect_any_byte(&self) {
        drop(LowWaterReset(self.descriptor()));
    }

    /// Sends all of `bytes`.
    ///
    /// # Errors
    /// As send(2). The connection cannot be used after an error.
    pub async fn send(&self, mut bytes: Bytes) -> io::Result<()> {
        if bytes.len() <= SEND_NOW_BYTES_MAX {
            self.send_now(&mut bytes, SendFlags::empty())?;
        }
        while !bytes.is_empty() {
            let (sent, rest) = match &*self.stream {
                #[cfg(feature = "tokio-uring")]
                Stream::Uring(stream) => {
                    on_ring(stream.get_ref().stream().write(bytes).submit()).await
                }
                Stream::Tokio(stream) => send_by_tokio(stream.stream(), bytes).await,
            };
            bytes = rest;
            match sent {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => drop(bytes.split_to(count)),
                Err(error) if is_would_block(&error) => self.writable().await?,
                Err(error) if is_interrupted(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Sends as much as the socket has room for, without waiting, and advances `bytes` past it.
    #[doc(hidden)]
    pub fn send_now(&self, bytes: &mut impl Buf, flags: SendFlags) -> io::Result<()> {
        if !bytes.has_remaining() {
            return Ok(());
        }
        let flags = flags | SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        match rustix::net::send(self.descriptor(), bytes.chunk(), flags) {
            Ok(count) => bytes.advance(count),
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Ends the connection in both directions; a receive that waits completes with zero bytes.
    pub fn shut_down(&self) {
        // The call fails with ENOTCONN if the peer has ended the connection first.
        let _ = rustix::net::shutdown(self, rustix::net::Shutdown::Both);
    }

    /// Returns the number of sent bytes that the peer has not acknowledged, or 0 if the kernel does
    /// not tell.
    pub fn undelivered_bytes(&self) -> i32 {
        undelivered_bytes(self.descriptor()).unwrap_or(0)
    }

    /// Waits until the socket has room again.
    #[doc(hidden)]
    pub async fn writable(&self) -> io::Result<()> {
        self.wait(Interest::WRITABLE, PollFlags::OUT).await
    }

    /// Waits by epoll until the socket is ready, in the rare case that an operation has failed with
    /// EAGAIN. `interest` and `flags` name the same event, for tokio and for poll(2).
    async fn wait(&self, interest: Interest, flags: PollFlags) -> io::Result<()> {
        // The event may have come since the call that failed, so the kernel is asked again.
        self.stream.clear_readiness(interest);
        let poll_now = || poll(&mut [PollFd::new(self, flags)], Some(&Timespec::default()));
        let is_ready = rustix::io::retry_on_intr(poll_now)? != 0;
        if is_ready {
            return Ok(());
        }
        match &*self.stream {
            #[cfg(feature = "tokio-uring")]
            Stream::Uring(stream) => stream.ready(interest).await.map(drop),
            Stream::Tokio(stream) => stream.stream().ready(interest).await.map(drop),
        }
    }

    #[cfg(feature = "tokio-uring")]
    async fn receive_by_ring(
        &self,
        stream: &tokio_uring::net::TcpStream,
        mut buffer: Vec<u8>,
    ) -> (io::Result<usize>, Vec<u8>) {
        loop {
            let filled = buffer.len();
            let (result, slice) = on_ring(stream.read(buffer.slice(filled..))).await;
            buffer = slice.into_inner();
            match result {
                Err(error) if is_interrupted(&error) => {}
                Err(error) if is_would_block(&error) => {
                    if let Err(error) = self.wait(Interest::READABLE, PollFlags::IN).await {
                        return (Err(error), buffer);
                    }
                }
                other => return (other, buffer),
            }
        }
    }
}

/// Lets one byte wake a socket's reader again, however the wait for more has ended.
struct LowWaterReset<'a>(&'a OwnedFd);

impl Drop for LowWaterReset<'_> {
    fn drop(&mut self) {
        // The same call has just succeeded with another value.
        let _ = set_receive_low_water(self.0, 1);
    }
}

fn is_interrupted(error: &io::Error) -> bool {
    error.raw_os_error().map(without_restart_code) == Some(libc::EINTR)
}

fn is_would_block(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

async fn receive_by_tokio(
    stream: &tokio::net::TcpStream,
    mut buffer: Vec<u8>,
) -> (io::Result<usize>, Vec<u8>) {
    loop {
        if let Err(error) = stream.readable().await {
            return (Err(error), buffer);
        }
        // The read must not exceed the spare capacity. Callers size it to fit one frame, so that
        // they never get bytes of the next frame.
        let mut limited = bytes::BufMut::limit(&mut buffer, usize::MAX);
        let room = limited.get_ref().capacity() - limited.get_ref().len();
        limited.set_limit(room);
        match stream.try_read_buf(&mut limited) {
            Err(error) if is_would_block(&error) => {}
            other => return (other, buffer),
        }
    }
}

async fn send_by_tokio(stream: &tokio::net::TcpStream, bytes: Bytes) -> (io::Result<usize>, Bytes) {
    if let Err(error) = stream.writable().await {
        return (Err(error), bytes);
    }
    (stream.try_write(&bytes), bytes)
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor().as_fd()
    }
}
